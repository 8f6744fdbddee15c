"""Find gaps in a WAL archive: periods to which none of the store's physical backups can be recovered.

WAL that was deleted or lost with a volume goes unnoticed until a restore needs it. A backup made after a gap provides a
new starting point, so only a gap after the newest backup needs action. An earlier gap is reported for as long as a
backup from before it is kept. Pure.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from types import MappingProxyType

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.restore.recovery_window import (
    BaseBackup,
    leads,
    reach,
    slices_after,
    timeline_at,
    timeline_starts,
)
from matriarch.decide.restore.segment_ranges import SegmentRanges
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch, history_file

SETTLED_AFTER = timedelta(minutes=10)
"""Files are archived concurrently. Once a file has been stored for this long, no earlier file is still in flight."""
OVERDUE_AFTER = timedelta(seconds=90)
"""The same for a gap that a backup follows. It raises no alarm, and the store's next inspection may be a day away."""

TYPE = ConditionType.WAL_CONTINUOUS
_NO_SEGMENT = (0, 0)
_TIME = "%Y-%m-%dT%H:%M:%SZ"


@dataclass(frozen=True, slots=True, kw_only=True)
class WalGap:
    since: datetime
    """Commits up to this time can be restored."""
    until: datetime | None
    """The end of the first backup after the gap, or None if there is none yet."""
    lacking: str
    """The missing files, worded to end a sentence."""


def find_gaps(
    bases: Iterable[BaseBackup],
    stored: Mapping[tuple[int, int], datetime],
    histories: Mapping[int, tuple[Switch, ...]],
    now: datetime,
    unread: Mapping[int, str] = MappingProxyType({}),
) -> tuple[WalGap, ...] | str:
    """Return the gaps along the newest timeline, oldest first, or a sentence on why they cannot be determined.

    `stored` maps (timeline, segment number) to the time when the segment was stored. `unread` holds the timelines whose
    history file exists but cannot be read here, each with the reason.
    """
    stored = SegmentRanges.of(stored)
    # The newest segments that have been stored for that long, as (timeline, segment number).
    settled = next((at for at in stored.newest_first() if now - stored[at] >= SETTLED_AFTER), _NO_SEGMENT)
    overdue = next((at for at in stored.newest_first() if now - stored[at] >= OVERDUE_AFTER), _NO_SEGMENT)
    bases = sorted(bases, key=lambda b: b.stop)
    if not bases:
        return "The archive's store has no good physical backup, and WAL alone cannot be restored: take one."
    if overdue == _NO_SEGMENT and not stored.damaged and not stored.unreplayable:
        return ()

    # Find the backups from which recovery can reach the newest timeline.
    timeline = max(settled[0], *(b.timeline for b in bases))
    if timeline in unread:
        return (
            f"{history_file(timeline)} cannot be read ({unread[timeline]}), so the archive cannot be checked for gaps."
        )
    history = histories.get(timeline, ())
    usable_bases = [b for b in bases if b.timeline == timeline or leads(b, history)]
    if not usable_bases:
        own = reach(bases[-1], bases[-1].timeline, histories.get(bases[-1].timeline, ()), stored)
        cause = f"no backup leads to timeline {timeline}." if history else f"{history_file(timeline)} is missing."
        return (WalGap(since=own.last_time, until=None, lacking=cause),)

    # Follow the WAL from each of them. Backups whose WAL ends at the same position share one gap.
    ranges = [reach(b, timeline, history, stored) for b in usable_bases]
    first_archived = min(segments.first for segments in stored.ranges)
    gaps_by_lsn: dict[int, WalGap] = {}
    for base, base_range in zip(usable_bases, ranges, strict=True):
        if not base_range.gap:
            continue
        first = base_range.last // SEGMENT_SIZE  # the first missing segment
        following = bisect_right(ranges, base_range.last, key=lambda span: span.first)
        until = ranges[following].first_time if following < len(ranges) else None
        begins = timeline_starts(base, history)
        missing = (timeline_at(begins, first), first)
        was_stored = any(now - each.until >= OVERDUE_AFTER for each in slices_after(stored.slices, begins, first))
        is_known = base_range.is_blocked or missing in stored.damaged or was_stored
        if not is_known and missing > (settled if until is None else overdue):  # it may be in flight
            continue
        if until is None or first >= first_archived:  # WAL from before archiving began is not a gap
            gaps_by_lsn[base_range.last] = WalGap(since=base_range.last_time, until=until, lacking=base_range.gap)
    return tuple(gaps_by_lsn.values())


def condition(found: Sequence[WalGap] | str) -> Condition:
    """Return the WalContinuous condition for the result of `find_gaps`."""
    if isinstance(found, str):
        return Condition(TYPE, "Unknown", "NotKnown", found)
    if not found:
        return Condition(TYPE, "True", "NoGap", "The archive has no gap in the WAL that follows its physical backups.")
    gap = found[-1]
    if gap.until is None:
        message = (
            f"Writes after {gap.since:{_TIME}} cannot be restored from physical backups and WAL: in the "
            f"archive, {gap.lacking} Take a physical backup now; point-in-time recovery is possible again "
            "from its end."
        )
        return Condition(TYPE, "False", "WalGap", message)
    message = (
        f"Times between {gap.since:{_TIME}} and {gap.until:{_TIME}} cannot be restored from physical "
        f"backups and WAL: in the archive, {gap.lacking} Any later time can be restored."
    )
    return Condition(TYPE, "True", "EarlierGap", message)
