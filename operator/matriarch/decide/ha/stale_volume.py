"""Detect that the primary's volume was rolled back, by a snapshot restore or by a disk that lost confirmed writes.

PostgreSQL would start on such a volume and write new records at positions where the replicas still have the lost ones.
The replicas could not detect that. They would keep following, and end up with pages of a database that never existed.

In mode `quorum`, k voters have every acknowledged commit, so a voter is elected instead and this instance follows it.
Until then the instance runs as a standby without an upstream. That way it can report its WAL position, and a user can
still force it to lead (`takeover.py`). Pure.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.ha.lease import LeaseState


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


def stale_reason(f: VolumeFacts) -> str:
    """Return why this Lease holder must not lead, or an empty string if it may."""
    lease = f.lease
    if not check_applies(lease):
        return ""
    if f.timeline < lease.timeline:
        return _message(f"it is on timeline {f.timeline}, but was on {lease.timeline}")
    # A position on an earlier timeline proves nothing, because the end of that timeline may legitimately be gone.
    if lease.wal is None or lease.wal.timeline < f.timeline or f.has_lease_wal:
        return ""
    return _message(f"its WAL had reached {lease.wal}, but now ends earlier")


def _message(fact: str) -> str:
    return (
        f"the volume is older than the writes that this instance acknowledged: {fact}; a replica that has them "
        "all must take over"
    )
