"""Find the operation that a Backup has to wait for."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.controller.backup.context import BackupContext, creation_time
from matriarch.controller.bootstrap.state import awaited_restore
from matriarch.decide.operations.holder import BACKUP, MIGRATION, RESTORE, Operation, find_holder
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.kube.client import Object
from matriarch.resources.backup import MIGRATION as MIGRATION_ANNOTATION


def holder_of(backup: Object, context: BackupContext, operations: Sequence[Operation]) -> Operation | None:
    if context.cluster is not None and (initial := awaited_restore(context.cluster)):
        return Operation(RESTORE, initial[0])  # even if it has failed, because the cluster is then empty
    name = backup["metadata"]["name"]
    restore = context.restoring
    parent = None
    if restore is not None and name in (restore["status"].get("safetyBackup"), safety_backups(restore).base):
        parent = RESTORE, restore["metadata"]["name"]
    elif migration := (backup["metadata"].get("annotations") or {}).get(MIGRATION_ANNOTATION):
        parent = MIGRATION, migration
    return find_holder(Operation(BACKUP, name, creation_time(backup), parent=parent), operations)
