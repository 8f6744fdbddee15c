"""Whether the volume of a holder was put back to an older state: a snapshot, or a disk that lost what it had confirmed.

PostgreSQL would start on it and write other records where its replicas have those that are gone here. They could not
tell: they would follow, with pages of a database that never was. In mode quorum k voters have all that was
acknowledged, so one of them is elected instead, and this instance follows it. Until then it runs as a standby without
upstream: so it can say how far its data is, and a person can have it lead all the same (`takeover.py`). Pure.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.ha.lease import LeaseState


@dataclass(frozen=True, slots=True)
class VolumeFacts:
    """`timeline`: the newest that the control file knows. `reaches`: whether the WAL here goes as far as `lease.wal`,
    which the holder had flushed when it last renewed the Lease."""

    lease: LeaseState
    timeline: int
    reaches: bool


def matters(lease: LeaseState) -> bool:
    """Whether somebody else may have more. A promotion that a crash broke off has rules of its own."""
    return lease.mode == "quorum" and lease.promoting is None


def why(f: VolumeFacts) -> str:
    """Why this holder must not lead; empty when it may."""
    lease = f.lease
    if not matters(lease):
        return ""
    if f.timeline < lease.timeline:
        return _said(f"it is on timeline {f.timeline}, and was on {lease.timeline}")
    # What came last of the timeline before may be gone in order.
    if lease.wal is None or lease.wal.timeline < f.timeline or f.reaches:
        return ""
    return _said(f"its WAL had reached {lease.wal}, and does no more")


def _said(fact: str) -> str:
    return f"the volume is older than what was acknowledged here: {fact}; a replica that has everything is to lead"
