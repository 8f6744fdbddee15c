"""Decide which files of a WAL archive may be deleted.

A file is deleted only if it ends at or before the start of the earliest physical backup. LSNs are deliberately compared
across timelines. Whichever timeline a recovery follows, it reads nothing before the start of its base backup, so the
rule is safe without trusting, or even reading, any history file. The cost is that the end of an abandoned timeline
stays until every backup starts after it.

Deletion has two phases. The expendable range is first recorded in a `Mark`, and is deleted if it is still expendable a
while later. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.postgres.lsn import SEGMENT_SIZE

WAIT = timedelta(hours=1)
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Archive:
    """A snapshot of the archive and its backups. `broken` lists the keys of unreadable manifests."""

    now: datetime
    backups: tuple[PhysicalFact, ...]
    files: tuple[WalFact, ...]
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
    """The expendable files. `gone` is ordered so that deleting only a prefix leaves the archive equally usable."""

    gone: tuple[str, ...]
    before: int
    """Every file that ends after this LSN is kept."""
    frozen: str | None = None
    """A sentence that explains why nothing may be deleted now."""
    because: str = ""
    """What needs the oldest WAL that is kept, worded to end a sentence."""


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
    """The action for this run. `gone` is set for DELETE, and the next run reconsiders the rest of the plan."""

    step: WalRetentionStep
    gone: tuple[str, ...] = ()
    until: datetime | None = None
    """For WAIT and MARK, when the deletion can proceed."""


def plan_wal(archive: Archive, window: timedelta | None) -> WalPlan:
    """Return the files that may be deleted.

    Files that were stored within `window` are kept even if no backup needs them. A window of None or zero keeps no
    extra files.
    """
    if (why := _frozen(archive)) is not None:
        return WalPlan((), 0, why)
    before, because = _needed(archive)
    if window:
        # One recent file keeps all files after it, so that the rest of a timeline stays contiguous.
        young = [f.end - SEGMENT_SIZE for f in archive.files if f.end is not None and archive.now - f.stored <= window]
        if min([before, *young]) < before:
            before = min(young)
            because = f"the window of {window.days} days"
    # The newest segment is always kept, so that a later run can see that the archive was not emptied or rolled back.
    newest = max(((f.timeline, f.end) for f in archive.files if f.end is not None), default=None)
    old = [f for f in archive.files if f.end is not None and f.end <= before and (f.timeline, f.end) != newest]
    # PostgreSQL finds the newest timeline by counting up from the backup's, so the history files above that must have
    # no gaps. Those below it are never read, and each is deleted after the last WAL of its timeline.
    lowest = min(b.timeline for b in archive.backups)
    going = {f.name for f in old}
    alive = {f.timeline for f in archive.files if f.end is not None and f.name not in going}
    histories = [
        f
        for f in archive.files
        if f.end is None
        and f.timeline < lowest
        and f.timeline not in alive
        and (not window or archive.now - f.stored > window)
    ]
    old.sort(key=lambda f: (f.end or 0, f.timeline, f.name))
    return WalPlan((*(f.name for f in old), *(f.name for f in sorted(histories))), before, because=because)


def _needed(archive: Archive) -> tuple[int, str]:
    """Return the start of the segment in which the earliest backup begins, and a description of that backup."""
    first = min(archive.backups, key=lambda b: (b.start, b.id))
    if archive.elsewhere and min(archive.elsewhere) < first.start:
        return min(archive.elsewhere) // SEGMENT_SIZE * SEGMENT_SIZE, "a backup in another store"
    return first.start // SEGMENT_SIZE * SEGMENT_SIZE, f"backup {first.id}"


def next_step(plan: WalPlan, mark: Mark | None, archive: Archive) -> ExpiryAction:
    """Return the one step for this run. Any doubt withdraws the mark, so that the waiting period starts again."""
    if plan.frozen is not None or not plan.gone:
        return ExpiryAction(WalRetentionStep.NOTHING if mark is None else WalRetentionStep.UNMARK)
    if mark is None or mark.made - archive.now > MAX_CLOCK_SKEW:
        return ExpiryAction(WalRetentionStep.MARK, until=archive.now + WAIT)
    marked = _up_to(plan, mark.before, archive)
    if not marked:
        return ExpiryAction(WalRetentionStep.MARK, until=archive.now + WAIT)
    if archive.now - mark.made < WAIT:
        return ExpiryAction(WalRetentionStep.WAIT, until=mark.made + WAIT)
    return ExpiryAction(WalRetentionStep.DELETE, marked)


def _up_to(plan: WalPlan, before: int, archive: Archive) -> tuple[str, ...]:
    """Return the files that both the plan and the mark allow to be deleted.

    History files are included only once the mark covers all WAL in the plan.
    """
    ends = {f.name: f.end for f in archive.files}
    if archive.remembered in plan.gone and (end := ends[archive.remembered]) is not None:
        before = min(before, end - SEGMENT_SIZE)
    if before >= plan.before:
        return plan.gone
    return tuple(n for n in plan.gone if (end := ends[n]) is not None and end <= before)


def _frozen(archive: Archive) -> str | None:
    if archive.lost:
        return f"{archive.lost[0]} No WAL is deleted."
    if archive.shared is not None:
        return archive.shared
    if archive.broken:
        return f"{archive.broken[0]} cannot be read; check it for damage. No WAL is deleted."
    if not any(b.good for b in archive.backups):
        return "There is no good physical backup, so all WAL is kept."
    if any(lsn <= 0 for lsn in archive.elsewhere):
        return "A backup in another store has no known start position; no WAL is deleted."
    if archive.running:
        return f"Backup {archive.running[0]} is running; no WAL is deleted meanwhile."
    for b in archive.backups:
        if not b.authentic:
            return f"The manifest of {b.id} cannot be authenticated with its key; no WAL is deleted."
        if b.segment_size != SEGMENT_SIZE:
            return f"{b.id} has WAL segments of {b.segment_size} bytes, unlike the archive; no WAL is deleted."
        if b.start <= 0 or b.timeline < 1:
            return f"{b.id} has no valid start position; no WAL is deleted."
        if b.finished - archive.now > MAX_CLOCK_SKEW:
            return f"{b.id} is dated in the future; correct the clocks. No WAL is deleted."
    if (
        late := max(archive.files, key=lambda f: f.stored, default=None)
    ) and late.stored - archive.now > MAX_CLOCK_SKEW:
        return f"{late.name} is dated in the future; correct the clocks. No WAL is deleted."
    return None
