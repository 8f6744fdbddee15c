"""To which moment a physical backup and a WAL archive lead, and along which timeline.

PostgreSQL's own `recovery_target_timeline = latest` looks for the next number until one is missing. Ours have gaps: a
number that an election claimed and never used. So the timeline is chosen here, from what the archive holds: the newest
one that came out of the backup. A member that was deposed can add files to an older timeline, and never to that one.

LSNs in bytes, times with their zone.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Literal

from matriarch.decide.restore.recovery_window import BaseBackup, begin_of, leads, reach, timeline_at
from matriarch.decide.restore.wal_gaps import SETTLED
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.postgres.timeline import Switch

Kind = Literal["latest", "immediate", "time", "lsn", "xid", "name"]
NAME_LIMIT = 63  # bytes of a restore point's name, PostgreSQL's MAXFNAMELEN less its end


@dataclass(frozen=True, slots=True)
class Target:
    """Where replay ends. `value` is as PostgreSQL's setting of that kind takes it; `time` is inclusive.

    `latest`: the end of all WAL that there is; `immediate`: as soon as the backup is consistent.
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
        return f"{value!r} is not the number of a transaction"
    if kind == "name" and not 0 < len(value.encode()) <= NAME_LIMIT:
        return f"the name of a restore point has 1 to {NAME_LIMIT} bytes"
    return None


LATEST = Target("latest")


@dataclass(frozen=True, slots=True, kw_only=True)
class Archive:
    """`histories`: the whole line of each timeline; `segments`: (timeline, number) → when it was stored; `unread`:
    timelines whose history is there and cannot be read, with why."""

    histories: Mapping[int, tuple[Switch, ...]]
    segments: Mapping[tuple[int, int], datetime]
    unread: Mapping[int, Verdict] = field(default_factory=dict)

    def hides(self, made: BaseBackup) -> Verdict | None:
        """The history that may be the one that counts for a backup, or that PostgreSQL asks for on its way from there.
        It asks for none of before, whose lines are in the later ones too."""
        return next((why for timeline, why in sorted(self.unread.items()) if timeline >= made.timeline), None)


@dataclass(frozen=True, slots=True)
class Written:
    """Whatever was committed up to the time that is asked for lies before `lsn` on `timeline`: its primary said so, at
    a later time. WAL that has all of it and no later commit ends at that very moment, which nobody sees from WAL."""

    timeline: int
    lsn: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """`end` is the LSN behind the last byte that is there without a hole; `until` when that was stored; `lacks` the
    segment that is missing there, although later ones of its timeline are there."""

    timeline: int
    end: int
    until: datetime
    lacks: str = ""

    def holds(self, written: Written, archive: Archive) -> bool:
        """Whether all of that is there. A line that left its timeline before has something else in its place."""
        left = [s.lsn for s in archive.histories.get(self.timeline, ()) if s.parent == written.timeline]
        if self.timeline != written.timeline and (not left or left[0] < written.lsn):
            return False
        return self.end >= written.lsn

    def goes_on_after(self, lsn: int) -> bool:
        """Whether a replay of all of it that ended there left something out. Not within the last segment, in which a
        switch may lie anywhere."""
        return lsn < self.end - SEGMENT_SIZE


def route(
    made: BaseBackup, archive: Archive, target: Target, written: Written | None = None, *, torn: bool = False
) -> Route | Verdict:
    """The way to `target`, or why there is none: then nothing may be changed. `written` is about a time.

    `torn`: the newest may be what lies before a hole at the archive's end. Several files are stored at a time, and
    where their cluster was lost meanwhile, an earlier one may never come.
    """
    if (hidden := archive.hides(made)) is not None:
        return hidden
    timeline = max((t for t, line in archive.histories.items() if leads(made, line)), default=made.timeline)
    line = archive.histories.get(timeline, ()) if timeline != made.timeline else ()
    lost = _unfollowed(made, timeline, archive)
    segments = archive.segments
    if lost is not None:  # it may be the one that counts, so nothing is followed past where it can have begun
        segments = {(t, n): stored for (t, n), stored in segments.items() if n < lost[1]}
    far = reach(made, timeline, line, segments)
    number = far.last // SEGMENT_SIZE
    behind = [stored for (t, n), stored in segments.items() if t == timeline and n >= number]
    lacks = segment_name(timeline_at(begin_of(made, line), number), far.last) if behind else ""
    found = Route(timeline=timeline, end=far.last, until=far.last_time, lacks=lacks)
    torn = torn and bool(behind) and min(behind) >= max(segments.values()) - SETTLED
    if written is not None and target.kind == "time" and found.holds(written, archive):
        found = replace(found, until=max(found.until, datetime.fromisoformat(target.value)))
    return (
        _given_up(made, archive, target, found)
        or _refusal(made, archive, target, found, begin_of(made, line), lost, torn=torn)
        or found
    )


