"""Gather what a store's physical backups and WAL archive can restore, for decide.restore.recovery_window.

Only the history files of the archive and the last segment of each range are read. A segment counts as present if it is
listed, unless it is recorded as damaged, or the caller has read it and found it so.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache, partial

from matriarch.backup.postgresql.verify import system_of
from matriarch.backup.postgresql.wal_archive.idle_record import find_idle_record
from matriarch.backup.postgresql.wal_archive.listing import (
    Listing,
    histories,
    name_in_key,
    read_listing,
    read_segment,
)
from matriarch.backup.postgresql.wal_archive.names import SliceName
from matriarch.backup.postgresql.wal_archive.stored_segment import last_replayable_commit
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import Archive, CoveringPosition, Route, Target, route
from matriarch.decide.restore.recovery_window import (
    BaseBackup,
    RecoveryRange,
    RecoveryWindow,
    merge_periods,
    recovery,
    round_inwards,
)
from matriarch.decide.restore.wal_gaps import WalGap, condition, find_gaps
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn
from matriarch.postgres.timeline import WalPosition, history_file
from matriarch.repository import catalog, names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import read_inventory
from matriarch.repository.manifest_body import Body
from matriarch.repository.manifest_index import NEIGHBORS, ManifestIndex
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import Store

_MAX_SEARCHED = 64  # segments before a gap, for a commit; a bulk load fills many without one


@dataclass(frozen=True, slots=True)
class Restorable:
    """What a store can restore: its backups with their defects, and the ranges of time that WAL adds."""

    recovery: RecoveryWindow
    good: frozenset[str]
    """The IDs of the physical backups that have no defect and that the keys open."""
    segments: int
    strange: tuple[str, ...]
    backups: tuple[StoredBackup, ...] = ()
    gaps: tuple[WalGap, ...] | str = ()
    """The lasting gaps after the backups without a defect, or why they are unknown."""
    locked_timeline: int = 0
    """The newest timeline whose history file needs another key, or 0."""

    @property
    def windows(self) -> list[tuple[datetime, datetime]]:
        """The periods to which a good backup can be recovered, oldest first."""
        return merge_periods((r.first_time, r.last_time) for r in self.recovery.reaches if r.backup in self.good)

    @property
    def stated_windows(self) -> list[tuple[datetime, datetime]]:
        """The periods to show to a user. Both ends of each are valid recovery targets."""
        if not self.segments:  # Without an archive, each is just the end of a backup.
            return [(first.replace(microsecond=0), last.replace(microsecond=0)) for first, last in self.windows]
        before_gaps = {span.last_time for span in self.recovery.reaches if span.gap}
        return [
            round_inwards(first, last, keeps_end=last in before_gaps) for first, last in self.windows if first < last
        ]

    @property
    def open_gap(self) -> WalGap | None:
        """The gap that no backup follows, so that the newest writes cannot be restored."""
        return None if isinstance(self.gaps, str) else next((gap for gap in self.gaps if gap.until is None), None)

    @property
    def archive_problem(self) -> str:
        """A sentence on why the newest archived WAL cannot be restored, or ""."""
        if self.open_gap is not None:
            return condition([self.open_gap]).message
        newest = max(self.recovery.reaches, key=lambda reach: (reach.timeline, reach.last), default=None)
        if newest is not None and newest.gap:
            return f"In the archive, {newest.gap} If the cluster is running, that WAL may still arrive."
        has_base = any(backup.is_good and backup.manifest.body.physical for backup in self.backups)
        return "" if has_base or not self.segments else str(self.gaps)


def base_of(body: Body) -> BaseBackup:
    """Convert the manifest body of a physical backup to the form that the decision functions use."""
    assert body.physical is not None
    return BaseBackup(
        id=body.id,
        timeline=body.physical.timeline,
        stop=parse_lsn(body.physical.stop_lsn),
        finished=names.parse_timestamp(body.finished),
    )


def end_of(body: Body) -> WalPosition:
    """Return the position up to which a backup of either kind has the server's writes."""
    if body.physical is None:
        return WalPosition(body.origin.timeline, parse_lsn(body.snapshot_lsn))
    return WalPosition(body.physical.timeline, parse_lsn(body.physical.stop_lsn))


class ArchiveReader:
    """Lists an archive only as far back as its caller asks, and remembers the result."""

    def __init__(self, store: Store, keys: tuple[Kek, ...], system: int | None = None) -> None:
        self._read = partial(read_archive, store, keys, system)
        self._archive: Archive | None = None
        self._start = WalPosition(0, 0)

    def since(self, position: WalPosition) -> Archive:
        if self._archive is None or position < self._start:
            self._archive = self._read(position)
            self._start = position
        return self._archive


def read_archive(
    store: Store, keys: tuple[Kek, ...], system: int | None = None, since: WalPosition | None = None
) -> Archive:
    """Read the archive's listing and histories. For `since`, see `read_listing`.

    `system` is the expected system identifier. If it is None, the prefix's owner marker or its backups supply it.
    """
    idle = find_idle_record(store, keys, system)  # First, so that the listing has all WAL before it.
    listing = read_listing(store, since)
    unread: dict[int, Refused | Corrupt] | None = None
    with contextlib.suppress(Corrupt):
        lines, unread = histories(store, listing, keys, system)
    if system is None and (unread is None or unread):
        # One corrupt digit in the owner marker makes every history look foreign, so consult the backups too.
        lines, unread = histories(store, listing, keys, _system_of_backups(store))
    cause = {t: Verdict(Readiness.STALLED, e.reason, _unread(t, e)) for t, e in (unread or {}).items()}
    listing.segments.unreplayable.clear()  # The replay stops there by itself, and names the last target before it.
    return Archive(histories=lines, segments=listing.segments, unread=cause, idle=idle)


