"""Expire archived WAL: inspect the archive, and carry out one step that decide.backup.wal_retention chooses.

Each run inspects the archive and then marks WAL, waits, or deletes what an earlier run marked. The mark is the only
persistent state. Every step is repeatable, and the next run can continue after a kill at any point.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import chain, islice

from matriarch.backup.postgresql.wal_archive.listing import GAP_NOTICE, ArchivedFile, Listing, read_listing
from matriarch.backup.postgresql.wal_archive.open_segment import delete_slices
from matriarch.decide.backup.wal_retention import (
    Archive,
    ExpiryAction,
    Mark,
    PhysicalFact,
    WalFact,
    WalPlan,
    WalRetentionStep,
    next_step,
    plan_wal,
)
from matriarch.decide.restore.segment_ranges import NO_END
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_start
from matriarch.repository import catalog, integrity, names, ownership, sharing
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import read_inventory
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import ExpectedStore
from matriarch.repository.stored_backup import DefectKind, StoredBackup
from matriarch.repository.stores.base import Store, delete_all

MARK = "expire/wal.json"
MAX_DELETIONS = 20_000  # Maximum number of files deleted in one run.


@dataclass(frozen=True, slots=True)
class ArchiveSnapshot:
    archive: Archive
    plan: WalPlan
    mark: Mark | None
    listing: Listing
    known: Catalog
    backups: tuple[StoredBackup, ...]

    @property
    def turn(self) -> ExpiryAction:
        return next_step(self.plan, self.mark, self.archive)


@dataclass(frozen=True, slots=True)
class _WalFacts:
    listing: Listing

    def __iter__(self) -> Iterator[WalFact]:
        others = (file for file in self.listing.others if file.name.kind != "slice")  # These go with their segment.
        return map(_wal_fact, chain(self.listing.segment_files, others))


def _fact(backup: StoredBackup) -> PhysicalFact:
    """An invalid start LSN in the manifest becomes 0."""
    body = backup.manifest.body
    assert body.physical is not None
    try:
        start = parse_lsn(body.physical.start_lsn)
    except ValueError:
        start = 0
    return PhysicalFact(
        id=body.id,
        timeline=body.physical.timeline,
        start=start,
        finished=names.parse_timestamp(body.finished),
        good=backup.is_good and backup.opens,
        authentic=not backup.has(DefectKind.NOT_AUTHENTIC),
        segment_size=body.physical.wal_segment_size,
    )


def plan_expiry(
    store: Store,
    keys: Iterable[Kek],
    window: timedelta | None,
    *,
    expected: ExpectedStore | None = None,
    elsewhere: Iterable[int] = (),
    uid: str = "",
    name_all: bool = False,
) -> ArchiveSnapshot:
    """Inspect the store and plan the expiry, without changing anything.

    `expected` is what the store should contain. `elsewhere` holds the start LSNs of backups in other stores. `uid` is
    the UID of the cluster, or empty for a manual run. Raises MatriarchError if the store is unavailable or is not a
    cluster's prefix. The plan names only the files that one run deletes, unless `name_all` is set.
    """
    store.check()
    ownership.require_cluster(store)
    listing = read_listing(store)
    # List markers before manifests, so that a backup that completes in between appears in both and never in neither.
    now = store.now()
    running = tuple(
        e.key.removeprefix("running/").removesuffix(".json")
        for e in store.list("running")
        if now - e.modified <= catalog.STALE_AFTER
    )
    inventory = read_inventory(store, keys)
    store_catalog = inventory.catalog
    backups = inventory.backups
    # A marker can outlive its backup if the writer may not delete.
    completed_ids = {manifest.body.id for manifest in store_catalog.manifests}
    lost = integrity.find_losses(store, store_catalog, expected, listing.has_segment) if expected is not None else ()
    archive = Archive(
        now=now,
        backups=tuple(_fact(backup) for backup in backups if backup.manifest.body.physical is not None),
        files=_WalFacts(listing),
        running=tuple(r for r in running if r not in completed_ids),
        broken=tuple(b.key for b in store_catalog.broken),
        elsewhere=tuple(elsewhere),
        lost=lost,
        shared=sharing.shared(store, uid, now),
        remembered=expected.wal if expected is not None else None,
    )
    plan = plan_wal(archive, window, None if name_all else MAX_DELETIONS)
    return ArchiveSnapshot(archive, plan, _read_mark(store), listing, store_catalog, backups)


def delete_orphaned_wal(store: Store, *, dry_run: bool) -> int:
    """Delete the WAL of a finished generation once no base backup is left to replay it onto. Return the file count."""
    if any(manifest.body.physical is not None for manifest in ManifestIndex(store).walk()):
        return 0
    snapshot = plan_expiry(store, (), None)
    archive = snapshot.archive
    if archive.backups or archive.running or archive.broken:
        return 0
    keys = [file.key for file in islice(archive.files, MAX_DELETIONS)]
    if not dry_run:
        notices = [GAP_NOTICE] if store.size(GAP_NOTICE) is not None else []
        delete_slices(store, snapshot.listing, NO_END)
        delete_all(store, [*notices, *snapshot.listing.fault_records, *keys])
    return len(keys)


def _wal_fact(stored: ArchivedFile) -> WalFact:
    name = stored.name
    end = None if name.kind == "history" else segment_start(name.text) + SEGMENT_SIZE
    return WalFact(name.timeline, end, name.text, stored.modified, stored.key, stored.size)


def _read_mark(store: Store) -> Mark | None:
    """Return the expiry mark, or None. An unreadable mark gets LSN 0, so it is rewritten and the wait restarts."""
    entry = next((e for e in store.list("expire") if e.key == MARK), None)
    raw = store.get(MARK)
    if entry is None or raw is None:
        return None
    try:
        return Mark(parse_lsn(str(json.loads(raw)["before"])), entry.modified)
    except (ValueError, KeyError, TypeError, RecursionError):
        return Mark(0, entry.modified)


def apply_expiry(store: Store, snapshot: ArchiveSnapshot) -> ExpiryAction:
    """Take the step that `snapshot` calls for. The result's `gone` lists the deleted files, at most MAX_DELETIONS."""
    action = replace(snapshot.turn, files=snapshot.turn.files[:MAX_DELETIONS])
    if snapshot.plan.frozen is None:
        delete_slices(store, snapshot.listing, max((file.end or 0 for file in action.files), default=0))
    if action.step is WalRetentionStep.UNMARK:
        store.delete(MARK)
    elif action.step is WalRetentionStep.MARK:
        store.put(MARK, canonical({"format": 1, "before": format_lsn(snapshot.plan.before)}))
    elif action.step is WalRetentionStep.DELETE:
        delete_all(store, (file.key for file in action.files if file.end is not None))
        delete_all(store, (file.key for file in action.files if file.end is None))  # A history outlives its WAL.
        deleted = {file.name for file in action.files}
        delete_all(store, (key for key, name in snapshot.listing.fault_records.items() if name.text in deleted))
    return action
