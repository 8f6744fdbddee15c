"""Decide what a primary needs to avoid fencing itself: responses from k voters, Lease renewals, or both.

In mode `quorum` it needs voter responses, or a Lease renewal in their place. In mode `async` only renewals count, with
longer timeouts. Modes `alone` and `follow` have no fencing, because no other primary can be elected. During a mode
change an election may start from either the old or the new Lease, so the primary continues only while it satisfies both
rules. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import VoterChange

RESTART_TIMEOUT = 30_000_000_000
"""Nanoseconds that PostgreSQL may take to start before the Lease holder lets others win an election.

In mode `async` a local restart loses nothing, while an election may. In mode `quorum` an election takes seconds if a
replica is ready. However, a primary that is deposed during recovery has to start over, and after a restart of all
instances the replicas become ready at about the same time as the primary.
"""


@dataclass(frozen=True, slots=True)
class Guard:
    """The condition that a primary must keep meeting, or else fence itself.

    If `k` is above 0, it needs responses from `k` of `voters`, or a Lease renewal, within T_FENCE. With `by_lease`, it
    also needs a Lease renewal within ASYNC_FENCE.
    """

    voters: tuple[Member, ...]
    k: int
    by_lease: bool = False


def guard_of(lease: LeaseState) -> Guard | None:
    """Return the guard that the Lease requires, or None if the mode has no fencing."""
    if lease.mode in ("alone", "follow"):
        return None
    return Guard(lease.voters, lease.k, by_lease=lease.mode == "async")


def should_yield(lease: LeaseState, since_served: int) -> bool:
    """Return whether a Lease holder whose PostgreSQL has been down for `since_served` ns should stay silent now.

    A silent holder sends neither renewals nor heartbeats. It alternates between active and silent periods of
    RESTART_TIMEOUT each: an instance that cannot start must eventually let another one lead, but must keep trying if no
    other can be elected. A silent period is longer than the voters wait before an election.
    """
    return lease.mode in ("async", "quorum") and since_served // RESTART_TIMEOUT % 2 == 1


def guard_during(lease: LeaseState, change: VoterChange) -> Guard | None:
    """Return the guard that must be in force from before the first step of `change` until its last step.

    None means that the Lease's own guard applies. For the change from `alone` to `quorum`, `agent/election/voters.py`
    installs the guard just before the last step.
    """
    modes = (lease.mode, change.mode)
    if modes == ("quorum", "async"):
        return Guard(lease.voters, lease.k, by_lease=True)
    if modes == ("async", "quorum"):
        return Guard(change.voters, change.k, by_lease=True)
    if modes == ("alone", "async"):
        return Guard((), 0, by_lease=True)
    if change.kind in ("remove", "raise-k"):
        # Only voters that can elect under the new Lease may keep the primary from fencing itself.
        return Guard(change.voters, change.k)
    return None
