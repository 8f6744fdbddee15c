"""Plan a point-in-time recovery (PITR): how far a physical backup and a WAL archive reach, and on which timeline.

PostgreSQL's `recovery_target_timeline = latest` tries consecutive timeline numbers until one is missing. Our numbers
have gaps, because an election can claim a number and never use it. The timeline is therefore chosen here from the
archive's content, as the newest one that descends from the backup. A deposed primary can add files to an older
timeline, but never to that one.

LSNs are byte positions, and times have a time zone.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Literal

from matriarch.common.reasons import Reason
from matriarch.decide.restore.recovery_window import (
    BaseBackup,
    IdleRecord,
    leads,
    newest_timeline,
    reach,
    slices_after,
    timeline_at,
    timeline_starts,
)
from matriarch.decide.restore.segment_ranges import SegmentRanges
from matriarch.decide.restore.slices import OpenSegment
from matriarch.decide.restore.wal_gaps import SETTLED_AFTER
from matriarch.decide.verdict import Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.postgres.timeline import Switch

Kind = Literal["latest", "immediate", "time", "lsn", "xid", "name"]
NAME_LIMIT = 63  # bytes in a restore point's name: PostgreSQL's MAXFNAMELEN without the terminator


@dataclass(frozen=True, slots=True)
class Target:
    """The recovery target. `value` has the format of the matching PostgreSQL setting, and a `time` is inclusive.

    `latest` replays all available WAL. `immediate` stops as soon as the backup is consistent.
    """

    kind: Kind
    value: str = ""

    def __post_init__(self) -> None:
        if (cause := _target_problem(self.kind, self.value)) is not None:
            raise ValueError(cause)


def _target_problem(kind: Kind, value: str) -> str | None:
    if kind in ("latest", "immediate"):
        return None if not value else f"target {kind} takes no value"
    try:
        if kind == "time" and datetime.fromisoformat(value).tzinfo is None:
            return f"time {value} has no zone: write it as 2026-03-01T02:00:00Z"
        if kind == "lsn":
            parse_lsn(value)
    except ValueError:
        form = "a time such as 2026-03-01T02:00:00Z" if kind == "time" else "an LSN such as 0/3000148"
        return f"{value!r} is not {form}"
    if kind == "xid" and not (value.isascii() and value.isdecimal() and int(value) < 1 << 64):
        return f"{value!r} is not a transaction ID"
    if kind == "name" and not 0 < len(value.encode()) <= NAME_LIMIT:
        return f"the name of a restore point must have 1 to {NAME_LIMIT} bytes"
    return None


LATEST = Target("latest")


@dataclass(frozen=True, slots=True, kw_only=True)
class Archive:
    """The content of a WAL archive. What precedes the backups in question may be left out.

    `histories` holds the full history of each timeline. `segments` maps (timeline, segment number) to the time when the
    segment was stored. `unread` holds the timelines whose history file exists but is unreadable, each with the reason.
    """

    histories: Mapping[int, tuple[Switch, ...]]
    segments: Mapping[tuple[int, int], datetime]
    unread: Mapping[int, Verdict] = field(default_factory=dict)
    idle: IdleRecord | None = None

    @property
    def stored(self) -> SegmentRanges:
        return SegmentRanges.of(self.segments)

    @property
    def last_upload(self) -> datetime | None:
        stored = self.stored
        return max(map(stored.latest_upload, stored.ranges), default=None)

    def history_error(self, base: BaseBackup) -> Verdict | None:
        """Return the error of an unreadable history file that recovery from `base` may need, or None.

        That file may describe the target timeline, or PostgreSQL may request it on the way there. PostgreSQL requests
        no history file from before the backup's timeline, because the later files include their content.

        The backup's own history may be older than its key. The fetcher then lets PostgreSQL use the copy in the backup.
        """
        for timeline, cause in sorted(self.unread.items()):
            if timeline > base.timeline or (timeline == base.timeline and cause.reason != Reason.WRONG_KEY):
                return cause
        return None


@dataclass(frozen=True, slots=True)
class CoveringPosition:
    """A WAL position that covers the target time: every commit up to that time lies before `lsn` on `timeline`.

    The primary reported the position after the target time. WAL that reaches it and has no later commit is complete up
    to the target time, which the WAL alone cannot show.
    """

    timeline: int
    lsn: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """The timeline that a recovery follows, and how far it can get.

    `end` is the LSN after the last byte that is available without a gap, and `until` is when that byte was stored.
    `lacks` names the segment that is missing at `end`, if the archive shows any later WAL, or that `is_damaged`.
    `idle` is set if the source stated a time up to which it had no writes after `end`, and `until` includes that time.
    `open_segment` is set if the route ends with slices.
    """

    timeline: int
    end: int
    until: datetime
    lacks: str = ""
    is_damaged: bool = False
    idle: IdleRecord | None = None
    open_segment: OpenSegment | None = None

    @property
    def gap_note(self) -> str:
        """A sentence to append when a recovery may not reach its target because of `lacks`, or an empty string."""
        state = "damaged" if self.is_damaged else "not in the archive"
        return f" {self.lacks} is {state}, so later WAL cannot be replayed." if self.lacks else ""

    def is_complete_at(self, target: Target) -> bool:
        """Return whether the idle record shows that no write before a time target lies after `end`."""
        if self.idle is None or target.kind != "time":
            return False
        return datetime.fromisoformat(target.value) <= self.idle.until

    def holds(self, written: CoveringPosition, archive: Archive) -> bool:
        """Return whether the route includes all WAL up to `written`. A history that forked earlier does not."""
        left = [s.lsn for s in archive.histories.get(self.timeline, ()) if s.parent == written.timeline]
        if self.timeline != written.timeline and (not left or left[0] < written.lsn):
            return False
        return self.end >= written.lsn

    def has_wal_after(self, lsn: int) -> bool:
        """Return whether a full replay that ended at `lsn` left out some WAL.

        A last segment that is whole is ignored, because a segment switch can occur anywhere in it.
        """
        return lsn < (self.end if self.open_segment else self.end - SEGMENT_SIZE)


def route(
    base: BaseBackup, archive: Archive, target: Target, written: CoveringPosition | None = None, *, torn: bool = False
) -> Route | Verdict:
    """Return the route to `target`, or a verdict that explains why there is none. In that case nothing may be changed.

    `written` applies only to a time target. `torn` lets `latest` stop before a gap at the very end of the archive.
    Several files are archived concurrently, so an earlier one may never arrive if the cluster was lost meanwhile.
    """
    if (hidden := archive.history_error(base)) is not None:
        return hidden
    timeline, line = newest_timeline(base, archive.histories)
    lost = _timeline_without_history(base, timeline, archive)
    segments = archive.stored
    if lost is not None:  # it may be the right timeline, so follow no WAL past its possible start
        segments = segments.select(span.part(0, lost[1]) for span in segments.ranges)
        segments.slices = [each for each in segments.slices if each.number < lost[1]]
    far = reach(base, timeline, line, segments)
    number = far.last // SEGMENT_SIZE
    begins = timeline_starts(base, line)
    behind = list(segments.along(begins, number))
    sliced = far.open_segment
    has_later_slices = bool(slices_after(segments.slices, begins, number)) or (sliced is not None and sliced.is_broken)
    was_stored = lost is None and (has_later_slices or _is_idle_after(archive.idle, timeline, number))
    forks_later = lost is None and number < begins[-1][1]
    lacks = segment_name(timeline_at(begins, number), far.last) if behind or was_stored or forks_later else ""
    is_damaged = (timeline_at(begins, number), number) in segments.damaged
    result = Route(timeline=timeline, end=far.last, until=far.last_time, lacks=lacks, is_damaged=is_damaged)
    if sliced is not None and sliced.slices and sliced.end > base.stop:
        result = replace(result, open_segment=sliced)
    if idle := far.idle_record(archive.idle if lost is None else None):
        result = replace(result, until=max(result.until, idle.until), idle=idle)
    torn = torn and not was_stored and not is_damaged  # Idle records and slices wait until no upload is pending.
    if torn and behind and (last_upload := archive.last_upload) is not None:
        torn = min(map(segments.earliest_upload, behind)) >= last_upload - SETTLED_AFTER
    if written is not None and target.kind == "time" and result.holds(written, archive):
        result = replace(result, until=max(result.until, datetime.fromisoformat(target.value)))
    return (
        _refuse_abandoned_timeline(base, archive, target, result)
        or _refusal(base, archive, target, result, begins, lost, torn=torn)
        or result
    )


def _is_idle_after(idle: IdleRecord | None, timeline: int, number: int) -> bool:
    """Return whether the primary had already closed this segment when it became idle."""
    if idle is None or not idle.segment.startswith(f"{timeline:08X}"):
        return False
    return idle.segment > segment_name(timeline, number * SEGMENT_SIZE)


def _earlier_fork(base: BaseBackup, archive: Archive) -> tuple[Switch, datetime] | None:
    """Return the fork and the time of its first archived WAL, if the newest timeline forked before the backup's end.

    This happens to a backup of an instance that did not follow a failover, and after an in-place restore to an earlier
    point. A history file without WAL does not count, because its promotion may have failed.
    """
    lines = {t: line for t, line in archive.histories.items() if line}
    stored = archive.stored
    newest = max(stored.timelines & lines.keys(), default=0)
    if newest <= base.timeline or any(t >= newest and leads(base, line) for t, line in lines.items()):
        return None
    own = {base.timeline, *(s.parent for s in lines.get(base.timeline, ()))}
    fork = next(s for s in lines[newest] if s.timeline not in own)
    since = {s.timeline for s in lines[newest] if s.timeline >= fork.timeline}
    return fork, min(stored.earliest_upload(span) for span in stored.ranges if span.timeline in since)


def _refuse_abandoned_timeline(
    base: BaseBackup, archive: Archive, target: Target, recovery_route: Route
) -> Verdict | None:
    """Refuse to restore an abandoned timeline as the latest state. It is restored only for a target that lies on it."""
    if target.kind not in ("latest", "time") or (left := _earlier_fork(base, archive)) is None:
        return None
    fork, begun = left
    if target.kind == "time" and datetime.fromisoformat(target.value) < max(begun, base.finished):
        return None
    left_at = format_lsn(fork.lsn)
    return Verdict.stalled(
        "TargetTooLate",
        f"This backup ended at {format_lsn(base.stop)} on timeline {base.timeline}, but timeline "
        f"{fork.timeline} forked from timeline {fork.parent} at {left_at}, so its commits cannot be replayed "
        f"onto the backup. Use a backup that ended before {left_at} on timeline {fork.parent}, or one from "
        f"timeline {fork.timeline} or later. To restore the abandoned timeline, specify an LSN up to "
        f"{format_lsn(recovery_route.end)} on timeline {recovery_route.timeline}.",
    )


def _timeline_without_history(base: BaseBackup, timeline: int, archive: Archive) -> tuple[int, int] | None:
    """Return the earliest-starting later timeline that has WAL but no history file, and its first segment number.

    A timeline that starts before the backup's end cannot descend from the backup, and is ignored.
    """
    first: dict[int, int] = {}
    for span in archive.stored.ranges:
        if span.timeline > timeline and span.timeline not in archive.histories:
            first.setdefault(span.timeline, span.first)
    later = ((t, n) for t, n in first.items() if n >= base.stop // SEGMENT_SIZE)
    return min(later, key=lambda found: (found[1], found[0]), default=None)


def newest_before(bases: Iterable[BaseBackup], target: Target, archive: Archive) -> BaseBackup | None:
    """Return the newest backup that ended before `target`.

    For a transaction ID or a restore point this is simply the newest backup, and `base_choice` refines the choice. A
    backup on an abandoned timeline is chosen for a time that it can reach, and otherwise only if there is no other.
    """
    eligible = [
        b
        for b in bases
        if not (target.kind == "time" and datetime.fromisoformat(target.value) < b.finished)
        and not (target.kind == "lsn" and parse_lsn(target.value) < b.stop)
    ]
    eligible.sort(key=lambda b: (b.finished, b.id), reverse=True)
    return next((b for b in eligible if is_followed(b, archive, target)), eligible[0] if eligible else None)


def is_followed(base: BaseBackup, archive: Archive, target: Target) -> bool:
    if _earlier_fork(base, archive) is None:
        return True
    return target.kind == "time" and isinstance(route(base, archive, target), Route)


def route_timelines(base: BaseBackup, archive: Archive, recovery_route: Route) -> list[tuple[int, int]]:
    """Return the route's timelines, each with the number of the segment in which it begins."""
    line = archive.histories.get(recovery_route.timeline, ()) if recovery_route.timeline != base.timeline else ()
    return timeline_starts(base, line)


