"""Compute the recovery window: how far WAL reaches from each physical backup, on each timeline that continues it.

PostgreSQL reads a segment from the newest timeline in the target's history that has begun by that segment
(XLogFileReadAnyTLI). A history may fork from the backup's timeline only after the backup is consistent. A backup
includes its own WAL, so its end can be reached without any archive. Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from types import MappingProxyType

from matriarch.decide.restore.segment_ranges import NO_END, SegmentRanges
from matriarch.decide.restore.slices import OpenSegment, Slice, join_slices
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch, history_file


@dataclass(frozen=True, slots=True, kw_only=True)
class BaseBackup:
    """A physical backup. LSNs are byte positions."""

    id: str
    timeline: int
    stop: int
    """The LSN at which the backup becomes consistent."""
    finished: datetime
    next_xid: int | None = None
    """The first 64-bit transaction ID that was assigned after the backup ended, or None if it was not recorded."""


@dataclass(frozen=True, slots=True)
class IdleRecord:
    """The primary's statement that its open `segment` had no writes up to `until`, apart from those in slices."""

    segment: str
    until: datetime
    before_gaps: tuple[IdleRecord, ...] = ()
    """Earlier statements about segments that were then lost. Nothing else shows how far the WAL before them reaches."""

    def ending_at(self, timeline: int, end: int) -> IdleRecord | None:
        """Return the statement that continues WAL which ends at this position."""
        return next((record for record in (self, *self.before_gaps) if record.continues(timeline, end)), None)

    def continues(self, timeline: int, end: int) -> bool:
        """Return whether WAL that ends at this position has all writes up to `until`."""
        return self.segment == segment_name(timeline, end)

    def covers(self, timeline: int, lsn: int, time: datetime) -> bool:
        """Return whether a backup ended in the idle period. It then has a later LSN, but no later writes."""
        return self.continues(timeline, lsn) and time <= self.until


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryRange:
    """The valid recovery targets on `timeline`, from the consistent point `first` to `last`."""

    backup: str
    timeline: int
    first: int
    last: int
    first_time: datetime
    last_time: datetime
    gap: str = ""
    """A sentence that names the files missing between `last` and later WAL."""
    gap_start: str | None = None
    """The name of the first segment in that gap."""
    last_segment: tuple[int, int] | None = None
    """The timeline and number of the last whole segment."""
    is_blocked: bool = False
    """That segment has a record that cannot be replayed, so the range ends inside it."""
    open_segment: OpenSegment | None = None
    """The slices of the segment after it."""

    def idle_record(self, stored: IdleRecord | None) -> IdleRecord | None:
        """Return the latest statement that the range has every commit, from the stored record or from its slices."""
        if self.is_blocked:
            return None
        record = stored.ending_at(self.timeline, self.last) if stored else None
        until = self.open_segment.until if self.open_segment else None
        if until is None or (record is not None and record.until >= until):
            return record
        return IdleRecord(segment_name(self.timeline, self.last), until)


@dataclass(frozen=True, slots=True)
class RecoveryWindow:
    reaches: tuple[RecoveryRange, ...]
    gaps: tuple[str, ...]
    """One sentence for each missing piece that a backup would need."""
    unreachable: tuple[int, ...] = ()
    """Timelines that have WAL but, as far as is known, cannot be reached from any backup."""


