"""Compute the recovery window: how far WAL reaches from each physical backup, on each timeline that continues it.

PostgreSQL reads a segment from the newest timeline in the target's history that has begun by that segment
(XLogFileReadAnyTLI). A history may fork from the backup's timeline only after the backup is consistent. A backup
includes its own WAL, so its end can be reached without any archive. Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from types import MappingProxyType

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


@dataclass(frozen=True, slots=True, kw_only=True)
class Segment:
    timeline: int
    start: int
    stored: datetime
    """When the store received it. Every commit in it is older."""


@dataclass(frozen=True, slots=True)
class IdleRecord:
    """The primary's statement that its open `segment`, which is not archived, had no writes up to `until`."""

    segment: str
    until: datetime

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
    """The timeline and number of the segment that ends at `last`."""


@dataclass(frozen=True, slots=True)
class RecoveryWindow:
    reaches: tuple[RecoveryRange, ...]
    gaps: tuple[str, ...]
    """One sentence for each missing piece that a backup would need."""
    unreachable: tuple[int, ...] = ()
    """Timelines that have WAL but, as far as is known, cannot be reached from any backup."""


def recovery(
    backups: Iterable[BaseBackup],
    segments: Iterable[Segment],
    histories: Mapping[int, tuple[Switch, ...]],
    unread: Mapping[int, str] = MappingProxyType({}),
    damaged: Collection[tuple[int, int]] = frozenset(),
) -> RecoveryWindow:
    """Compute the recovery window of a store.

    `histories` holds the readable history files, and `unread` the reasons for the unreadable ones. A timeline above 1
    cannot be followed without its history. `damaged` holds the (timeline, segment number) of segments that exist but
    are unusable.
    """
    stored = {(s.timeline, s.start // SEGMENT_SIZE): s.stored for s in segments}
    bases = sorted(backups, key=lambda b: (b.finished, b.id))
    timelines = sorted({t for t, _ in stored} | set(histories))
    reaches = []
    gaps = []
    reached = {b.timeline for b in bases}
    for base in bases:
        for timeline in sorted({base.timeline, *timelines}):
            line_of = histories.get(timeline, ())
            if timeline != base.timeline and not leads(base, line_of):
                continue
            reached.add(timeline)
            if timeline != base.timeline and _passed(timeline, line_of, histories, stored):
                continue
            reaches.append(reach(base, timeline, line_of, stored, damaged))
    lowest = min((b.timeline for b in bases), default=None)
    for timeline in timelines:
        if lowest is None or timeline < lowest or timeline in histories or timeline in reached:
            continue
        why = f"cannot be read ({unread[timeline]})" if timeline in unread else "is missing"
        gaps.append(f"{history_file(timeline)} {why}: the WAL of timeline {timeline} cannot be followed.")
    gaps += [f"{r.backup}, timeline {r.timeline}: {r.gap}" for r in reaches if r.gap]
    lonely = tuple(t for t in timelines if t not in reached and any(t == of for of, _ in stored))
    return RecoveryWindow(tuple(reaches), tuple(gaps), lonely)


def merge_periods(periods: Iterable[tuple[datetime, datetime]]) -> list[tuple[datetime, datetime]]:
    """Join the periods that overlap, and return them oldest first."""
    merged: list[tuple[datetime, datetime]] = []
    for first, last in sorted(periods):
        if merged and first <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        else:
            merged.append((first, last))
    return merged


def leads(base: BaseBackup, line_of: Iterable[Switch]) -> bool:
    """Return whether the history passes through the backup's timeline and forks from it after the backup's end."""
    return any(s.parent == base.timeline and s.lsn >= base.stop for s in line_of)


def _passed(
    timeline: int,
    line_of: tuple[Switch, ...],
    histories: Mapping[int, tuple[Switch, ...]],
    stored: Mapping[tuple[int, int], datetime],
) -> bool:
    """Return whether the timeline has no WAL of its own because a later one forked from it within its first segment.

    This happens after two failovers with few writes in between, and the later timeline has a copy of all its WAL. That
    segment will never be archived, and no recovery needs it.
    """
    first = line_of[-1].lsn // SEGMENT_SIZE
    return not any(t == timeline for t, _ in stored) and any(
        s.parent == timeline and s.lsn // SEGMENT_SIZE == first for line in histories.values() for s in line
    )


def begin_of(base: BaseBackup, line_of: Iterable[Switch]) -> list[tuple[int, int]]:
    """Return the timelines from the backup's onwards, each with the number of the segment in which it begins."""
    return [(base.timeline, 0)] + [(s.timeline, s.lsn // SEGMENT_SIZE) for s in line_of if s.timeline > base.timeline]


def timeline_at(begins: Sequence[tuple[int, int]], number: int) -> int:
    """Return the timeline from which segment `number` is read: the newest one that has begun by then."""
    return next(timeline for timeline, begin in reversed(begins) if begin <= number)


def reach(
    base: BaseBackup,
    timeline: int,
    line_of: tuple[Switch, ...],
    stored: Mapping[tuple[int, int], datetime],
    damaged: Collection[tuple[int, int]] = frozenset(),
) -> RecoveryRange:
    """Return how far WAL reaches from `base` on `timeline`.

    `stored` maps (timeline, segment number) to the time when the segment was stored, and includes damaged segments.
    """
    begins = begin_of(base, line_of)
    limit = max((n for t, n in stored if t == timeline), default=-1)
    if timeline != base.timeline:
        limit = max(limit, begins[-1][1])  # without WAL of its own, the timeline's first segment is missing
    number = base.stop // SEGMENT_SIZE
    last = base.stop
    last_time = base.finished
    last_segment = None
    while number <= limit:
        at = (timeline_at(begins, number), number)
        found = stored.get(at)
        if found is None or at in damaged:
            break
        last = max(last, (number + 1) * SEGMENT_SIZE)
        last_time = max(last_time, found)
        last_segment = at
        number += 1
    return RecoveryRange(
        backup=base.id,
        timeline=timeline,
        first=base.stop,
        last=last,
        first_time=base.finished,
        last_time=last_time,
        last_segment=last_segment,
        gap=_gap(number, limit, begins, stored, damaged),
        gap_start=segment_name(timeline_at(begins, number), number * SEGMENT_SIZE) if number <= limit else None,
    )


def _gap(
    number: int,
    limit: int,
    begins: list[tuple[int, int]],
    stored: Mapping[tuple[int, int], datetime],
    damaged: Collection[tuple[int, int]],
) -> str:
    if number > limit:
        return ""
    lacking = []
    words = set()
    for n in range(number, limit + 1):
        at = (timeline_at(begins, n), n)
        if at in stored and at not in damaged:
            break
        words.add("damaged" if at in stored else "missing")
        lacking.append(segment_name(at[0], n * SEGMENT_SIZE))
    word = " or ".join(sorted(words, reverse=True))
    if len(lacking) == 1:
        return f"{lacking[0]} is {word}."
    return f"{lacking[0]} to {lacking[-1]} are {word} ({len(lacking)} segments)."
