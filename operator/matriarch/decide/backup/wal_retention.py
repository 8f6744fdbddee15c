"""Decide which files of a WAL archive may be deleted.

A file is deleted only if it ends at or before the start of the earliest physical backup. LSNs are deliberately compared
across timelines. Whichever timeline a recovery follows, it reads nothing before the start of its base backup, so the
rule is safe without trusting, or even reading, any history file. The cost is that the end of an abandoned timeline
stays until every backup starts after it.

Deletion has two phases. The expendable range is first recorded in a `Mark`, and is deleted if it is still expendable a
while later. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.postgres.lsn import SEGMENT_SIZE

DELETION_DELAY = timedelta(hours=1)
"""The delay between marking and deleting.

It is longer than a running backup's marker stays fresh, and leaves time to withdraw the mark.
"""
MAX_CLOCK_SKEW = timedelta(hours=1)
"""A timestamp this far in the future cannot be explained by clock inaccuracy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalFact:
    """A physical backup that has a manifest. Its state does not matter, because any backup may be a last resort."""

    id: str
    timeline: int
    start: int
    """The LSN at which its replay starts."""
    finished: datetime
    good: bool
    """Whether its data exists at full size, it has no bad pages, and an available key opens it."""
    authentic: bool = True
    """False if a key matches but the manifest was not written with that key."""
    segment_size: int = SEGMENT_SIZE


@dataclass(frozen=True, slots=True, order=True)
class WalFact:
    """One archived file."""

    timeline: int
    end: int | None
    """The end LSN of this segment, or of the segment that a backup label refers to. None for a history file."""
    name: str
    stored: datetime
    """When the store received it, by the store's clock."""
    key: str = ""
    size: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Archive:
    """A snapshot of the archive and its backups. `broken` lists the keys of unreadable manifests."""

    now: datetime
    backups: tuple[PhysicalFact, ...]
    files: Iterable[WalFact]
    """They are read twice, and need not be in memory."""
    running: tuple[str, ...] = ()
    """Running backups of any kind, whose start LSN is not known yet."""
    broken: tuple[str, ...] = ()
    elsewhere: tuple[int, ...] = ()
    """The start LSNs of backups in other stores that depend on this archive."""
    lost: tuple[str, ...] = ()
    """Sentences that describe what the store should have but lacks."""
    shared: str | None = None
    """A sentence that reports another cluster's backups in the same folder."""
    remembered: str | None = None
    """The newest segment that the controller knows of.

    The next run expects to find it, unless this run's result reaches the controller first.
    """


@dataclass(frozen=True, slots=True)
class WalPlan:
    """The expendable files. `files` is ordered so that deleting only a prefix leaves the archive equally usable."""

    files: tuple[WalFact, ...]
    before: int
    """Every file that ends after this LSN is kept."""
    frozen: str | None = None
    """A sentence that explains why nothing may be deleted now."""
    because: str = ""
    """What needs the oldest WAL that is kept, worded to end a sentence."""
    count: int = 0
    size: int = 0
    """The number and the bytes of all expendable files, of which `files` may have only the oldest."""

    @property
    def gone(self) -> tuple[str, ...]:
        return tuple(file.name for file in self.files)


@dataclass(frozen=True, slots=True, order=True)
class Mark:
    """A record that no WAL up to LSN `before` was needed at the time `made`, by the store's clock."""

    before: int
    made: datetime


class WalRetentionStep(StrEnum):
    NOTHING = "Nothing"
    UNMARK = "Unmark"
    MARK = "Mark"
    WAIT = "Wait"
    DELETE = "Delete"


@dataclass(frozen=True, slots=True)
class ExpiryAction:
    """The action for this run. `files` is set for DELETE, and the next run reconsiders the rest of the plan."""

    step: WalRetentionStep
    files: tuple[WalFact, ...] = ()
    until: datetime | None = None
    """For WAIT and MARK, when the deletion can proceed."""

    @property
    def gone(self) -> tuple[str, ...]:
        return tuple(file.name for file in self.files)


@dataclass(slots=True)
class _Survey:
    """What the first pass over the files finds."""

    histories: list[WalFact] = field(default_factory=list)
    timeline_ends: dict[int, int] = field(default_factory=dict)
    window_start: int | None = None  # the lowest LSN that was stored within the window
    future: WalFact | None = None


def _survey(archive: Archive, window: timedelta | None) -> _Survey:
    survey = _Survey()
    for file in archive.files:
        age = archive.now - file.stored
        if -age > MAX_CLOCK_SKEW:
            survey.future = file
        is_recent = bool(window and age <= window)
        if file.end is None:
            if not is_recent:
                survey.histories.append(file)
            continue
        survey.timeline_ends[file.timeline] = max(file.end, survey.timeline_ends.get(file.timeline, 0))
        if is_recent and (survey.window_start is None or file.end <= survey.window_start):
            survey.window_start = file.end - SEGMENT_SIZE
    return survey