def recovery(
    backups: Iterable[BaseBackup],
    segments: Mapping[tuple[int, int], datetime],
    histories: Mapping[int, tuple[Switch, ...]],
    unread: Mapping[int, str] = MappingProxyType({}),
    damaged: Collection[tuple[int, int]] = frozenset(),
) -> RecoveryWindow:
    """Compute the recovery window of a store.

    `histories` holds the readable history files, and `unread` the reasons for the unreadable ones. A timeline above 1
    cannot be followed without its history. `damaged` holds the (timeline, segment number) of segments that exist but
    are unusable.
    """
    stored = SegmentRanges.of(segments)
    usable = stored.without(damaged)
    bases = sorted(backups, key=lambda b: (b.finished, b.id))
    timelines = sorted(stored.timelines | set(histories))
    reaches = []
    gaps = []
    reached = {b.timeline for b in bases}
    for base in bases:
        for timeline in sorted({base.timeline, *timelines}):
            line_of = histories.get(timeline, ())
            if timeline != base.timeline and not leads(base, line_of):
                continue
            reached.add(timeline)
            if timeline != base.timeline and _is_empty_timeline(timeline, line_of, histories, stored):
                continue
            reaches.append(reach(base, timeline, line_of, usable, stored))
    lowest = min((b.timeline for b in bases), default=None)
    for timeline in timelines:
        if lowest is None or timeline < lowest or timeline in histories or timeline in reached:
            continue
        cause = f"cannot be read ({unread[timeline]})" if timeline in unread else "is missing"
        gaps.append(f"{history_file(timeline)} {cause}: the WAL of timeline {timeline} cannot be followed.")
    gaps += [f"{r.backup}, timeline {r.timeline}: {r.gap}" for r in reaches if r.gap]
    unreachable = tuple(t for t in timelines if t not in reached and t in stored.timelines)
    return RecoveryWindow(tuple(reaches), tuple(gaps), unreachable)


def merge_periods(periods: Iterable[tuple[datetime, datetime]]) -> list[tuple[datetime, datetime]]:
    """Join the periods that overlap, and return them oldest first."""
    merged: list[tuple[datetime, datetime]] = []
    for first, last in sorted(periods):
        if merged and first <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        else:
            merged.append((first, last))
    return merged


def round_inwards(first: datetime, last: datetime, *, keeps_end: bool) -> tuple[datetime, datetime]:
    """Round a period to the whole seconds inside it, if it has any.

    Before a gap, use `keeps_end`: the period then ends at a commit, which no other time would restore.
    """
    start = first + timedelta(microseconds=-first.microsecond % 1_000_000)
    end = last if keeps_end else last.replace(microsecond=0)
    return (start, end) if start <= end else (first, last)


def leads(base: BaseBackup, line_of: Iterable[Switch]) -> bool:
    """Return whether the history passes through the backup's timeline and forks from it after the backup's end."""
    return any(s.parent == base.timeline and s.lsn >= base.stop for s in line_of)


def _is_empty_timeline(
    timeline: int,
    line_of: tuple[Switch, ...],
    histories: Mapping[int, tuple[Switch, ...]],
    stored: SegmentRanges,
) -> bool:
    """Return whether the timeline has no WAL of its own because a later one forked from it within its first segment.

    This happens after two failovers with few writes in between, and the later timeline has a copy of all its WAL. That
    segment will never be archived, and no recovery needs it.
    """
    first = line_of[-1].lsn // SEGMENT_SIZE
    return not stored.end_of_timeline(timeline) and any(
        s.parent == timeline and s.lsn // SEGMENT_SIZE == first for line in histories.values() for s in line
    )


