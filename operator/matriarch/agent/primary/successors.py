"""Find out whether the replicas are in a better state than a stalled primary.

They may share its storage system. A replica that receives no WAL cannot notice a stall, so it tests its volume.
"""

from __future__ import annotations

import asyncio

from matriarch.agent.clock import boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres import files
from matriarch.agent.primary.demotion import enough_voters
from matriarch.common.errors import MatriarchError

TEST_TIMEOUT = 2.0  # seconds


async def successor_exists(instance: Instance) -> bool:
    """On the primary, return whether enough voters are healthy to elect a successor."""
    lease = instance.lease
    if lease is None or not enough_voters(instance):
        return False

    async def ask(voter: str) -> bool:
        body = {"epoch": lease.epoch + 1, "test_health": True}
        try:
            response = await instance.peers.post(voter, "/v1/prevote", body, timeout=TEST_TIMEOUT + 0.5)
        except MatriarchError:
            return False
        return bool(response["healthy"])

    return sum(await asyncio.gather(*(ask(voter.instance) for voter in lease.voters))) >= lease.election_quorum


async def is_healthy_voter(instance: Instance) -> bool:
    """On a replica, return whether it can vote, PostgreSQL responds, and the volume completes a write."""
    if instance.vote_blocker():
        return False
    test = instance.volume.write_test
    if test is None or test.done():  # a hung volume must block only one thread
        test = instance.volume.write_test = asyncio.create_task(asyncio.to_thread(_write_succeeds, instance))
    status, _ = await asyncio.gather(
        instance.poll_postgres(timeout=TEST_TIMEOUT), asyncio.wait([test], timeout=TEST_TIMEOUT)
    )
    return status is not None and test.done() and test.result()


def _write_succeeds(instance: Instance) -> bool:
    try:
        return files.write_durably(instance.files.folder / "write-test", str(boottime()))
    except OSError:
        return False
