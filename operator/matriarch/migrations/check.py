"""Decide on a copy whether the pending migrations are safe to deploy."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.migrations.database import Database, Timeouts, open_database
from matriarch.migrations.deploy import DeployFailed, ProgressCallback, deploy, ignore_progress
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.history import HISTORY_TABLES
from matriarch.migrations.lint import Finding
from matriarch.migrations.other_tools.interim_columns import find_histories, watch_interim_columns
from matriarch.migrations.other_tools.local_command import Echo, LocalCommand
from matriarch.migrations.plan import Plan, check_plan, join_names, read_plan, refuse_findings
from matriarch.migrations.public_errors import public_error
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.rehearsal import Rehearsal, check_rehearsal, rehearse
from matriarch.migrations.resolve import adopt
from matriarch.migrations.restored_copy import Copy
from matriarch.migrations.source import MigrationSource

_NO_ROWS = (
    "An empty database cannot show failures that depend on rows, lost or exchanged values, missing privileges or real "
    "durations. Add --store to check on a backup."
)
_NOTHING_NEW = "Destructive statements were not checked, because no migration is marked with --new."
_NO_STATEMENTS = "Destructive changes were not checked, because a command shows them only on a database with rows."
_NEWER_THAN_BACKUP = "With this command, the drop of a table or column that is newer than the backup is not detected."
_MAY_BE_DEPLOYED = "If this is already deployed, take a new backup."


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckOptions:
    allow_destructive: Collection[str] = ()
    allow_missing: bool = False
    new: Collection[str] = ()  # On an empty database, the other migrations count as deployed.
    timeouts: Timeouts
    scratch: Path | None = None
    progress: ProgressCallback = ignore_progress
    echo: Echo | None = None  # receives errors and a tool's output, which may contain row values


@dataclass(slots=True)
class CheckReport:
    """What a check has found so far, without row values. The field names are JSON keys."""

    checked_on: str = ""
    backup: str | None = None
    adopted_from: str | None = None  # another tool's history, which decided what is pending
    pending: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()
    rehearsal: Rehearsal | None = None
    warnings: list[str] = field(default_factory=list)
    not_checked: list[str] = field(default_factory=list)


async def check_source(copy: Copy, source: MigrationSource, options: CheckOptions, report: CheckReport) -> None:
    """Apply the pending files to the copy, and fill in the report. Raises Refused unless they are safe."""
    async with open_database(copy.url, durable=False) as database:
        if is_empty := not await database.read_tables():
            report.not_checked += [_NO_ROWS] if options.new else [_NO_ROWS, _NOTHING_NEW]
            if options.new:
                await _deploy_earlier(database, source, options, report)
        plan = await read_plan(database, source)
        if plan.needs_adoption:
            plan = await _adopt_in_copy(database, source, options, report)
        report.pending = plan.pending
        report.findings = plan.findings
        report.warnings += plan.warnings
        if out_of_order := [migration.name for migration in plan.migrations if migration.out_of_order]:
            report.warnings.append(f"Pending, but older than an applied migration: {join_names(out_of_order)}.")
        report.not_checked += [
            f"{name} is not pending on this copy." for name in options.new if name not in plan.pending
        ]
        report.not_checked += await _other_schemas(database, HISTORY_TABLES[source.tool])
        # The history has the errors of earlier deploys, which may quote rows.
        history = tuple(replace(entry, error="`matriarch migrate status` shows why.") for entry in plan.migrations)
        check_plan(replace(plan, migrations=history), plan.pending, allow_missing=options.allow_missing)
        if not plan.pending:
            return
        rehearsal = await rehearse(
            database,
            source,
            timeouts=options.timeouts,
            progress=options.progress,
            scratch=options.scratch,
            original_url=None if is_empty else copy.original_url,
        )
    if rehearsal.failure is not None and options.echo is not None:
        options.echo(f"{rehearsal.failure.error}\n")
    if not is_empty:
        rehearsal = _without_values(rehearsal, "\n".join(file.sql for file in source.files))
        # The rehearsal shows what the destructive statements of these migrations really did.
        measured = {migration.name for migration in rehearsal.migrations}
        report.findings = tuple(
            finding for finding in plan.findings if finding.kind != "Destructive" or finding.migration not in measured
        )
    _judge(rehearsal, options, report)
    if is_empty:
        refuse_findings(plan.findings, plan.allowed(options.allow_destructive))


async def check_command(
    copy: Copy, command: LocalCommand, options: CheckOptions, report: CheckReport, on_copy_missed: Callable[[], None]
) -> None:
    """Like `check_source`, for the project's own tool."""
    async with open_database(copy.url) as database:
        if not await database.read_tables():
            report.not_checked += [_NO_ROWS, _NO_STATEMENTS]
    tool = command.known
    observer = None
    interim = list[Loss]()
    if report.backup is not None:
        if tool and tool.records_each and (histories := await find_histories(copy, tool.history_tables)):
            observer = watch_interim_columns(copy, histories, interim)
        else:
            report.not_checked.append(_NEWER_THAN_BACKUP)
    rehearsal = await command.rehearse(copy, options.scratch, options.echo, observer, on_copy_missed)
    report.not_checked += [
        f"The command drops or renames {loss.describe()}, which is absent in the backup. It may have data by now."
        for loss in interim
    ]
    _judge(_without_values(rehearsal), options, report)