def expected_end(base: BaseBackup, archive: Archive, recovery_route: Route, target: Target) -> int:
    """Estimate the LSN at which replay to `target` ends, for progress reporting."""
    if target.kind == "lsn":
        return min(max(parse_lsn(target.value), base.stop), recovery_route.end)
    if target.kind == "immediate":
        return base.stop
    if target.kind == "time":
        moment = datetime.fromisoformat(target.value)
        begins = route_timelines(base, archive, recovery_route)
        for number in range(base.stop // SEGMENT_SIZE, recovery_route.end // SEGMENT_SIZE):
            stored = archive.segments.get((timeline_at(begins, number), number))
            if stored is not None and stored >= moment:
                return min((number + 1) * SEGMENT_SIZE, recovery_route.end)
    return recovery_route.end


def _refusal(
    base: BaseBackup,
    archive: Archive,
    target: Target,
    recovery_route: Route,
    begins: list[tuple[int, int]],
    lost: tuple[int, int] | None,
    *,
    torn: bool,
) -> Verdict | None:
    number = recovery_route.end // SEGMENT_SIZE
    before, missing = (timeline_at(begins, n) for n in (number - 1, number))
    # PostgreSQL would substitute an older timeline's segment, and replay WAL that was abandoned with that timeline.
    forks = any(before <= t < missing and (t, number) in archive.segments for t, _ in begins)
    gap = ""
    if lost is not None:
        gap = (
            f" {lost[0]:08X}.history is not in the archive, although WAL of its timeline is. Put it back: without it, "
        )
        gap += f"the timeline after {format_lsn(recovery_route.end)} is unknown."
    elif recovery_route.is_damaged:
        gap = f"{recovery_route.gap_note} `matriarch verify` checks it again."
    elif forks:
        gap = f" {segment_name(missing, recovery_route.end)} is not in the archive yet, and its timeline begins there."
    elif recovery_route.lacks:
        gap = f" {recovery_route.lacks} is not in the archive, although later WAL was written, so the later WAL "
        gap += "cannot be replayed."
    window = (
        f"the recovery window is {_format_time(base.finished)} to {_format_time(recovery_route.until)}, "
        f"{format_lsn(base.stop)} to "
    )
    window += f"{format_lsn(recovery_route.end)} on timeline {recovery_route.timeline}"
    unsure = forks or lost is not None
    if gap and ((target.kind == "latest" and not (torn and not unsure)) or (unsure and target.kind in ("xid", "name"))):
        return Verdict.stalled(
            "WalMissing", f"{gap.strip()} For this backup, {window}: specify a time or an LSN within it."
        )
    if target.kind == "time":
        moment = datetime.fromisoformat(target.value)
        if moment < base.finished:
            return Verdict.stalled(
                "TargetTooEarly",
                f"{_format_time(moment)} is before the backup's end: use an earlier backup. For this one, {window}.",
            )
        if moment > recovery_route.until:
            return Verdict.stalled(
                "TargetTooLate", f"{_format_time(moment)} is after the newest archived WAL: {window}.{gap}"
            )
    if target.kind == "lsn":
        lsn = parse_lsn(target.value)
        if lsn < base.stop:
            return Verdict.stalled(
                "TargetTooEarly",
                f"{target.value} is before the backup's end: use an earlier backup. For this one, {window}.",
            )
        if lsn > recovery_route.end:
            return Verdict.stalled("TargetTooLate", f"{target.value} is after the newest archived WAL: {window}.{gap}")
    return None


def _format_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