def _system_of_backups(store: Store) -> int:
    index = ManifestIndex(store)
    return system_of(store, catalog.Catalog.of(index, index.keys[:NEIGHBORS]))[0] or 0


def _unread(timeline: int, error: Refused | Corrupt) -> str:
    return (
        f"{history_file(timeline)} is needed to follow the WAL, but cannot be read: {error} Without a "
        "recovery target, you can still restore to the end of the backup."
    )


def require_route(
    archive: Archive, body: Body, target: Target, written: CoveringPosition | None = None, *, torn: bool = False
) -> Route:
    """Return the WAL route from a physical backup to `target`. Raises Refused if the archive does not reach it."""
    result = route(base_of(body), archive, target, written, torn=torn)
    if isinstance(result, Verdict):
        raise Refused(result.message, reason=result.reason)
    return result


def restorable(
    store: Store,
    keys: Iterable[Kek],
    *,
    damaged: Collection[str] = frozenset(),
    spoilt: Collection[str] = frozenset(),
    system: int | None = None,
    listing: Listing | None = None,
    backups: tuple[StoredBackup, ...] | None = None,
) -> Restorable:
    """Return what the store can restore, without changing anything.

    `damaged` holds the keys of archived files, and `spoilt` the IDs of backups, that failed verification. For `system`,
    see `histories`. Raises Unavailable, or Refused or Corrupt for a fault of the store itself. A faulty file counts as
    a gap. A caller that has already read `listing` or `backups` may pass them.
    """
    keys = tuple(keys)
    listing = listing or read_listing(store)
    if backups is None:
        backups = read_inventory(store, keys).backups
    physical = [backup for backup in backups if backup.manifest.body.physical is not None]
    intact = {b.id for b in physical if b.is_good and b.id not in spoilt}
    good = frozenset(b.id for b in physical if b.id in intact and b.opens)
    bases = [base_of(backup.manifest.body) for backup in physical]
    bad_files = list(filter(None, map(name_in_key, damaged)))
    segments = listing.segments.without_slices({name.part for name in bad_files if isinstance(name, SliceName)})
    useless = {(name.timeline, name.start // SEGMENT_SIZE) for name in bad_files if name.kind == "segment"}
    try:
        lines, unread = histories(store, listing, keys, system, skip=damaged)
    except Corrupt:  # the owner marker is damaged, but the backups name the system too
        lines, unread = histories(store, listing, keys, _system_of_backups(store), skip=damaged)
    reason = {name.timeline: "it is damaged" for name in bad_files if name.kind == "history"}
    reason |= {timeline: str(error) for timeline, error in unread.items()}
    recoverable = recovery(bases, segments, lines, reason, useless)
    if physical:
        system = system or int(physical[0].manifest.body.origin.system_identifier)
        recoverable = replace(recoverable, reaches=_end_at_commits(recoverable.reaches, store, listing, keys, system))
    usable = [base for base in bases if base.id in (good if keys else intact)]  # finding a gap needs no key
    locked = {timeline for timeline, error in unread.items() if error.reason == Reason.WRONG_KEY}
    for timeline in locked.intersection(base.timeline for base in usable):
        del reason[timeline]  # The backup has its own copy of that history.
    gaps = find_gaps(usable, segments.without(useless), lines, store.now(), reason)
    return Restorable(recoverable, good, len(segments), tuple(listing.strange), backups, gaps, max(locked, default=0))


def _end_at_commits(
    ranges: Iterable[RecoveryRange], store: Store, listing: Listing, keys: tuple[Kek, ...], system: int
) -> tuple[RecoveryRange, ...]:
    """End each range at its last commit, or at the later time that its slices or the idle record state.

    The upload is later than that commit by as long as the store was unavailable.
    """
    idle = find_idle_record(store, keys, system)
    commits = LastCommits(store, listing, keys, system)

    def end_time(reach: RecoveryRange) -> datetime:
        if (record := reach.idle_record(idle)) is not None:
            return record.until
        try:
            commit = commits.of(reach)
        except MatriarchError:  # `verify` reports a segment that cannot be read.
            return reach.last_time
        is_fully_searched = reach.gap and reach.last - reach.first <= _MAX_SEARCHED * SEGMENT_SIZE
        if commit is None and is_fully_searched:
            return reach.first_time
        return commit or reach.last_time

    return tuple(replace(r, last_time=max(r.first_time, end_time(r))) for r in ranges)


class LastCommits:
    """Finds the last commit of ranges, and reads each segment once."""

    def __init__(self, store: Store, listing: Listing, keys: tuple[Kek, ...], system: int) -> None:
        self._listing = listing
        self._in_segment = cache(partial(last_replayable_commit, partial(read_segment, store, listing, keys, system)))

    def of(self, reach: RecoveryRange) -> datetime | None:
        """Return None if the last segments have none. Raises MatriarchError if one cannot be read."""
        if reach.last_segment is None:
            return None
        stored = self._listing.segments
        timeline, last = reach.last_segment
        # Without a gap, the next commit or idle record soon ends the range.
        first = max(reach.first // SEGMENT_SIZE, last - _MAX_SEARCHED + 1) if reach.gap else last
        for number in range(last, first - 1, -1):
            timelines = [t for t in stored.timelines if t <= timeline and (t, number) in stored]
            if (commit := self._in_segment(self._listing.segment(max(timelines), number).name)) is not None:
                return commit
        return None
