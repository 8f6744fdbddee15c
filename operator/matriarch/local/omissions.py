"""Report the schemas that have dropped out of a database's backups. `decide/backup/omissions.py` has the rule."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.local.ownership.backups import Subject, own_backups
from matriarch.repository import generations
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import OpenStore
from matriarch.repository.inventory import read_inventory
from matriarch.repository.manifest import Manifest
from matriarch.repository.omissions import omitted_schemas, open_omissions
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stored_backup import StoredBackup
from matriarch.settings.acknowledged import how_to_acknowledge, is_acknowledged_now, readable_project

REASON = "SchemasOmitted"


def describe_omissions(newest_first: Sequence[StoredBackup]) -> str | None:
    """Takes one database's backups in one folder."""
    if not (omissions := open_omissions(newest_first, is_acknowledged_now)):
        return None
    schemas = ", ".join(f"{omission.schema} of {omission.database}" for omission in omissions)
    complete_ids = {omission.last_complete for omission in omissions}
    complete = " and ".join(backup.manifest.body.name for backup in newest_first if backup.id in complete_ids)
    advice = how_to_acknowledge(readable_project(), ",".join(omission.token for omission in omissions))
    return (
        f"The backups now omit these schemas, which the role cannot read: {schemas}. Retention keeps {complete}, from "
        f"before that. If they need no backup, {advice}."
    )


def check_new_omissions(
    manifest: Manifest, subject: Subject, spec: StoreSpec, open_folder: OpenStore, keys: tuple[Kek, ...]
) -> str | None:
    """Like `describe_omissions`, for a backup that was just stored. Only a partial one costs a read of the store."""
    if not omitted_schemas(manifest):
        return None
    folder = generations.locate(spec, open_folder, manifest.body.name)
    store = open_folder(spec.below(folder) if folder else spec)
    own = own_backups(subject, keys)
    backups = read_inventory(store, keys).backups
    return describe_omissions([backup for backup in backups if own.includes(store, backup.manifest)])