async def _adopt_in_copy(copy: Database, source: MigrationSource, options: CheckOptions, report: CheckReport) -> Plan:
    """Take over the history of the team's own migrator, and return the plan that follows from it."""
    try:
        adoption = await adopt(copy, source, allow_missing=options.allow_missing)
    except Refused as error:
        if error.reason != MigrationReason.NOT_RESOLVABLE:
            raise
        raise Refused(
            "It is unclear which history table belongs to these files. Add --url with ?schema=NAME, or let the tool "
            "choose, with --tool command -- COMMAND.",
            reason=MigrationReason.NOT_BASELINED,
        ) from None
    report.adopted_from = f"the {adoption.tool} history in {adoption.table}"
    if adoption.failed:
        raise Refused(
            f"Migration {adoption.failed[0]} is failed, interrupted or skipped in {report.adopted_from}. "
            f"`matriarch migrate adopt --dry-run` shows which. Correct that with {adoption.tool}, and check again.",
            reason=MigrationReason.UNRESOLVED,
        )
    plan = await read_plan(copy, source)
    report.warnings += [warning for warning in adoption.warnings if warning not in plan.warnings]
    return plan


async def _other_schemas(database: Database, history: str) -> list[str]:
    """Without the application's URL, the migrations may start from scratch beside the schema that has the data."""
    if database.engine == "sqlite" or await database.read_history(history) is not None:
        return []
    schemas = await database.query(f"SELECT schemaname FROM pg_tables WHERE tablename = '{history}' LIMIT 3")  # noqa: S608
    return [
        f"Schema {name} has a migration history. To check it, add --url with ?schema={name}." for (name,) in schemas
    ]


async def _deploy_earlier(
    database: Database, source: MigrationSource, options: CheckOptions, report: CheckReport
) -> None:
    earlier = replace(source, files=tuple(file for file in source.files if file.name not in options.new))
    names = [file.name for file in earlier.files]
    try:
        await deploy(database, earlier, allow_destructive=names, timeouts=options.timeouts, progress=options.progress)
    except DeployFailed as failed:
        _judge(Rehearsal((), failed.failure), options, report)


def _without_values(rehearsal: Rehearsal, sql: str = "") -> Rehearsal:
    if rehearsal.failure is None:
        return rehearsal
    cause = public_error(rehearsal.failure, sql)
    return replace(rehearsal, failure=replace(rehearsal.failure, error=cause, message=cause))


def _judge(rehearsal: Rehearsal, options: CheckOptions, report: CheckReport) -> None:
    report.rehearsal = rehearsal
    for migration in rehearsal.migrations:
        report.not_checked += [f"The rows of {table} cannot be read." for table in migration.not_compared]
        if report.backup is not None:
            report.not_checked += [
                f"{migration.name} drops {dropped.describe()}, which is absent or empty in the backup. It may have "
                "data by now."
                for dropped in migration.dropped_empty
            ]
    if (failure := rehearsal.failure) is not None:
        raise Refused(
            f"Migration {failure.migration} failed on the copy. {failure.error}.",
            reason=MigrationReason.REHEARSAL_FAILED,
        )
    try:
        check_rehearsal(rehearsal, options.allow_destructive)
    except Refused as error:
        if report.backup is None:
            raise
        raise Refused(f"{error} {_MAY_BE_DEPLOYED}", reason=error.reason) from error
