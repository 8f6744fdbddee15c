"""Detect that a member's volume was rolled back, by a snapshot restore or by a disk that lost confirmed writes.

A primary would start on such a volume and write new records at positions where the replicas still have the lost ones.
The replicas could not detect that. They would keep following, and end up with pages of a database that never existed.

In mode `quorum`, k voters have every acknowledged commit, so a voter is elected instead and this instance follows it.
Until then the instance runs as a standby without an upstream. That way it can report its WAL position, and a user can
still force it to lead (`takeover.py`).

A voter on such a volume lacks commits that it acknowledged, so an election that counted its vote could lose them (I2).
Both checks compare the member's WAL with a position that the primary's renewals record in the Lease. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition


@dataclass(frozen=True, slots=True)
class VolumeFacts:
    """The state of the Lease holder's volume.

    `timeline` is the newest timeline in the control file. `has_lease_wal` is whether the local WAL extends to
    `lease.wal`, which the primary had flushed when it last renewed the Lease.
    """

    lease: LeaseState
    timeline: int
    has_lease_wal: bool


def check_applies(lease: LeaseState) -> bool:
    """Return whether the check applies, because another member may have more WAL.

    A promotion that a crash interrupted has its own rules.
    """
    return lease.mode == "quorum" and lease.promoting is None


def stale_reason(facts: VolumeFacts) -> str:
    """Return why this Lease holder must not lead, or an empty string if it may."""
    lease = facts.lease
    if not check_applies(lease):
        return ""
    if facts.timeline < lease.timeline:
        return _message(f"it is on timeline {facts.timeline}, but was on {lease.timeline}")
    # A position on an earlier timeline proves nothing, because the end of that timeline may legitimately be gone.
    if lease.wal is None or lease.wal.timeline < facts.timeline or facts.has_lease_wal:
        return ""
    return _message(f"its WAL had reached {lease.wal}, but now ends earlier")


def stale_vote_reason(lease: LeaseState, voter: Member, position: WalPosition) -> str:
    """Return why the vote of a member whose WAL ends at `position` does not count, or an empty string if it does.

    The member is compared with its own earlier position, so replication lag never excludes it. Nor does a rewind, which
    ends on a newer timeline. Timeline 0 means that a pre-vote had no position; the promise then decides.
    """
    reached = dict(lease.voter_wal).get(voter)
    if lease.mode != "quorum" or reached is None or not position.timeline or position >= reached:
        return ""
    return f"its WAL had reached {reached}, but now ends earlier: its volume was rolled back, or it is still replaying"


def _message(fact: str) -> str:
    return (
        f"the volume is older than the writes that this instance acknowledged: {fact}; a replica that has them "
        "all must take over"
    )
