"""Renew the Lease: every 10 s while enough voters answer heartbeats, and every 0.4 s otherwise (T7).

In mode `async` only renewals keep the primary from being fenced. It renews every 2 s and includes the end of its WAL.
In all modes with elections, the holder renews only while PostgreSQL is serving or restarting. An instance that cannot
start must eventually let another take over, so it stops both renewals and heartbeats.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.instance import Instance
from matriarch.agent.kube import SLOW_RESPONSE
from matriarch.agent.ticks import next_tick
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.guard import guard_of
from matriarch.decide.ha.lease import LeaseState

log = logging.getLogger(__name__)

DEFAULT_INTERVAL = 10.0
ALONE_INTERVAL = 0.4
ASYNC_INTERVAL = 2.0
FOLLOW_INTERVAL = 2.0
SLOW_PROMOTION_AFTER = 10 * SECOND
"""A promotion that takes longer than this (ns) has much WAL to replay, or is hung."""


UNRESPONSIVE_LIMIT = 60 * SECOND
"""A designated primary whose PostgreSQL is unresponsive for this long (ns) lets another instance take over."""
FRESH = SECOND * 7 // 10
"""If enough voters answered within this time (ns), the next check can wait 0.5 s.

That check still comes within 1.2 s of their last answer, the same as checking every 0.2 s and renewing after one second
without answers.
"""


def renewal_interval(lease: LeaseState, answering: int, *, by_lease: bool = False) -> float:
    """Return the seconds between two renewals.

    `by_lease` means that the fencing deadline depends on renewals. `lease.k` is above 0 whenever voters' answers count,
    including during a mode change.
    """
    if answering < lease.k:
        return ALONE_INTERVAL
    if by_lease:
        return ASYNC_INTERVAL
    if lease.mode == "follow":
        return FOLLOW_INTERVAL  # renewals are a designated primary's only sign of life
    return DEFAULT_INTERVAL


async def _is_serving(instance: Instance) -> bool:
    """Return whether the Lease holder currently has no reason to let another instance take over."""
    if instance.server_role == "primary" or not instance.is_holder:
        return True
    lease = instance.lease
    assert lease is not None
    if lease.replacing:
        return True  # a Restore requires PostgreSQL to be stopped
    return lease.mode != "follow" and await _replay_progresses(instance)


async def _replay_progresses(instance: Instance) -> bool:
    """Return whether an election winner whose promotion is slow is making progress with replay.

    The other voters have as much WAL to replay, so giving way would only rotate the Lease among them.
    """
    before = instance.postgres.status
    if instance.server_role != "standby":
        return False
    if before is None or boottime() - instance.postgres.last_served < SLOW_PROMOTION_AFTER:
        return False
    now = await instance.server.queries.status()
    if now is None:
        return False
    instance.postgres.status = now
    return now.replayed_lsn > before.replayed_lsn


def _renewal_due_soon(instance: Instance) -> bool:
    """Return whether a renewal may become due within half a second."""
    lease = instance.lease
    if lease is None or not instance.is_holder:
        return False
    if lease.mode == "quorum" and instance.fencing.guard_override is None:
        return instance.responsive_voters(FRESH) < lease.k
    return lease.mode != "alone" or instance.fencing.guard_override is not None


async def keep_renewing(instance: Instance) -> None:
    """Renew the Lease for the life of the agent. Do nothing while this instance is not the holder."""
    last = 0
    responsive_at = boottime()
    while True:
        await next_tick(2 if _renewal_due_soon(instance) else 5)
        if instance.server_role in ("primary", "standby") or instance.busy or not instance.is_holder:
            responsive_at = boottime()
        if await _is_serving(instance):
            instance.postgres.last_served = boottime()
        lease = instance.lease
        if (
            lease is None
            or not instance.is_holder
            or instance.fencing.fenced_epoch >= lease.epoch
            or instance.fencing.heartbeats_stopped
        ):
            continue
        if instance.server_role != "primary":
            await instance.sync_heartbeat()  # heartbeats stop and resume as `yields_leadership` alternates
        if instance.server_role == "stopped" and not (lease.mode == "follow" and instance.busy):
            continue  # no server is running that a renewal would keep alive
        if instance.yields_leadership or (lease.mode == "follow" and boottime() - responsive_at > UNRESPONSIVE_LIMIT):
            continue
        answering = instance.responsive_voters(SECOND)
        guard = instance.fencing.guard_override or guard_of(lease)
        stricter = replace(lease, k=max(lease.k, guard.k)) if guard is not None else lease  # while k is being raised
        if (
            boottime() - last
            < renewal_interval(stricter, answering, by_lease=guard is not None and guard.by_lease) * SECOND
        ):
            continue
        last = boottime()
        no_voters = lease.mode == "quorum" and answering == 0
        wal = instance.postgres.status.position if instance.postgres.status is not None else None
        voter_wal = instance.primary.standby_wal.items()
        wait = SLOW_RESPONSE if lease.mode in ("async", "follow") else 1.0  # a late renewal still counts in these modes
        try:
            await instance.leases.renew(no_voters=no_voters, wal=wal, voter_wal=voter_wal, wait=wait)
            await instance.sync_heartbeat()
        except LeaseChanged as e:
            log.info("did not renew the Lease: %s", e)
            instance.wake_loop()
        except MatriarchError as e:
            log.warning("cannot renew the Lease: %s", e)