def timeline_starts(base: BaseBackup, line_of: Iterable[Switch]) -> list[tuple[int, int]]:
    """Return the timelines from the backup's onwards, each with the number of the segment in which it begins."""
    return [(base.timeline, 0)] + [(s.timeline, s.lsn // SEGMENT_SIZE) for s in line_of if s.timeline > base.timeline]


def timeline_at(begins: Sequence[tuple[int, int]], number: int) -> int:
    """Return the timeline from which segment `number` is read: the newest one that has begun by then."""
    return next(timeline for timeline, begin in reversed(begins) if begin <= number)


def reach(
    base: BaseBackup,
    timeline: int,
    line_of: tuple[Switch, ...],
    usable: SegmentRanges,
    listed: SegmentRanges | None = None,
) -> RecoveryRange:
    """Return how far WAL reaches from `base` on `timeline`. `listed` also has the damaged segments."""
    listed = usable if listed is None else listed
    usable = usable.without(listed.damaged)
    begins = timeline_starts(base, line_of)
    gap_end = listed.end_of_timeline(timeline)
    if timeline != base.timeline:
        gap_end = max(gap_end, begins[-1][1] + 1)  # without WAL of its own, the timeline's first segment is missing
    number = base.stop // SEGMENT_SIZE
    last_time = base.finished
    last_segment = None
    blocking = [n for t, n in listed.unreplayable if n >= number and t == timeline_at(begins, n)]
    for segments in usable.along(begins, number, min(blocking) + 1 if blocking else NO_END):
        if segments.first > number:
            gap_end = segments.first
            break
        number = segments.end
        last_time = max(last_time, usable.latest_upload(segments))
        last_segment = (segments.timeline, number - 1)
    is_blocked = last_segment in listed.unreplayable
    # After a promotion, the earlier timeline's slices serve until the new one has stored its first segment.
    sliced = join_slices(() if is_blocked else usable.slices, timeline_at(begins, max(number - 1, 0)), number, line_of)
    later_slices = slices_after(usable.slices, begins, number)
    if later_slices and number >= gap_end:
        gap_end = min(each.number for each in later_slices)
    gap = ""
    if is_blocked:
        gap = f"{_name(begins, number - 1)} has a record that cannot be replayed."
    elif number < gap_end:
        gap = _describe_gap(number, gap_end, begins, listed)
    elif sliced.is_broken:
        gap = f"a slice of {_name(begins, number)} is missing or damaged."
    return RecoveryRange(
        backup=base.id,
        timeline=timeline,
        first=base.stop,
        last=max(base.stop, sliced.end),
        first_time=base.finished,
        last_time=max(last_time, sliced.until or last_time),
        open_segment=sliced if sliced.slices or sliced.is_broken else None,
        last_segment=last_segment,
        is_blocked=is_blocked,
        gap=gap,
        gap_start=_name(begins, number) if gap else None,
    )


def slices_after(slices: Iterable[Slice], begins: Sequence[tuple[int, int]], number: int) -> list[Slice]:
    """Return the slices of later segments on this history. They show that the archive once had segment `number`."""
    return [each for each in slices if each.number > number and each.timeline == timeline_at(begins, each.number)]


def newest_timeline(base: BaseBackup, histories: Mapping[int, tuple[Switch, ...]]) -> tuple[int, tuple[Switch, ...]]:
    """Return the newest timeline that descends from the backup, and its history unless it is the backup's own."""
    timeline = max((t for t, line in histories.items() if leads(base, line)), default=base.timeline)
    return timeline, histories[timeline] if timeline != base.timeline else ()


def all_timeline_starts(timeline: int, line_of: Sequence[Switch]) -> list[tuple[int, int]]:
    """Like `timeline_starts`, from the first timeline of the history."""
    first = line_of[0].parent if line_of else timeline
    return [(first, 0)] + [(switch.timeline, switch.lsn // SEGMENT_SIZE) for switch in line_of]


def connected_from(stored: SegmentRanges, begins: Sequence[tuple[int, int]], end: int) -> int:
    """Return the LSN from which a recovery can replay every segment up to the boundary `end`."""
    number = end // SEGMENT_SIZE
    usable = stored.without(stored.damaged | stored.unreplayable)
    for segments in reversed(list(usable.along(begins, 0, number))):
        if segments.end != number:
            break
        number = segments.first
    return number * SEGMENT_SIZE


def _name(begins: Sequence[tuple[int, int]], number: int) -> str:
    return segment_name(timeline_at(begins, number), number * SEGMENT_SIZE)


def _describe_gap(first: int, end: int, begins: Sequence[tuple[int, int]], listed: SegmentRanges) -> str:
    count = end - first
    damaged = len(listed.select(listed.along(begins, first, end)))
    state = {0: "missing", count: "damaged"}.get(damaged, "missing or damaged")
    if count == 1:
        return f"{_name(begins, first)} is {state}."
    return f"{_name(begins, first)} to {_name(begins, end - 1)} are {state} ({count} segments)."
