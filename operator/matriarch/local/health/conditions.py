"""Describe a database outside Kubernetes with the conditions that a DatabaseCluster would have. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.common.errors import MatriarchError
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.decide.backup import emptied
from matriarch.decide.backup.recovery_point import UNREADABLE
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.cluster import NEXT_RUN_GRACE
from matriarch.decide.maintenance.report import RunReport
from matriarch.decide.objects import rfc3339
from matriarch.decide.public_errors import public_message
from matriarch.local.configuration import NO_KEY, BackupPolicy
from matriarch.local.health.facts import DatabaseState, DataCheck, StoreFacts
from matriarch.local.health.store_reader import StoreContents
from matriarch.local.outcomes import LastDrill
from matriarch.local.shrinking import describe_problem
from matriarch.repository.manifest_body import MAX_CLOCK_ERROR
from matriarch.repository.names import parse_timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stored_backup import StoredBackup

_MAX_ARCHIVE_AGE = timedelta(minutes=5)
_CLOSED_BY_IMPORT = (
    "An import has closed this database, so it rejects writes. Use the URL of the import's other side. To use this "
    "one on its own, run: SET default_transaction_read_only = off; and then CALL matriarch_import.reopen();"
)
ROLLED_BACK = Condition(
    ConditionType.BACKUP_HEALTHY,
    "False",
    "RolledBack",
    "The database was restored to an earlier state, and the newest backup is of a state that it has left.",
)


def is_overdue(contents: StoreContents, policy: BackupPolicy, now: datetime) -> bool:
    """Return whether the store has no good backup from after the schedule was last due."""
    due = policy.last_run(now)
    newest = _last_apart_from_bases(contents)
    return contents.readable and due is not None and (newest is None or newest < due)


def _last_apart_from_bases(contents: StoreContents) -> datetime | None:
    bodies = (manifest.body for manifest in contents.good)
    return next((parse_timestamp(body.finished) for body in bodies if body.schedule != BASE_SCHEDULE), None)


def backup_condition(store: StoreFacts, policy: BackupPolicy, now: datetime) -> Condition:
    if (fault := _backup_fault(store, policy, now)) is not None:
        reason, message = fault
        return Condition(ConditionType.BACKUP_HEALTHY, "False", reason, message)
    finished = rfc3339(parse_timestamp(store.contents.good[0].body.finished))
    return Condition(ConditionType.BACKUP_HEALTHY, "True", "BackedUp", f"The newest backup is from {finished}.")


def _backup_fault(store: StoreFacts, policy: BackupPolicy, now: datetime) -> tuple[str, str] | None:
    """Return the reason and the message of the first fault that applies."""
    contents = store.contents
    newest = parse_timestamp(contents.good[0].body.finished) if contents.good else None
    if store.obstacle is not None and store.is_stale:  # Its backups succeed, but protect nothing.
        return Reason.STALE_DATABASE, str(store.obstacle)
    if contents.problem == contents.wal_gap:
        return "WalGap", contents.wal_gap
    if contents.problem is not None:
        return "StoreDamaged" if contents.readable else "StoreUnavailable", contents.problem
    if contents.read_refusal:
        return UNREADABLE, contents.read_refusal
    if policy.lacks_key:
        return Reason.KEY_MISSING, NO_KEY

    if (attempt := store.failed_attempt) and (newest is None or attempt.started > newest):
        return "LastBackupFailed", f"The backup at {rfc3339(attempt.started)} failed. {attempt.message}"
    if store.obstacle is not None:
        return getattr(store.obstacle, "reason", "Unavailable"), f"The next backup would fail. {store.obstacle}"
    if newest is not None and newest > now + MAX_CLOCK_ERROR:
        return Reason.CLOCK_SKEWED, f"The newest backup is dated {rfc3339(newest)}, so its true age is unknown."
    failure = store.recorded_failure
    if failure and newest and newest < datetime.fromisoformat(failure.finished) <= now + MAX_CLOCK_ERROR:
        return "LastBackupFailed", f"The backup at {rfc3339(failure.finished)} failed. {failure.message}"

    if contents.backups and _is_locked(contents.backups[0], contents):
        return Reason.WRONG_KEY, f"The configured key does not open {contents.backups[0].manifest.body.name}."
    if newest is None and (contents.others or contents.foreign):
        return "NoBackup", "The store has only backups of another database. Take one of this database."
    if newest is None:
        return "NoBackup", "The store has no backup that `serve` can restore. Take one."
    if message := describe_problem(contents.emptying, now):
        return emptied.REASON, message
    if store.omission:
        return "SchemasOmitted", store.omission

    is_running = bool(store.attempts) and store.attempts[0].state == "Running"
    if is_overdue(contents, policy, now - NEXT_RUN_GRACE) and not is_running:
        if (last := _last_apart_from_bases(contents)) is None:
            return "Overdue", "The store has a base backup, but no logical one from the schedule."
        return "Overdue", f"The newest backup, from {rfc3339(last)}, is older than the schedule allows."
    return None


def _is_locked(backup: StoredBackup, contents: StoreContents) -> bool:
    return contents.has_key and backup.manifest.body.encryption is not None and not backup.opens


def key_conditions(stores: Sequence[StoreContents], policy: BackupPolicy, now: datetime) -> Iterator[Condition]:
    """Report the earlier backups that today's key does not open, for as long as retention is meant to keep them."""
    kept_since = now - timedelta(days=policy.retention_days)
    locked = [
        backup
        for contents in stores
        for backup in contents.backups
        if _is_locked(backup, contents) and parse_timestamp(backup.manifest.body.finished) > kept_since
    ]
    if locked and any(contents.good for contents in stores):  # Otherwise, BackupHealthy reports it.
        message = f"The key was replaced, and does not open {counted(len(locked), 'earlier backup')}."
        yield Condition(ConditionType.BACKUP_KEYS_PRESENT, "False", "EarlierKeyMissing", message)


