"""Diagnose migrations: connectivity, files, logs and the way back."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from matriarch.cli.doctor.check import Check, Fault, listed, or_pass
from matriarch.decide.migration.advice import physical_rollback
from matriarch.migrations.next_steps import ACCEPT_MISSING, accept_edit_step


@dataclass(frozen=True, slots=True)
class MigrationHistory:
    """The database's history, compared with the files."""

    applied: int = 0
    pending: tuple[str, ...] = ()
    changed: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    failed: tuple[tuple[str, str], ...] = ()  # the name and the logged error
    rolled_back: tuple[str, ...] = ()  # the failed ones that left nothing behind
    destructive: tuple[str, ...] = ()
    invalid_indexes: tuple[str, ...] = ()
    needs_baseline: bool = False


@dataclass(frozen=True, slots=True)
class MigrationFacts:
    resource: str | None = None  # the Migration, in Kubernetes
    connection: Fault | None = None
    files: Fault | None = None
    run: Fault | None = None  # why the Migration's latest run failed
    unfinished: Fault | None = None  # the step of a release that has not ended, or what it waits for
    lock: str | None = None  # the holder of a lock that a deploy needs, and the remedy
    job: str | None = None
    history: MigrationHistory | None = None
    backup: str | None = None  # the one to roll back to
    backup_is_physical: bool = False
    backup_defect: str | None = None  # why that backup is no way back
    backup_unchecked: str = ""  # why its state is unknown
    backups_known: bool = True
    restore_obstacle: str | None = None  # why the URL's role cannot restore in place


def check_migrations(facts: MigrationFacts) -> list[Check]:
    connectivity = Check("connectivity", "pass", "The database is available.")
    if facts.connection is not None:
        step = "See `matriarch doctor replication NAME`." if facts.resource else "Check the URL and the server."
        connectivity = Check("connectivity", "fail", facts.connection.message, step)
    history = facts.history
    files = list(_file_checks(facts))
    logs = list(_log_checks(facts))
    if history is None:
        unknown = "The history was not compared with the files."
        files = files or [Check("files", "skip", unknown)]
        logs = logs or [Check("logs", "skip", unknown)]
    else:
        files = or_pass("files", files, f"{history.applied} applied, and none is pending, changed or missing.")
        logs = or_pass("logs", logs, "No migration has failed.")
    lock = [Check("lock", "warn", facts.lock, "A deploy waits until that lock is released.")] if facts.lock else []
    return [connectivity, *files, *lock, *logs, _rollback_check(facts)]


def _file_checks(facts: MigrationFacts) -> Iterator[Check]:
    if facts.files is not None:
        step = "Correct the Migration's spec.source." if facts.resource else "Correct the files or --migrations."
        yield Check("files", "fail", facts.files.message, step)
    if facts.unfinished is not None:
        detail = f"The release has not finished. {facts.unfinished.message}"
        yield Check("files", "warn", detail, f"kubectl describe migration {facts.resource}")
    history = facts.history or MigrationHistory()
    in_resource = bool(facts.resource)
    if history.changed:
        restore = "Restore the original files, and put the change into a new migration."
        step = accept_edit_step(history.changed[0]).after(restore, in_resource=in_resource)
        yield Check("files", "fail", f"Changed after they were applied: {listed(history.changed)}.", step)
    if history.needs_baseline and history.pending:
        step = "Record the migrations that it already contains with `matriarch migrate adopt`."
        yield Check("files", "fail", "The database has tables, but no migration history.", step)
    if history.missing:
        restore = "Restore the files, or check that this is the right release."
        step = ACCEPT_MISSING.after(restore, in_resource=in_resource)
        yield Check("files", "warn", f"Applied, but without a file: {listed(history.missing)}.", step)
    if history.pending:
        step = f"kubectl describe migration {facts.resource}" if facts.resource else "Run `matriarch migrate deploy`."
        yield Check("files", "warn", f"Pending: {listed(history.pending)}.", step)


def _log_checks(facts: MigrationFacts) -> Iterator[Check]:
    history = facts.history or MigrationHistory()
    if facts.run is not None:
        step = f"kubectl logs job/{facts.job}" if facts.job else f"kubectl describe migration {facts.resource}"
        yield Check("logs", "fail", facts.run.message, step)
    method = "the annotation matriarch.dev/resolve" if facts.resource else "`matriarch migrate resolve`"
    for name, error in history.failed:
        step = f"Repair the database and mark the migration with {method}, or restore the backup."
        if name in history.rolled_back:
            step = f"Correct or remove the file. To run it unchanged, mark it as rolled back with {method}."
        yield Check("logs", "fail", f"{name} failed. {error}".strip(), step)
    if history.invalid_indexes:
        detail = f"An interrupted build left invalid indexes: {listed(history.invalid_indexes)}."
        yield Check("logs", "warn", detail, "Drop each with DROP INDEX CONCURRENTLY, and build it again.")


def _rollback_check(facts: MigrationFacts) -> Check:
    if facts.backup_defect is not None:
        step = "Choose an earlier backup with `matriarch backups NAME`, or use point-in-time recovery."
        return Check("rollback", "fail", f"{facts.backup} is no way back. {facts.backup_defect}", step)
    if facts.backup is not None and facts.backup_unchecked:
        detail = f"{facts.backup} was not checked. {facts.backup_unchecked}"
        return Check("rollback", "warn", detail, "Look for it with `matriarch backups NAME`.")
    if facts.backup is not None and facts.restore_obstacle:
        detail = f"This role cannot return to {facts.backup}, because {facts.restore_obstacle}."
        return Check("rollback", "warn", detail, "See docs/local/postgresql.md, or use the provider's backups.")
    if facts.backup is not None:
        scope = f" {physical_rollback(facts.backup)}" if facts.backup_is_physical else ""
        return Check("rollback", "pass", f"`matriarch restore` can return to {facts.backup}.{scope}")
    destructive = facts.history.destructive if facts.history else ()
    risk = f" These pending migrations may destroy data: {listed(destructive)}." if destructive else ""
    if facts.backups_known:
        return Check("rollback", "warn", f"There is no backup to return to.{risk}", "Run `matriarch backup`.")
    return Check("rollback", "warn" if risk else "skip", f"No store was given.{risk}", "Add --store.")
