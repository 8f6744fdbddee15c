"""Choose the physical backup for a recovery target. `decide/restore/base_choice.py` has the rules.

They nearly always choose the newest good backup before the target, so they first get a short list that ends with that
one. Every backup is read only if that list does not settle the choice, or for a restore point, which can be anywhere.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import datetime
from itertools import islice

from matriarch.backup.postgresql.wal_archive.restorable import base_of, end_of
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.base_choice import can_replace, choose, choose_accepting, full_xid
from matriarch.decide.restore.pitr import Archive, Route, Target, is_followed, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.postgres.lsn import parse_lsn
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inspector, check_before_restore, read_inventory
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.manifest_reader import open_trusted
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stored_backup import DefectKind, StoredBackup
from matriarch.repository.stores.base import Store

ArchiveSince = Callable[[WalPosition], Archive]
"""Returns the archive with at least the WAL from a position onward."""

_MAX_SHORTLIST = 32  # Beyond this, inspecting all backups in parallel is the better bet.


def choose_backup(
    store: Store, keys: tuple[Kek, ...], target: Target, archive_since: ArchiveSince, *, accept_suspect: bool = False
) -> tuple[Manifest, str]:
    """Return the good backup to use for `target`, and a note for the user about that choice. Raises Refused.

    With `accept_suspect`, a backup with bad pages may be chosen if no good backup is known to reach the target.
    A backup that failed a check is replaced by an earlier one only if WAL supplies all the writes in between.
    """
    inspected = _shortlist(store, keys, target, archive_since) or read_inventory(store, keys).backups
    backups = {backup.id: backup for backup in inspected if backup.manifest.body.physical is not None}
    if not backups:
        raise Refused("The store has no complete physical backup.", reason=Reason.BACKUP_NOT_FOUND)

    def bases(*tolerated: DefectKind) -> set[BaseBackup]:
        return {_base(b.manifest) for b in backups.values() if b.opens and b.is_good_except(*tolerated)}

    good = bases(DefectKind.FAILED_CHECK)
    suspect = bases(DefectKind.FAILED_CHECK, DefectKind.SUSPECT) - good if accept_suspect else set()
    archive = Archive(histories={}, segments={})
    if good or suspect:
        archive = archive_since(min(WalPosition(base.timeline, base.stop) for base in good | suspect))
    if (choice := choose_accepting(good, suspect, target, archive)) is None:
        _require_key(store, keys, list(backups.values()), target)
        first = min(_base(backup.manifest).finished for backup in backups.values())
        raise Refused(
            f"No good physical backup ended before {target.value or 'now'}; the first one ended at "
            f"{first:%Y-%m-%dT%H:%M:%SZ}.",
            reason=Reason.TARGET_TOO_EARLY if good else Reason.BACKUP_NOT_FOUND,
        )
    chosen = backups[choice.made.id]
    name = chosen.manifest.body.name
    if chosen.failure is not None:
        earlier = choose(bases(), target, archive)
        if earlier is not None and can_replace(earlier.made, choice.made, target, archive):
            other = backups[earlier.made.id].manifest
            return other, f"{name} {chosen.failure}, so the restore starts from {other.body.name}."
        check_before_restore(store, chosen.manifest, is_latest=True)
    return chosen.manifest, choice.explain(name, target)


def _require_key(store: Store, keys: tuple[Kek, ...], backups: list[StoredBackup], target: Target) -> None:
    """Raise Refused, with the key as the cause, if these keys cannot open a backup that might serve the target."""
    ended_before = _ended_before(target, (backup.manifest for backup in backups))
    for backup in backups:
        if backup.is_good and not backup.opens and ended_before(backup.manifest):
            open_trusted(store, backup.manifest, keys, allow_unencrypted=False)


def _base(manifest: Manifest) -> BaseBackup:
    return replace(base_of(manifest.body), next_xid=manifest.next_xid)


def _shortlist(store: Store, keys: tuple[Kek, ...], target: Target, archive_since: ArchiveSince) -> list[StoredBackup]:
    """Return the backups from the target back to the first good one, or nothing if all must be considered."""
    if target.kind == "name":
        return []
    index = ManifestIndex(store)
    inspector = Inspector(store, index, keys)
    ended_before = _ended_before(target, index.walk())
    searched = index.keys_from(ended_before)
    candidates = (m for m in index.walk(searched) if m.body.physical is not None and ended_before(m))
    shortlist = []
    for backup in map(inspector.inspect, islice(candidates, _MAX_SHORTLIST)):
        shortlist.append(backup)
        if not (backup.is_good and backup.opens):
            continue
        base = _base(backup.manifest)
        archive = archive_since(end_of(backup.manifest.body))
        if is_followed(base, archive, target):
            # A wrong clock can mislead the bisection, so it must not be the cause of a refusal.
            is_settled = searched == index.keys or isinstance(route(base, archive, target), Route)
            return shortlist if is_settled else []
    return []


def _ended_before(target: Target, newest_first: Iterable[Manifest]) -> Callable[[Manifest], bool]:
    """Return a test that is false for the backups which ended after the target, or may have."""
    if target.kind == "time":
        return lambda manifest: parse_timestamp(manifest.body.finished) <= datetime.fromisoformat(target.value)
    if target.kind == "lsn":
        return lambda manifest: end_of(manifest.body).lsn <= parse_lsn(target.value)
    if target.kind == "xid":
        newest = islice((_base(m) for m in newest_first if m.body.physical is not None and m.next_xid), 1)
        xid = full_xid(int(target.value), list(newest))
        return lambda m: m.body.physical is None or (m.next_xid is not None and m.next_xid <= xid)
    return lambda _: True