def _left_behind(made: BaseBackup, archive: Archive) -> tuple[Switch, datetime] | None:
    """Where the newest timeline left the backup's line, if before the backup's end, and when its first WAL was stored.

    So it is after a failover for a backup of who did not follow, and after a restore in place to an earlier moment. A
    history without WAL does not count: its promotion may have failed.
    """
    lines = {t: line for t, line in archive.histories.items() if line}
    newest = max((t for t, _ in archive.segments if t in lines), default=0)
    if newest <= made.timeline or any(t >= newest and leads(made, line) for t, line in lines.items()):
        return None
    own = {made.timeline, *(s.parent for s in lines.get(made.timeline, ()))}
    fork = next(s for s in lines[newest] if s.timeline not in own)
    since = {s.timeline for s in lines[newest] if s.timeline >= fork.timeline}
    return fork, min(stored for (t, _), stored in archive.segments.items() if t in since)


def _given_up(made: BaseBackup, archive: Archive, target: Target, found: Route) -> Verdict | None:
    """What was given up is restored for who names a moment of it, and never as the newest there is."""
    if target.kind not in ("latest", "time") or (left := _left_behind(made, archive)) is None:
        return None
    fork, begun = left
    if target.kind == "time" and datetime.fromisoformat(target.value) < max(begun, made.finished):
        return None
    left_at = format_lsn(fork.lsn)
    return _no(
        "TargetTooLate",
        f"This backup ended at {format_lsn(made.stop)} on timeline {made.timeline}, and timeline {fork.timeline} left "
        f"timeline {fork.parent} at {left_at}: what was committed there cannot be replayed onto it. Take a backup that "
        f"ended before {left_at} on timeline {fork.parent}, or one of timeline {fork.timeline} or later. What was "
        f"given up can be restored by an LSN, up to {format_lsn(found.end)} on timeline {found.timeline}.",
    )


def _unfollowed(made: BaseBackup, timeline: int, archive: Archive) -> tuple[int, int] | None:
    """A later timeline with WAL and without its history, and the number of its first segment: the one that begins
    first. One that begins before the backup's end did not come out of it."""
    first: dict[int, int] = {}
    for t, n in archive.segments:
        if t > timeline and t not in archive.histories:
            first[t] = min(n, first.get(t, n))
    able = ((t, n) for t, n in first.items() if n >= made.stop // SEGMENT_SIZE)
    return min(able, key=lambda found: (found[1], found[0]), default=None)


def newest_before(bases: Iterable[BaseBackup], target: Target, archive: Archive) -> BaseBackup | None:
    """The backup to take for `target`: the newest that ended before it. For a transaction or a name it is simply the
    newest, and `base_choice` says more.

    One that the newest timeline left behind is taken for a time that it leads to, and else when there is no other.
    """
    able = [
        b
        for b in bases
        if not (target.kind == "time" and datetime.fromisoformat(target.value) < b.finished)
        and not (target.kind == "lsn" and parse_lsn(target.value) < b.stop)
    ]
    able.sort(key=lambda b: (b.finished, b.id), reverse=True)
    return next((b for b in able if _is_followed(b, archive, target)), able[0] if able else None)


def _is_followed(made: BaseBackup, archive: Archive, target: Target) -> bool:
    if _left_behind(made, archive) is None:
        return True
    return target.kind == "time" and isinstance(route(made, archive, target), Route)


def expected_end(made: BaseBackup, archive: Archive, found: Route, target: Target) -> int:
    """About where replay to `target` ends, for a progress in bytes."""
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
    # PostgreSQL would take an older timeline's segment in its place, and replay what was given up with it.
    forks = any(before <= t < missing and (t, number) in archive.segments for t, _ in begins)
    gap = ""
    if lost is not None:
        gap = f" {lost[0]:08X}.history is not in the archive, although WAL of its timeline is: put it back, for nobody "
        gap += f"can say what follows after {format_lsn(found.end)}."
    elif forks:
        gap = f" {segment_name(missing, found.end)} is not in the archive yet, which is where its timeline begins."
    elif found.lacks:
        gap = f" {found.lacks} is not in the archive, although later WAL is: what comes after it "
        gap += "cannot be replayed."
    window = f"restorable is {_at(made.finished)} to {_at(found.until)}, {format_lsn(made.stop)} to "
    window += f"{format_lsn(found.end)} on timeline {found.timeline}"
    unsure = forks or lost is not None
    if gap and ((target.kind == "latest" and not (torn and not unsure)) or (unsure and target.kind in ("xid", "name"))):
        return _no("WalMissing", f"{gap.strip()} From this backup {window}: name a time or an LSN in it.")
    if target.kind == "time":
        moment = datetime.fromisoformat(target.value)
        if moment < made.finished:
            return _no(
                "TargetTooEarly", f"{_at(moment)} is before the backup's end: take an earlier one. From this {window}."
            )
        if moment > found.until:
            return _no("TargetTooLate", f"{_at(moment)} is after the newest archived WAL: {window}.{gap}")
    if target.kind == "lsn":
        lsn = parse_lsn(target.value)
        if lsn < made.stop:
            return _no(
                "TargetTooEarly",
                f"{target.value} is before the backup's end: take an earlier one. From this {window}.",
            )
        if lsn > found.end:
            return _no("TargetTooLate", f"{target.value} is after the newest archived WAL: {window}.{gap}")
    return None


def _no(reason: str, message: str) -> Verdict:
    return Verdict(Readiness.STALLED, reason, message)


def _at(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
