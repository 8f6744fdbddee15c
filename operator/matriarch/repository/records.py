"""Resolve names to Backup resources, and find the backups that a restore has verified.

These functions use plain dictionaries, so the CLI and the REST API do not need the models.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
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


def find_backup(wanted: str, backups: Iterable[Record]) -> Record:
    """Return the Backup that `wanted` names.

    A resource name matches in any phase. The other forms of `names.find` match only complete Backups. Raises Refused
    (BackupNotFound, or BackupAmbiguous with the candidates).
    """
    by_name = {backup["metadata"]["name"]: backup for backup in backups}
    if wanted in by_name:
        return by_name[wanted]
    files = {
        name: file
        for name, backup in by_name.items()
        if status(backup).get("phase") == Phase.COMPLETE
        and (file := names.parse(status(backup).get("backupName") or "")) is not None
    }
    if not files:
        raise Refused(
            f"There is no Backup {wanted}, and no complete Backup that the name could refer to.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    chosen = names.find(wanted, [names.BackupCandidate(file, name) for name, file in files.items()])
    return next(by_name[name] for name, file in files.items() if file == chosen)


def verified_backup_ids(
    backups: Iterable[Record], restores: Iterable[Record], schedules: Iterable[Record]
) -> frozenset[str]:
    """Return the IDs of backups that a completed Restore or a passed drill has verified."""
    whole = (r for r in restores if r.get("spec", {}).keys().isdisjoint(("tables", "undo", "database")))
    restored = {status(r).get("backupName") for r in whole if status(r).get("phase") == Phase.COMPLETE}
    drills = [drill for schedule in schedules for drill in status(schedule).get("drills") or ()]
    return frozenset(
        {s["id"] for s in map(status, backups) if s.get("id") and s.get("backupName") in restored}
        | {d["backupId"] for d in drills if d.get("result") == "Passed" and d.get("backupId")}
    )
