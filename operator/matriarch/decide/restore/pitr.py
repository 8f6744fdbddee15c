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

from matriarch.decide.restore.recovery_window import BaseBackup, IdleRecord, begin_of, leads, reach, timeline_at
from matriarch.decide.restore.segment_ranges import SegmentRanges
from matriarch.decide.restore.wal_gaps import SETTLED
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
        if (why := _wrong(self.kind, self.value)) is not None:
            raise ValueError(why)


def _wrong(kind: Kind, value: str) -> str | None:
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

    def hides(self, made: BaseBackup) -> Verdict | None:
        """Return the error of an unreadable history file that recovery from `made` may need, or None.

        That file may describe the target timeline, or PostgreSQL may request it on the way there. PostgreSQL requests
        no history file from before the backup's timeline, because the later files include their content.
        """
        return next((why for timeline, why in sorted(self.unread.items()) if timeline >= made.timeline), None)


@dataclass(frozen=True, slots=True)
class Written:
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
    `lacks` names the segment that is missing at `end`, if the archive shows any later WAL. If the source
    was idle after `end`, `idle` is set and `until` includes that period.
    """

    timeline: int
    end: int
    until: datetime
    lacks: str = ""
    idle: IdleRecord | None = None

    @property
    def gap_note(self) -> str:
        """A sentence to append when a recovery may not reach its target because of `lacks`, or an empty string."""
        return f" {self.lacks} is not in the archive, so later WAL cannot be replayed." if self.lacks else ""

    def is_complete_at(self, target: Target) -> bool:
        """Return whether the idle record shows that no write before a time target lies after `end`."""
        if self.idle is None or target.kind != "time":
            return False
        return datetime.fromisoformat(target.value) <= self.idle.until

    def holds(self, written: Written, archive: Archive) -> bool:
        """Return whether the route includes all WAL up to `written`. A history that forked earlier does not."""
        left = [s.lsn for s in archive.histories.get(self.timeline, ()) if s.parent == written.timeline]
        if self.timeline != written.timeline and (not left or left[0] < written.lsn):
            return False
        return self.end >= written.lsn

    def goes_on_after(self, lsn: int) -> bool:
        """Return whether a full replay that ended at `lsn` left out some WAL.

        The last segment is ignored, because a segment switch can occur anywhere in it.
        """
        return lsn < self.end - SEGMENT_SIZE


def route(
    made: BaseBackup, archive: Archive, target: Target, written: Written | None = None, *, torn: bool = False
) -> Route | Verdict:
    """Return the route to `target`, or a verdict that explains why there is none. In that case nothing may be changed.

    `written` applies only to a time target. `torn` lets `latest` stop before a gap at the very end of the archive.
    Several files are archived concurrently, so an earlier one may never arrive if the cluster was lost meanwhile.
    """
    if (hidden := archive.hides(made)) is not None:
        return hidden
    timeline = max((t for t, line in archive.histories.items() if leads(made, line)), default=made.timeline)
    line = archive.histories.get(timeline, ()) if timeline != made.timeline else ()
    lost = _unfollowed(made, timeline, archive)
    segments = archive.stored
    if lost is not None:  # it may be the right timeline, so follow no WAL past its possible start
        segments = segments.select(each.part(0, lost[1]) for each in segments.ranges)
    far = reach(made, timeline, line, segments)
    number = far.last // SEGMENT_SIZE
    begins = begin_of(made, line)
    behind = list(segments.along(begins, number))
    is_idle_later = lost is None and _is_idle_after(archive.idle, timeline, number)
    forks_later = lost is None and number < begins[-1][1]
    lacks = segment_name(timeline_at(begins, number), far.last) if behind or is_idle_later or forks_later else ""
    found = Route(timeline=timeline, end=far.last, until=far.last_time, lacks=lacks)
    if archive.idle is not None and lost is None and archive.idle.continues(timeline, far.last):
        found = replace(found, until=max(found.until, archive.idle.until), idle=archive.idle)
    torn = torn and not is_idle_later  # An idle record is written when no upload is pending.
    if torn and behind and (last_upload := archive.last_upload) is not None:
        torn = min(map(segments.earliest_upload, behind)) >= last_upload - SETTLED
    if written is not None and target.kind == "time" and found.holds(written, archive):
        found = replace(found, until=max(found.until, datetime.fromisoformat(target.value)))
    return (
        _given_up(made, archive, target, found)
        or _refusal(made, archive, target, found, begins, lost, torn=torn)
        or found
    )


def _is_idle_after(idle: IdleRecord | None, timeline: int, number: int) -> bool:
    """Return whether the primary had already closed this segment when it became idle."""
    if idle is None or not idle.segment.startswith(f"{timeline:08X}"):
        return False
    return idle.segment > segment_name(timeline, number * SEGMENT_SIZE)


def _left_behind(made: BaseBackup, archive: Archive) -> tuple[Switch, datetime] | None:
    """Return the fork and the time of its first archived WAL, if the newest timeline forked before the backup's end.

    This happens to a backup of an instance that did not follow a failover, and after an in-place restore to an earlier
    point. A history file without WAL does not count, because its promotion may have failed.
    """
    lines = {t: line for t, line in archive.histories.items() if line}
    stored = archive.stored
    newest = max(stored.timelines & lines.keys(), default=0)
    if newest <= made.timeline or any(t >= newest and leads(made, line) for t, line in lines.items()):
        return None
    own = {made.timeline, *(s.parent for s in lines.get(made.timeline, ()))}
    fork = next(s for s in lines[newest] if s.timeline not in own)
    since = {s.timeline for s in lines[newest] if s.timeline >= fork.timeline}
    return fork, min(stored.earliest_upload(each) for each in stored.ranges if each.timeline in since)


def _given_up(made: BaseBackup, archive: Archive, target: Target, found: Route) -> Verdict | None:
    """Refuse to restore an abandoned timeline as the latest state. It is restored only for a target that lies on it."""
    if target.kind not in ("latest", "time") or (left := _left_behind(made, archive)) is None:
        return None
    fork, begun = left
    if target.kind == "time" and datetime.fromisoformat(target.value) < max(begun, made.finished):
        return None
    left_at = format_lsn(fork.lsn)
    return Verdict.stalled(
        "TargetTooLate",
        f"This backup ended at {format_lsn(made.stop)} on timeline {made.timeline}, but timeline "
        f"{fork.timeline} forked from timeline {fork.parent} at {left_at}, so its commits cannot be replayed "
        f"onto the backup. Use a backup that ended before {left_at} on timeline {fork.parent}, or one from "
        f"timeline {fork.timeline} or later. To restore the abandoned timeline, specify an LSN up to "
        f"{format_lsn(found.end)} on timeline {found.timeline}.",
    )


def _unfollowed(made: BaseBackup, timeline: int, archive: Archive) -> tuple[int, int] | None:
    """Return the earliest-starting later timeline that has WAL but no history file, and its first segment number.

    A timeline that starts before the backup's end cannot descend from the backup, and is ignored.
    """
    first: dict[int, int] = {}
    for each in archive.stored.ranges:
        if each.timeline > timeline and each.timeline not in archive.histories:
            first.setdefault(each.timeline, each.first)
    able = ((t, n) for t, n in first.items() if n >= made.stop // SEGMENT_SIZE)
    return min(able, key=lambda found: (found[1], found[0]), default=None)


def newest_before(bases: Iterable[BaseBackup], target: Target, archive: Archive) -> BaseBackup | None:
    """Return the newest backup that ended before `target`.

    For a transaction ID or a restore point this is simply the newest backup, and `base_choice` refines the choice. A
    backup on an abandoned timeline is chosen for a time that it can reach, and otherwise only if there is no other.
    """
    able = [
        b
        for b in bases
        if not (target.kind == "time" and datetime.fromisoformat(target.value) < b.finished)
        and not (target.kind == "lsn" and parse_lsn(target.value) < b.stop)
    ]
    able.sort(key=lambda b: (b.finished, b.id), reverse=True)
    return next((b for b in able if is_followed(b, archive, target)), able[0] if able else None)


def is_followed(made: BaseBackup, archive: Archive, target: Target) -> bool:
    if _left_behind(made, archive) is None:
        return True
    return target.kind == "time" and isinstance(route(made, archive, target), Route)


def expected_end(made: BaseBackup, archive: Archive, found: Route, target: Target) -> int:
    """Estimate the LSN at which replay to `target` ends, for progress reporting."""
    if target.kind == "lsn":
        return min(max(parse_lsn(target.value), made.stop), found.end)
    if target.kind == "immediate":
        return made.stop
    if target.kind == "time":
        moment = datetime.fromisoformat(target.value)
        line = archive.histories.get(found.timeline, ()) if found.timeline != made.timeline else ()
        begins = begin_of(made, line)
        for number in range(made.stop // SEGMENT_SIZE, found.end // SEGMENT_SIZE):
            stored = archive.segments.get((timeline_at(begins, number), number))
            if stored is not None and stored >= moment:
                return min((number + 1) * SEGMENT_SIZE, found.end)
    return found.end


def _refusal(
    made: BaseBackup,
    archive: Archive,
    target: Target,
    found: Route,
    begins: list[tuple[int, int]],
    lost: tuple[int, int] | None,
    *,
    torn: bool,
) -> Verdict | None:
    number = found.end // SEGMENT_SIZE
    before, missing = (timeline_at(begins, n) for n in (number - 1, number))
    # PostgreSQL would substitute an older timeline's segment, and replay WAL that was abandoned with that timeline.
    forks = any(before <= t < missing and (t, number) in archive.segments for t, _ in begins)
    gap = ""
    if lost is not None:
        gap = (
            f" {lost[0]:08X}.history is not in the archive, although WAL of its timeline is. Put it back: without it, "
        )
        gap += f"the timeline after {format_lsn(found.end)} is unknown."
    elif forks:
        gap = f" {segment_name(missing, found.end)} is not in the archive yet, and its timeline begins there."
    elif found.lacks:
        gap = f" {found.lacks} is not in the archive, although later WAL was written, so the later WAL "
        gap += "cannot be replayed."
    window = f"the recovery window is {_at(made.finished)} to {_at(found.until)}, {format_lsn(made.stop)} to "
    window += f"{format_lsn(found.end)} on timeline {found.timeline}"
    unsure = forks or lost is not None
    if gap and ((target.kind == "latest" and not (torn and not unsure)) or (unsure and target.kind in ("xid", "name"))):
        return Verdict.stalled(
            "WalMissing", f"{gap.strip()} For this backup, {window}: specify a time or an LSN within it."
        )
    if target.kind == "time":
        moment = datetime.fromisoformat(target.value)
        if moment < made.finished:
            return Verdict.stalled(
                "TargetTooEarly",
                f"{_at(moment)} is before the backup's end: use an earlier backup. For this one, {window}.",
            )
        if moment > found.until:
            return Verdict.stalled("TargetTooLate", f"{_at(moment)} is after the newest archived WAL: {window}.{gap}")
    if target.kind == "lsn":
        lsn = parse_lsn(target.value)
        if lsn < made.stop:
            return Verdict.stalled(
                "TargetTooEarly",
                f"{target.value} is before the backup's end: use an earlier backup. For this one, {window}.",
            )
        if lsn > found.end:
            return Verdict.stalled("TargetTooLate", f"{target.value} is after the newest archived WAL: {window}.{gap}")
    return None


def _at(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
