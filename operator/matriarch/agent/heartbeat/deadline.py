"""Compute the primary's fencing deadline: T_fence after the k-th newest answer or the last Lease renewal.

An answer counts from the time at which its heartbeat was *sent*. The voter granted its peer lease after that, so the
lease always ends later on the voter than the primary assumes. The other half of the rule, when a voter may promise, is
in `decide/ha/election.py`. All functions are pure.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from matriarch.decide.ha.election import ASYNC_FENCE, T_FENCE
from matriarch.decide.ha.member import Member


@dataclass(frozen=True, slots=True)
class Deadline:
    """The boot time (ns) by which the primary of `epoch` must have stopped."""

    epoch: int
    at: int


def last_support(
    voters: Collection[Member], k: int, answered: Mapping[Member, int], lease_renewed: int | None
) -> int | None:
    """Return the latest time at which the primary certainly had authority, or None if there is none yet.

    `answered` maps each member to the send time of the newest heartbeat of this epoch for which it granted a peer
    lease. Fewer than k answers count for nothing. With k = 0 there are no voters to ask, and only the Lease counts.
    """
    instants = sorted((at for member, at in answered.items() if member in voters), reverse=True)
    by_peers = instants[k - 1] if 0 < k <= len(instants) else None
    return max((at for at in (by_peers, lease_renewed) if at is not None), default=None)


def entitled_until(
    voters: Collection[Member],
    k: int,
    answered: Mapping[Member, int],
    lease_renewed: int | None,
    *,
    by_lease: bool = False,
) -> int | None:
    """Return until when the primary may keep running, or None if nothing supports it yet.

    With `by_lease` and k above 0, both rules apply and the earlier deadline wins (`decide/ha/guard.py`).
    """
    ends: list[int | None] = []
    if k or not by_lease:
        support = last_support(voters, k, answered, lease_renewed)
        ends.append(None if support is None else support + T_FENCE)
    if by_lease:
        ends.append(None if lease_renewed is None else lease_renewed + ASYNC_FENCE)
    known = [end for end in ends if end is not None]
    return min(known) if len(known) == len(ends) else None


def next_deadline(before: Deadline | None, epoch: int, until: int | None) -> Deadline | None:
    """Return the new deadline, given that the primary of `epoch` may keep running until `until`.

    A new epoch starts without a deadline, because peer leases granted to an older epoch do not support it. A deadline
    never moves back, because voters honour the leases that they have granted.
    """
    if before is not None and before.epoch > epoch:
        return before
    if until is None:
        return before if before is not None and before.epoch == epoch else None
    return Deadline(epoch, max(until, before.at if before is not None else 0))