def plan_wal(archive: Archive, window: timedelta | None, limit: int | None = None) -> WalPlan:
    """Return the files that may be deleted, or the oldest `limit` of them.

    Files that were stored within `window` are kept even if no backup needs them. A window of None or zero keeps no
    extra files.
    """
    if (cause := _freeze_reason(archive)) is not None:
        return WalPlan((), 0, cause)
    survey = _survey(archive, window)
    if survey.future is not None:
        return WalPlan((), 0, f"{survey.future.name} is dated in the future; correct the clocks. No WAL is deleted.")
    before, needed_by = _needed(archive)
    # One recent file keeps all files after it, so that the rest of a timeline stays contiguous.
    if window and survey.window_start is not None and survey.window_start < before:
        before = survey.window_start
        needed_by = f"the window of {window.days} days"
    # The newest segment is always kept, so that a later run can see that the archive was not emptied or rolled back.
    newest = max(survey.timeline_ends.items(), default=None)

    def is_expendable(timeline: int, end: int | None) -> bool:
        return end is not None and end <= before and (timeline, end) != newest

    # PostgreSQL finds the newest timeline by counting up from the backup's, so the history files above that must have
    # no gaps. Those below it are never read, and each is deleted after the last WAL of its timeline.
    lowest = min(backup.timeline for backup in archive.backups)
    needed_timelines = {timeline for timeline, end in survey.timeline_ends.items() if not is_expendable(timeline, end)}
    files = [file for file in survey.histories if file.timeline < lowest and file.timeline not in needed_timelines]
    count = len(files)
    size = sum(file.size for file in files)
    for file in archive.files:
        if is_expendable(file.timeline, file.end):
            count += 1
            size += file.size
            files.append(file)
            if limit is not None and len(files) > 2 * limit:
                files = _oldest(files, limit)
    return WalPlan(tuple(_oldest(files, limit)), before, because=needed_by, count=count, size=size)


def _oldest(files: list[WalFact], limit: int | None) -> list[WalFact]:
    return sorted(files, key=lambda file: (file.end is None, file.end or 0, file.timeline, file.name))[:limit]


def _needed(archive: Archive) -> tuple[int, str]:
    """Return the start of the segment in which the earliest backup begins, and a description of that backup."""
    first = min(archive.backups, key=lambda b: (b.start, b.id))
    if archive.elsewhere and min(archive.elsewhere) < first.start:
        return min(archive.elsewhere) // SEGMENT_SIZE * SEGMENT_SIZE, "a backup in another store"
    return first.start // SEGMENT_SIZE * SEGMENT_SIZE, f"backup {first.id}"


def next_step(plan: WalPlan, mark: Mark | None, archive: Archive) -> ExpiryAction:
    """Return the one step for this run. Any doubt withdraws the mark, so that the waiting period starts again."""
    if plan.frozen is not None or not plan.files:
        return ExpiryAction(WalRetentionStep.NOTHING if mark is None else WalRetentionStep.UNMARK)
    if mark is None or mark.made - archive.now > MAX_CLOCK_SKEW:
        return ExpiryAction(WalRetentionStep.MARK, until=archive.now + DELETION_DELAY)
    marked = _deletable_files(plan, mark.before, archive)
    if not marked:
        return ExpiryAction(WalRetentionStep.MARK, until=archive.now + DELETION_DELAY)
    if archive.now - mark.made < DELETION_DELAY:
        return ExpiryAction(WalRetentionStep.WAIT, until=mark.made + DELETION_DELAY)
    return ExpiryAction(WalRetentionStep.DELETE, marked)


def _deletable_files(plan: WalPlan, before: int, archive: Archive) -> tuple[WalFact, ...]:
    """Return the files that both the plan and the mark allow to be deleted.

    History files are included only once the mark covers all WAL in the plan.
    """
    for file in plan.files:
        if file.name == archive.remembered and file.end is not None:
            before = min(before, file.end - SEGMENT_SIZE)
    if before >= plan.before:
        return plan.files
    return tuple(file for file in plan.files if file.end is not None and file.end <= before)


def _freeze_reason(archive: Archive) -> str | None:
    if archive.lost:
        return f"{archive.lost[0]} No WAL is deleted."
    if archive.shared is not None:
        return archive.shared
    if archive.broken:
        return f"{archive.broken[0]} cannot be read; check it for damage. No WAL is deleted."
    if not any(backup.good for backup in archive.backups):
        return "There is no good physical backup, so all WAL is kept."
    if any(lsn <= 0 for lsn in archive.elsewhere):
        return "A backup in another store has no known start position; no WAL is deleted."
    if archive.running:
        return f"Backup {archive.running[0]} is running; no WAL is deleted meanwhile."
    for backup in archive.backups:
        if not backup.authentic:
            return f"The manifest of {backup.id} cannot be authenticated with its key; no WAL is deleted."
        if backup.segment_size != SEGMENT_SIZE:
            return (
                f"{backup.id} has WAL segments of {backup.segment_size} bytes, unlike the archive; no WAL is deleted."
            )
        if backup.start <= 0 or backup.timeline < 1:
            return f"{backup.id} has no valid start position; no WAL is deleted."
        if backup.finished - archive.now > MAX_CLOCK_SKEW:
            return f"{backup.id} is dated in the future; correct the clocks. No WAL is deleted."
    return None
