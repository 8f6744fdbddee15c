"""The Lease's renewals: every 10 s while voters answer the heartbeat, every 0.4 s while they don't (T7).

In mode async the Lease alone keeps a holder: every 2 s, with the end of its WAL. In every mode that elects only while
PostgreSQL serves, or starts again after it did: what cannot start must leave the lead to others in the end, and with
the renewals end the beats.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.instance import Instance
from matriarch.agent.ticks import next_turn
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.guard import guard_of
from matriarch.decide.ha.lease import LeaseState

log = logging.getLogger(__name__)

CALM, ALONE, ASYNC, FOLLOW = 10.0, 0.4, 2.0, 2.0
PROMOTION = 10 * SECOND
"""A promotion that takes longer (ns) has much to replay, or hangs."""


STANDS = 60 * SECOND
"""A designated primary whose PostgreSQL answers nobody for so long (ns) leaves its place to another."""
FRESH = SECOND * 7 // 10
"""While enough voters answered within so long, the next look may be half a second away: it still comes within 1.2 s of
their last answer, as one every 0.2 s does that renews after a second without any."""


def period(lease: LeaseState, answering: int, *, by_lease: bool = False) -> float:
    """Seconds between two renewals. `by_lease`: the fence counts by them. `lease.k` is above 0 wherever answers count,
    also while the mode changes."""
    if answering < lease.k:
        return ALONE
    if by_lease:
        return ASYNC
    if lease.mode == "follow":
        return FOLLOW  # the only sign of life of a designated primary
    return CALM


async def _does_its_part(instance: Instance) -> bool:
    """Whether there is no reason for a holder to leave the lead to others, for now."""
    if instance.server_role == "primary" or not instance.is_holder:
        return True
    lease = instance.lease
    assert lease is not None
    if lease.replacing:
        return True  # a Restore wants it to stand still
    return lease.mode != "follow" and await _replays(instance)


async def _replays(instance: Instance) -> bool:
    """Whether a winner that is not promoted for long gets on with what it had received. The others have as much to do,
    and the lead would go round among them."""
    before = instance.status
    if instance.server_role != "standby":
        return False
    if before is None or boottime() - instance.served < PROMOTION:
        return False
    now = await instance.server.status()
    if now is None:
        return False
    instance.status = now
    return now.replayed_lsn > before.replayed_lsn


def _may_press(instance: Instance) -> bool:
    """Whether a renewal may be due before half a second is over."""
    lease = instance.lease
    if lease is None or not instance.is_holder:
        return False
    if lease.mode == "quorum" and instance.vouching is None:
        return instance.answering(FRESH) < lease.k
    return lease.mode != "alone" or instance.vouching is not None


async def keep_renewing(instance: Instance) -> None:
    """For as long as the agent lives. Does nothing while this instance does not lead."""
    last, stood = 0, boottime()
    while True:
        await next_turn(2 if _may_press(instance) else 5)
        if instance.server_role in ("primary", "standby") or instance.busy or not instance.is_holder:
            stood = boottime()
        if await _does_its_part(instance):
            instance.served = boottime()
        lease = instance.lease
        if lease is None or not instance.is_holder or instance.fenced >= lease.epoch or instance.mute:
            continue
        if instance.server_role != "primary":
            await instance.sync_beats()  # they end, and begin again, as time goes by
        if instance.server_role == "stopped" and not (lease.mode == "follow" and instance.busy):
            continue  # nothing runs that a lease would keep
        if instance.gives_way or (lease.mode == "follow" and boottime() - stood > STANDS):
            continue
        answering = instance.answering(SECOND)
        guard = instance.vouching or guard_of(lease)
        stricter = replace(lease, k=max(lease.k, guard.k)) if guard is not None else lease  # while it is being raised
        if boottime() - last < period(stricter, answering, by_lease=guard is not None and guard.by_lease) * SECOND:
            continue
        last = boottime()
        no_voters = lease.mode == "quorum" and answering == 0
        wal = instance.status.position if instance.status is not None else None
        try:
            await instance.leases.renew(no_voters=no_voters, wal=wal, wait=1.0)
            await instance.sync_beats()
        except LeaseChanged as e:
            log.info("renewal: %s", e)
            instance.nudge()
        except MatriarchError as e:
            log.warning("renewal: %s", e)
