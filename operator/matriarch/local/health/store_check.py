"""Find a store's newest good backup, and what cannot be restored, for `doctor`. This needs no database and no key."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.backup.postgresql.wal_archive.overview import read_recent
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup import emptied
from matriarch.local.ownership.backups import Subject, own_backups
from matriarch.local.shrinking import check_new_backup
from matriarch.repository import ownership
from matriarch.repository.catalog import BackupFilter, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import OpenStore
from matriarch.repository.history import merge
from matriarch.repository.manifest_body import Body
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store, clock_warnings

_MAX_FOLDERS = 5  # that a message names


@dataclass(frozen=True, slots=True)
class StoreCheck:
    newest_good: Body | None
    faults: tuple[tuple[str, str], ...]
    """The reason and the message of each."""
    warnings: tuple[str, ...]


def check_store(
    root: StoreSpec, folder: StoreSpec, open_folder: OpenStore, subject: Subject | None, keys: tuple[Kek, ...]
) -> StoreCheck:
    """Check one generation. Without `subject`, all its backups count. This blocks, and raises MatriarchError."""
    store = open_folder(folder)
    catalog, restorable = read_recent(store, keys, _own_filter(subject, store, keys))
    if not catalog.manifests and not catalog.broken and (folders := ownership.folders(store)):
        more = f" and {len(folders) - _MAX_FOLDERS} more" if len(folders) > _MAX_FOLDERS else ""
        raise Refused(
            f"The backups are in folders. Append one of these to --store: {', '.join(folders[:_MAX_FOLDERS])}{more}.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    backups = restorable.backups
    good = next((backup for backup in backups if backup.is_good), None)
    body = good.manifest.body if good is not None else None

    faults: list[tuple[str, str]] = []
    if backups and not backups[0].is_good:
        alternative = f" The newest good backup is {body.name}." if body is not None else ""
        faults.append(("LastBackupUnrestorable", backups[0].problem + alternative))
    newest = backups[0].manifest if backups else None
    if subject is not None and newest and (problem := check_new_backup(newest, subject, root, open_folder, keys)):
        faults.append((emptied.REASON, problem))
    if keys and good is not None and good.manifest.body.encryption and not good.opens:
        faults.append((Reason.WRONG_KEY, f"The configured key does not open {good.manifest.body.name}."))
    if catalog.broken and all(manifest.body.sequence < catalog.newest_sequence for manifest in catalog.manifests):
        faults.append(("LastBackupUnrestorable", "The manifest of the newest backup cannot be read."))

    warnings = [*clock_warnings(store), *(str(broken.error) for broken in catalog.broken)]
    if restorable.open_gap is not None:
        faults.append(("WalGap", restorable.archive_problem))
    elif restorable.archive_problem:
        warnings.append(restorable.archive_problem)
    warnings += [backup.problem for backup in backups[1:] if not backup.is_good]
    if body is not None:
        warnings += [f"{body.name}: {warning}" for warning in body.warnings]
    return StoreCheck(body, tuple(faults), tuple(warnings))


def _own_filter(subject: Subject | None, store: Store, keys: tuple[Kek, ...]) -> BackupFilter:
    if subject is None:
        return every_backup
    own = own_backups(subject, keys)
    own.learn(merge([(store, ManifestIndex(store).walk())]))
    return own.includes
