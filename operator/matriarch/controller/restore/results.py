"""Convert the result of a Restore's Job into status fields. Each record has only the fields that the Job determines."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime

from matriarch.api.restore import CheckedBackup, Recovered, Restore, RestoreStatus, Verification
from matriarch.controller.restore.physical import recovery_target_of
from matriarch.decide.database.libraries import ExtensionUse, encode_uses
from matriarch.decide.objects import rfc3339
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.jobs import result
from matriarch.jobs.shipping_spec import ShippedResult


def reported_fields(restore: Restore, report: result.Result) -> RestoreStatus:
    if report.shipped is not None:
        return _shipped_fields(restore, report.task, report.shipped)
    if report.task == "verify" and report.backup is not None:
        return _checked_fields(restore, report.backup)
    if report.task == "recover" and report.recover is not None:
        return recovery_fields(restore, report.recover)
    if report.task == "restore" and report.restore is not None:
        return _loaded_fields(report.restore)
    return RestoreStatus()


def _checked_fields(restore: Restore, backup: result.BackupResult) -> RestoreStatus:
    if selected := restore.spec.database:
        backup = replace(backup, databases=tuple(d for d in backup.databases if d.name == selected))
    is_sqlite = is_sqlite_backup(backup.name)
    application = None if is_sqlite else _application_database(backup.databases)
    whole_size = backup.physical.whole_size if backup.physical is not None else None  # with an increment's parents
    checked = CheckedBackup(
        manifest_sha256=backup.manifest_sha256,
        taken_at=_data_time(backup),
        postgres_version=None if is_sqlite else backup.server_version,
        size_bytes=whole_size or backup.size,
        database=application.name if application else None,
        owner=application.owner if application else None,
        folder=backup.folder,
        preloaded_for=_preloaded_for(restore, backup),
    )
    return RestoreStatus(backup_name=backup.name, location=backup.location, checked=checked)


def _loaded_fields(loaded: result.RestoreResult) -> RestoreStatus:
    amcheck = "ok" if loaded.amcheck else "not run"
    verification = Verification(tables=loaded.tables, rows=loaded.rows, differing=[], amcheck=amcheck)
    return RestoreStatus(verification=verification)


def recovery_fields(restore: Restore, report: result.RecoverResult) -> RestoreStatus:
    recovered = Recovered(
        lsn=report.lsn,
        timeline=report.timeline,
        last_commit=report.last_commit,
        archived_until=report.archived_until,
        system_identifier=report.system_identifier,
        size_bytes=report.size,
        wal_bytes=report.wal,
        reused_bytes=report.reused or None,
    )
    kind = recovery_target_of(restore).kind
    if kind in ("time", "lsn", "xid", "name"):
        return RestoreStatus(recovered=recovered, rpo_seconds=0)
    if kind == "latest":
        newest = max(report.idle_until or "", report.last_commit or report.archived_until)
        lost_seconds = _seconds_between(newest, restore.metadata.creation_timestamp)
        return RestoreStatus(recovered=recovered, rpo_seconds=lost_seconds)
    return RestoreStatus(recovered=recovered)


def _shipped_fields(restore: Restore, task: str, shipped: ShippedResult) -> RestoreStatus:
    reached = rfc3339(datetime.fromisoformat(shipped.time))
    if task == "verify":
        checked = CheckedBackup(
            taken_at=reached, size_bytes=shipped.size, folder=shipped.folder or None, shipped_state=shipped.state
        )
        return RestoreStatus(location=shipped.location, checked=checked)
    target = restore.spec.recovery_target
    target_time = target.time if target is not None else None
    return RestoreStatus(
        recovered=Recovered(time=reached, size_bytes=shipped.size),
        verification=Verification(tables=shipped.tables, rows=shipped.rows),
        rpo_seconds=_seconds_between(shipped.time, target_time or restore.metadata.creation_timestamp),
    )


def _seconds_between(reached: str, target: str) -> int:
    gap = datetime.fromisoformat(target) - datetime.fromisoformat(reached)
    return max(0, round(gap.total_seconds()))


def _data_time(backup: result.BackupResult) -> str:
    """Return the time of the backup's data: the start of a logical backup, or the end of a physical one."""
    return rfc3339(backup.started if backup.physical is None else backup.finished)


def _application_database(databases: Iterable[result.DatabaseResult]) -> result.DatabaseResult | None:
    """Guess the application's database: the default `app` if the backup has it, otherwise the largest."""
    databases = tuple(database for database in databases if database.name != "postgres")
    default = next((database for database in databases if database.name == database.owner == "app"), None)
    return default or max(databases, key=lambda database: database.size, default=None)


def _preloaded_for(restore: Restore, backup: result.BackupResult) -> str | None:
    renamed = {"postgres": restore.spec.target.postgres_tables_into or "postgres_restored"}
    uses: list[ExtensionUse] = []
    for database in backup.databases:
        restored_name = renamed.get(database.name, database.name)
        uses += [ExtensionUse(extension, restored_name, database.owner) for extension in database.preloads]
    return encode_uses(uses)
