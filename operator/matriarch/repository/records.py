"""Resolve names to Backup resources, and find the backups that a restore has verified.

These functions use plain dictionaries, so the CLI and the REST API do not need the models.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.emptied_cluster import emptying_of
from matriarch.decide.backup.recoverable import archive_store
from matriarch.decide.jobs import Phase
from matriarch.decide.restore.backup_resource_choice import PhysicalBackup
from matriarch.postgres.lsn import parse_lsn
from matriarch.repository import names

Record = Mapping[str, Any]


def status(record: Record) -> Mapping[str, Any]:
    """Return the status, which is empty until the operator writes it."""
    status: Mapping[str, Any] = record.get("status") or {}
    return status


def physical_backup(backup: Record, cluster_status: Record) -> PhysicalBackup:
    """Describe a finished Backup as a starting point for point-in-time recovery."""
    state = status(backup)
    store = (state.get("store") or {}).get("name") or backup["spec"].get("store")
    return PhysicalBackup(
        name=backup["metadata"]["name"],
        finished=datetime.fromisoformat(state["finishedAt"]),
        lsn=parse_lsn(state.get("lsn") or "0/0"),
        beside_archive=store == archive_store(cluster_status),
        current_data=state.get("systemIdentifier") == cluster_status.get("systemIdentifier"),
    )


def find_backup(selector: str, backups: Iterable[Record], *, has_recovery_target: bool = False) -> Record:
    """Return the Backup that `selector` names.

    A resource name matches in any phase. The other forms of `names.find` match only complete Backups. Raises Refused
    (BackupNotFound, or BackupAmbiguous with the candidates). `latest` is ambiguous after the database was emptied,
    unless a recovery target decides which data is restored.
    """
    by_name = {backup["metadata"]["name"]: backup for backup in backups}
    if selector in by_name:
        return by_name[selector]
    files: dict[str, names.BackupName] = {}
    for name, backup in by_name.items():
        if _is_complete(backup) and (file := names.parse(status(backup).get("backupName") or "")):
            files[name] = file
    if not files:
        raise Refused(
            f"There is no Backup {selector}, and no complete Backup that the name could refer to.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    chosen = names.find(selector, [names.BackupCandidate(file, name) for name, file in files.items()])
    backup = next(by_name[name] for name, file in files.items() if file == chosen)
    if selector == "latest" and not has_recovery_target and (emptying := emptying_of(backup, by_name.values())):
        raise Refused(f"{emptying.message} Name the Backup to restore.", reason=Reason.BACKUP_AMBIGUOUS)
    return backup


def verified_backup_ids(
    backups: Iterable[Record], restores: Iterable[Record], schedules: Iterable[Record]
) -> frozenset[str]:
    """Return the IDs of backups that a completed Restore or a passed drill has verified."""
    restored_names = {status(restore).get("backupName") for restore in restores if _restored_everything(restore)}
    verified: set[str] = set()
    for backup_status in map(status, backups):
        if backup_status.get("id") and backup_status.get("backupName") in restored_names:
            verified.add(backup_status["id"])
    for schedule in schedules:
        for drill in status(schedule).get("drills") or ():
            if drill.get("result") == "Passed" and drill.get("backupId"):
                verified.add(drill["backupId"])
    return frozenset(verified)


def _restored_everything(restore: Record) -> bool:
    is_partial = any(key in restore.get("spec", {}) for key in ("tables", "undo", "database"))
    return not is_partial and _is_complete(restore)


def _is_complete(record: Record) -> bool:
    return bool(status(record).get("phase") == Phase.COMPLETE)
