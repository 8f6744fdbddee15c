"""The end of a Pod: hand over if there is time, and stay while clients are still led here."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.primary import demotion
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.instance import routing as instance_routing
from matriarch.postgres.conninfo import CLONE_ROLE, STREAM_ROLE

log = logging.getLogger(__name__)

SHORT_GRACE = 5 * SECOND
RUNNING_WAIT = 10 * SECOND
"""For a switchover that was asked for before; after that the Pod's own begins, which waits for less."""


def heirs(instance: Instance) -> int:
    """How many could take over."""
    lease = instance.lease
    return len(lease.voters) if lease is not None and lease.filling is None else 0


async def step_down(instance: Instance) -> None:
    """The pod ends: hand over if there is time, fence if there is not, and stop what runs."""
    await _await_switchover(instance)
    lease = instance.lease
    hands_over = lease is not None and lease.mode != "alone" and lease.filling is None
    if instance.server_role == "primary" and instance.is_holder and lease is not None and hands_over:
        if await _short_grace(instance):
            if lease.mode == "async":
                followed = await _is_followed(instance, lease)
                _end_unwatched(instance)
                # It ends when the replicas that stream have all.
                if not await instance.server.stop("fast", timeout=1.0) or not followed:
                    return  # a word would let them elect at once, without what only this volume has
            await demotion.fence(instance, "the pod is ended without grace")
            return
        for voter in await demotion.heirs(instance, lease):
            try:
                heir = await demotion.check_heir(instance, voter.instance)
            except MatriarchError:
                continue
            try:
                await demotion.switchover(instance, heir, pod_ends=True)
                return
            except MatriarchError as e:
                log.warning("no hand-over to %s: %s", heir.instance, e)
                if instance.lease is not None and instance.lease.epoch != lease.epoch:
                    return  # another leads by now, and what runs here is ended for it
                break  # there is no time to prepare another; what runs still has to end in order
        if lease.mode == "async":
            _end_unwatched(instance)
            await instance.server.stop("fast", timeout=20.0)
            return  # a word would let them elect at once, without what only this volume has
        with instance.wanted_stop():
            await instance.server.stop("fast", timeout=20.0)  # clean, for the restart: nobody can take over now
            await demotion.fence(instance, "the pod ends, and no replica can take over in order")
        return
    if instance.server_role == "primary" and not await _short_grace(instance):
        with suppress(MatriarchError):  # most of the last one's work, while clients still get in
            await instance.server.checkpoint(timeout=demotion.LAST_CHECKPOINT_WAIT)
    instance.stopping += 1  # for good
    if lease is not None and lease.filling is not None:
        await demotion.stop(instance, "a Restore replaces the data", timeout=45.0)
        return
    copies: list[int] = []
    with suppress(MatriarchError):  # a member that is being copied begins anew in any case
        copies = [s.pid for s in await instance.server.replication() if s.role == CLONE_ROLE]
    gone = await instance.server.stop("fast", timeout=45.0, late=copies) or await demotion.end_postgres(instance)
    if gone and instance.is_holder and lease is not None and lease.mode == "quorum":
        # It holds the Lease and had no primary to hand over. Voters that hear its beats would not elect.
        instance.mute = True
        await instance.disarm()


async def _await_switchover(instance: Instance) -> None:
    if instance.switchover.get("state") != "running" or await _short_grace(instance):
        return
    end = boottime() + RUNNING_WAIT
    while instance.switchover.get("state") == "running" and boottime() < end:  # noqa: ASYNC110 - it has no event
        await asyncio.sleep(0.02)


async def _is_followed(instance: Instance, lease: LeaseState) -> bool:
    """Whether a voter streams: without any a stop waits for nobody."""
    try:
        senders = await instance.server.replication()
    except MatriarchError:
        return False
    voters = {str(v) for v in lease.voters}
    return any(s.application_name in voters and s.state == "streaming" and s.role == STREAM_ROLE for s in senders)


def _end_unwatched(instance: Instance) -> None:
    """For good: the canary would take a PostgreSQL that ends slowly for one that hangs, and say "fenced"."""
    instance.stopping += 1
    instance.door = "closed"


async def _short_grace(instance: Instance) -> bool:
    """Whether the pod is to be gone within 5 s, or is gone from the API already. No answer counts as short."""
    env = instance.env
    try:
        pod = await instance.kube.get("Pod", env.namespace, env.instance, timeout=0.5)
    except MatriarchError:
        return True
    if pod is None or pod["metadata"]["uid"] != env.pod_uid:
        return True
    return int(pod["metadata"].get("deletionGracePeriodSeconds") or 60) * SECOND < SHORT_GRACE


async def see_clients_off(instance: Instance, others: int) -> None:
    """Stay while clients are still led here: an address that is gone answers nothing (`decide.instance.routing`)."""
    routing, ended = instance.routing, boottime()
    while True:
        now = boottime()
        facts = instance_routing.ShutdownFacts(now=now, ended=ended, led_here=routing.led_here(now), others=others)
        if not instance_routing.stays(facts):
            return
        await asyncio.sleep(0.1)
