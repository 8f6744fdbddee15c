"""Real agents and servers: a replica's vote counts after a crash, but not after its volume was rolled back."""

from __future__ import annotations

import shutil

import pytest

from matriarch.agent.election import renewals
from matriarch.agent.election.candidate import ElectionDeferred, run_election
from matriarch.decide.ha.stale_volume import stale_vote_reason
from matriarch.postgres.timeline import WalPosition
from tests.postgres.pgbox import Box, eventually
from tests.postgres.pgsites import Site, two_sites

pytestmark = pytest.mark.timeout(300)


async def start_standby(site: Site) -> WalPosition:
    await site.start()
    await eventually(lambda: site.instance.server_role == "standby", "the standby runs")
    return await site.instance.position()


async def write_and_wait_for_renewal(primary: Site, replica: Site) -> None:
    await primary.member.sql("INSERT INTO t VALUES (1)")
    end = await primary.instance.position()
    await eventually(
        lambda: any(m == replica.instance.me and p >= end for m, p in primary.api.state.voter_wal),
        "the Lease records the replica's position",
    )


async def election_result(site: Site) -> str:
    try:
        return "won" if await run_election(site.instance) else "handed over"
    except ElectionDeferred as deferred:
        return str(deferred)


async def test_a_rolled_back_replica_is_elected_only_after_it_has_caught_up(box: Box, monkeypatch) -> None:
    monkeypatch.setattr(renewals, "DEFAULT_INTERVAL", 0.5)
    async with two_sites(box, monkeypatch) as (primary, _):
        replica = Site(box.member(3), primary.api, primary.replica, primary.cluster)
        volume = replica.member.paths.volume
        snapshot = box.root / "snapshot"

        async def is_refused() -> bool:
            result = await election_result(replica)
            assert result != "won"
            return "rolled back" in result

        async def wins() -> bool:
            return await election_result(replica) == "won"

        try:
            await primary.start()
            await primary.wait_primary()
            await replica.start()
            await eventually(lambda: primary.api.state.mode == "quorum", "the replica is a voter", within=120)
            await replica.crash()
            shutil.copytree(volume, snapshot)
            await start_standby(replica)
            await write_and_wait_for_renewal(primary, replica)

            await primary.crash()
            await replica.crash()
            shutil.rmtree(volume)
            snapshot.rename(volume)
            await start_standby(replica)
            await eventually(is_refused, "the election is refused")

            await primary.start()
            await primary.wait_primary()
            await write_and_wait_for_renewal(primary, replica)
            await primary.crash()
            await replica.crash()
            await start_standby(replica)
            await eventually(wins, "the replica wins after a crash of both instances")
            await replica.wait_primary()
            await replica.wait_row_count(2)

            # The former primary becomes a voter on the new timeline, and a crash does not exclude it either.
            await primary.start()
            await write_and_wait_for_renewal(replica, primary)
            await replica.crash()
            await primary.crash()
            position = await start_standby(primary)
            assert stale_vote_reason(primary.api.state, primary.instance.me, position) == ""
        finally:
            await replica.crash()
