"""Work out what a deploy would do, and decide whether it may start."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.migrations.drivers.base import Database
from matriarch.migrations.history import HISTORY_TABLES, MigrationStatus, State, compare
from matriarch.migrations.lint import Finding, lint
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import Engine, MigrationSource, Tool


@dataclass(frozen=True, slots=True)
class Plan:
    engine: Engine
    tool: Tool
    migrations: tuple[MigrationStatus, ...]
    findings: tuple[Finding, ...] = ()  # for the pending migrations
    invalid_indexes: tuple[str, ...] = ()
    needs_baseline: bool = False  # the schema has tables, but no history table

    def names(self, state: State) -> tuple[str, ...]:
        return tuple(migration.name for migration in self.migrations if migration.state == state)

    @property
    def pending(self) -> tuple[str, ...]:
        return self.names("Pending")

    @property
    def up_to_date(self) -> bool:
        return all(migration.state == "Applied" for migration in self.migrations)


async def read_plan(database: Database, source: MigrationSource) -> Plan:
    """Compare the files with the history and lint the pending ones. Changes nothing. Raises MatriarchError."""
    source.check_engine(database.engine)
    rows = await database.read_history(HISTORY_TABLES[source.tool])
    tables = await database.read_tables()
    migrations = compare(source, rows or ())
    pending = {migration.name for migration in migrations if migration.state == "Pending"}
    files = [file for file in source.files if file.name in pending]
    return Plan(
        engine=database.engine,
        tool=source.tool,
        migrations=migrations,
        findings=await asyncio.to_thread(lint, files, tables, database.engine),
        invalid_indexes=await database.invalid_indexes(),
        needs_baseline=rows is None and any(table.schema == database.schema for table in tables),
    )


def check_plan(plan: Plan, allow_destructive: Collection[str] = (), *, allow_missing: bool = False) -> None:
    """Raise Refused if the plan must not be deployed. Pure.

    Missing migrations alone are no obstacle, because an older release of the application has fewer files.
    """
    if failed := [migration for migration in plan.migrations if migration.state == "Failed"]:
        raise Refused(
            f"Migration {failed[0].name} failed in an earlier deploy: {failed[0].error} Repair the database, then run "
            "`matriarch migrate resolve` with --rolled-back or --applied, or restore the backup.",
            reason=MigrationReason.UNRESOLVED,
        )
    if changed := plan.names("Changed"):
        raise Refused(
            f"These migrations were changed after they were applied: {_join(changed)}. Restore the original files, "
            "and put the change into a new migration.",
            reason=MigrationReason.CHANGED,
        )
    if not plan.pending:
        return
    if (missing := plan.names("Missing")) and not allow_missing:
        raise Refused(
            f"These migrations were applied, but are not in the directory: {_join(missing)}. Restore the files, or "
            "use --allow-missing, or allowMissing in a Migration, if they were removed on purpose.",
            reason=MigrationReason.MISSING,
        )
    if plan.needs_baseline:
        raise Refused(
            f"The database has tables, but no {HISTORY_TABLES[plan.tool]} table. Record each migration that it "
            "already contains with `matriarch migrate resolve --applied NAME`.",
            reason=MigrationReason.NOT_BASELINED,
        )
    destructive = [f for f in plan.findings if f.kind == "Destructive" and f.migration not in allow_destructive]
    if destructive:
        names = list(dict.fromkeys(finding.migration for finding in destructive))
        raise Refused(
            f"These migrations destroy data: {_join(names)}. {destructive[0].message} If that is intended, allow "
            "each by name with --allow-destructive, or with allowDestructive in a Migration.",
            reason=MigrationReason.DESTRUCTIVE,
        )


def _join(names: Sequence[str], limit: int = 10) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