def lost_change_conditions(stores: Sequence[StoreContents]) -> Iterator[Condition]:
    """A new chain protects the later writes, but does not bring back the states of the broken one."""
    if losses := [loss for contents in stores for loss in contents.lost_changes]:
        others = f" The same applies to {counted(len(losses) - 1, 'other chain')}." if losses[1:] else ""
        yield Condition(ConditionType.STORE_INTACT, "False", "ChangesLost", f"{losses[0]}{others}")


def earlier_damage_conditions(stores: Sequence[StoreFacts], policy: BackupPolicy, now: datetime) -> Iterator[Condition]:
    """BackupHealthy reports the newest backup, and EarlierGap a base backup whose damage has cost some times."""
    kept_since = now - timedelta(days=policy.retention_days)
    for store in stores:
        damaged = [
            backup
            for backup in store.contents.backups[1:]
            if not backup.is_good
            and not (backup.manifest.body.schedule == BASE_SCHEDULE and store.contents.earlier_gap)
            and parse_timestamp(backup.manifest.body.finished) > kept_since
        ]
        if damaged:
            message = f"{store.address} has {counted(len(damaged), 'damaged earlier backup')}. {damaged[0].problem}"
            yield Condition(ConditionType.STORE_INTACT, "False", "EarlierBackupDamaged", message)


def offsite_conditions(stores: Sequence[StoreSpec]) -> Iterator[Condition]:
    if stores and all(store.local is not None for store in stores):
        message = "The backups would be lost with this machine, unless their directory is a network mount."
        yield Condition(ConditionType.BACKUPS_OFFSITE, "False", "OnlyLocal", message)


def archive_conditions(stores: Sequence[StoreContents], policy: BackupPolicy, now: datetime) -> Iterator[Condition]:
    """Judge a continuous backup that another process keeps. That advances even while the database is idle."""
    allowed = max(_MAX_ARCHIVE_AGE, timedelta(seconds=3 * policy.sync_interval))
    for contents in stores:
        until = contents.stream.until if contents.stream else None
        if contents.readable and (until is None or now - until > allowed):
            state = f"the stored changes end at {rfc3339(until)}" if until else "no changes are stored yet"
            yield Condition(ConditionType.SHIPPING, "False", "NotArchiving", f"Continuous backups are on, but {state}.")


def earlier_gap_conditions(stores: Sequence[StoreContents]) -> Iterator[Condition]:
    for contents in stores:
        if contents.earlier_gap:
            yield Condition(ConditionType.WAL_CONTINUOUS, "False", "EarlierGap", contents.earlier_gap)


def availability_condition(address: str, result: DatabaseState | MatriarchError) -> Condition:
    if isinstance(result, DatabaseState):
        return Condition(ConditionType.AVAILABLE, "True", "Responding", f"{address} responds.")
    return Condition(ConditionType.AVAILABLE, "False", getattr(result, "reason", "Unavailable"), str(result))


def probe_conditions(probe: DatabaseState) -> Iterator[Condition]:
    if probe.closed_by_import:
        yield Condition(ConditionType.READY, "False", "ClosedByImport", _CLOSED_BY_IMPORT)
    if probe.checksum_failures:
        message = (
            f"PostgreSQL has read {counted(probe.checksum_failures, 'page')} with a wrong checksum in this database. "
            "After a repair, pg_stat_reset() clears this."
        )
        yield Condition(ConditionType.DATA_INTACT, "False", "ChecksumFailure", message)


def check_conditions(check: DataCheck) -> Iterator[Condition]:
    if check.failure is not None:
        message = f"The database's current pages have not been checked for damage. {check.failure}"
        yield Condition(ConditionType.DATA_CHECKED, "False", getattr(check.failure, "reason", "Unavailable"), message)


def drill_conditions(drill: LastDrill) -> Iterator[Condition]:
    if drill.reason is not None:
        message = public_message(drill.message, drill.reason, "`matriarch drill` with that query")
        yield Condition(ConditionType.RESTORABLE, "False", drill.reason, message)


def migration_conditions(migrations: Sequence[Mapping[str, Any]]) -> Iterator[Condition]:
    """Pending migrations are no fault: in a project, they are part of the next release."""
    for migration in migrations:
        for reason, text, names in (
            ("MigrationFailed", "These migrations have failed", migration["failed"]),
            ("MigrationChanged", "These migrations were changed after they were applied", migration["changed"]),
            ("MigrationMissing", "These applied migrations have no file", migration["missing"]),
            ("InvalidIndexes", "Queries cannot use these indexes", migration["invalidIndexes"]),
        ):
            if names:
                yield Condition(ConditionType.MIGRATIONS_APPLIED, "False", reason, f"{text}: {', '.join(names[:5])}.")
                break


def maintenance_conditions(report: RunReport | None) -> Iterator[Condition]:
    if report is None:
        return
    run = f"The maintenance run of {report.finished_at}"
    for task in report.tasks:
        if task.has_found_damage:
            yield Condition(
                ConditionType.MAINTAINED, "False", "DamageFound", f"{run} found damage. {task.findings[0].title}."
            )
            return
    if failed := [task.name for task in report.tasks if task.outcome == "failed"]:
        yield Condition(
            ConditionType.MAINTAINED, "False", "LastRunFailed", f"{run} failed in these tasks: {', '.join(failed)}."
        )
