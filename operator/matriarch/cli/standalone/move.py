"""Run `matriarch move`: create the schema if requested, move the rows, and choose the exit code."""

from __future__ import annotations

import gc
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, TextIO
from zoneinfo import ZoneInfo

from matriarch.cli import terminal
from matriarch.cli.project.after_restore import continue_backups
from matriarch.cli.standalone import move_report
from matriarch.cli.terminal import Exit, usage
from matriarch.common import console
from matriarch.common.console import warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.epoch_units import Unit
from matriarch.local.ownership.stale_database import record_move, steps_after_move
from matriarch.move.findings import Findings
from matriarch.move.options import Options
from matriarch.move.run import MoveResult, Outcome, move_database, target_has_rows
from matriarch.move.schema.create import derive_schema
from matriarch.move.source import open_source
from matriarch.postgres.sql import quote
from matriarch.settings.project import DatabaseChoice, Project
from matriarch.sql.server import Server


def parse_assignments(option: str, arguments: list[str], form: str) -> dict[str, str]:
    values: dict[str, str] = {}
    for argument in arguments:
        name, _, value = argument.rpartition("=")
        if not name or not value:
            usage(f"{option} takes {form}, not {argument!r}.")
        if values.setdefault(name, value) != value:
            usage(f"{option} has two values for {name}. Remove one.")
    return values


def parse_units(arguments: list[str]) -> dict[str, Unit]:
    units_by_name = {unit.value: unit for unit in Unit}
    units_by_name |= {"s": Unit.SECONDS, "ms": Unit.MILLISECONDS, "us": Unit.MICROSECONDS, "ns": Unit.NANOSECONDS}
    assignments = parse_assignments("--unit", arguments, "TABLE.COLUMN=UNIT")
    if unknown := set(assignments.values()) - units_by_name.keys():
        usage(f"{min(unknown)!r} is not a unit. Use one of {', '.join(Unit)}.")
    return {name: units_by_name[unit] for name, unit in assignments.items()}


def parse_zone(name: str | None) -> ZoneInfo | None:
    try:
        return None if name is None else ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        usage(f"{name!r} is not a known time zone. Use a name such as Europe/Berlin.")


def _source_path(url: str) -> Path:
    """A bare path starts at the working directory, even in a Prisma project. sqlite_path refuses other schemes."""
    return sqlite_path(url if ":" in url else f"sqlite:{url}")


def print_schema(
    source_url: str, target_url: str | None, options: Options, *, report: Path | None, as_json: bool
) -> None:
    """Print what --create-schema would run in an empty database. The target's URL only supplies the schema's name."""
    schema = Server.from_url(target_url).schema if target_url and not is_sqlite_url(target_url) else None
    path = _source_path(source_url)
    tracker = ProgressTracker()
    with _open_report(report, path) as report_file, open_source(path) as source:
        options.validate(source.read_tables())
        findings = Findings(report_file)
        derived = terminal.run(
            derive_schema(source, schema or "public", options, findings, tracker), line=lambda: tracker.note
        )
    statements = [f"CREATE SCHEMA IF NOT EXISTS {quote(schema)}"] if schema and schema != "public" else []
    move_report.show_schema(statements + [statement.sql for statement in derived], findings, as_json=as_json)


def move(
    source_url: str,
    target_url: str,
    options: Options,
    *,
    migrations: Path | None,
    tool: Literal["prisma", "sql"],
    report: Path | None,
    as_json: bool,
) -> None:
    if is_sqlite_url(target_url):
        usage("The target is a SQLite file. Pass a postgresql:// URL with --to.")
    path = _source_path(source_url)
    server = Server.from_url(target_url)
    tracker = ProgressTracker()
    gc.set_threshold(100_000)  # Batches of rows have no cycles, but each would trigger several collections.
    with _open_report(report, path) as report_file, open_source(path) as source:
        options.validate(source.read_tables())
        findings = Findings(report_file)

        async def work() -> MoveResult:
            seconds = {}
            if migrations is not None:
                started = time.monotonic()
                tracker.step("migrations")
                await _deploy_migrations(target_url, migrations, tool, tracker, check_only=options.check_only)
                seconds["migrations"] = time.monotonic() - started
            result = await move_database(source, server, options, findings, tracker)
            result.seconds = seconds | result.seconds
            return result

        result = terminal.run(
            work(),
            line=lambda: f"{tracker.current}: {tracker.note}".removesuffix(": "),
            stop=source.interrupt,
            interrupted="either all rows were moved or none; run the command again",
        )
    if as_json:
        terminal.show_json(move_report.describe(result, findings))
    else:
        move_report.show(result, findings, report)
    if result.outcome is Outcome.CHECK_FAILED:
        advice = "" if report else " --report FILE lists every row."
        problem = f"The check found problems, so no rows were moved. Correct them and run the command again.{advice}"
        terminal.fail(Refused(problem, reason=Outcome.CHECK_FAILED))
    if result.source_changed and not options.check_only:
        console.note(
            f"warning: {path} was written to during the move, and those writes are not in the target. Stop the "
            f"application, then run the move again with --replace '*'. [{Reason.SOURCE_CHANGED}]"
        )
        raise SystemExit(Exit.DEGRADED)
    if not options.check_only:
        _continue_project_backups(path, target_url)


def _continue_project_backups(source: Path, target_url: str) -> None:
    """The project's settings may name either side, depending on whether the user has changed them yet."""
    project = Project.find()
    try:
        if not project.has_store or (database := project.database(None, quiet=True)) is None:
            return
        is_source = is_sqlite_url(database.url) and sqlite_path(database.url).resolve() == source.resolve()
        is_target = database.address == DatabaseChoice(target_url).address
    except Refused:  # The move itself needs no settings.
        return
    if is_source:
        console.note(console.printable(f"Backups still read the SQLite file. {steps_after_move(project)}"))
        try:
            record_move(project, database)
        except OSError as error:
            warn(f"Cannot write {error.filename}: {error.strerror}.")
    if is_source or is_target:
        continue_backups(target_url)


async def _deploy_migrations(
    url: str, directory: Path, tool: Literal["prisma", "sql"], tracker: ProgressTracker, *, check_only: bool
) -> None:
    """Deploy the pending migrations. No backup is taken, so the target must hold no rows."""
    from matriarch.migrations.database import open_database
    from matriarch.migrations.deploy import DeployProgress, deploy
    from matriarch.migrations.plan import Plan, read_plan
    from matriarch.migrations.source import read_migrations

    async def require_no_rows(_plan: object) -> None:
        if await target_has_rows(Server.from_url(url)):
            raise Refused(
                "The target holds rows and has pending migrations, which the move does not deploy without a backup. "
                "Run `matriarch migrate deploy` first.",
                reason=Reason.TARGET_NOT_EMPTY,
            )

    def show_warnings(plan: Plan) -> None:
        warn(*plan.warnings)

    def show_progress(progress: DeployProgress) -> None:
        tracker.note = progress.migration or "waiting for another deploy"

    files = read_migrations(directory, tool, environment=os.environ)
    async with open_database(url) as database:
        if not check_only:
            await deploy(database, files, progress=show_progress, on_plan=show_warnings, before_changes=require_no_rows)
        elif (await read_plan(database, files)).pending:
            raise Refused(
                "--dry-run writes nothing, but it needs the schema, and migrations are pending. Deploy them with "
                "`matriarch migrate deploy`, or omit --dry-run: the move runs the same check before it commits.",
                reason="SchemaMissing",
            )


@contextmanager
def _open_report(report: Path | None, database: Path) -> Iterator[TextIO | None]:
    if report is None:
        yield None
        return
    database_files = {f"{database.resolve()}{suffix}" for suffix in ("", "-wal", "-shm", "-journal")}
    if os.path.realpath(report) in database_files:
        usage("--report names a file of the source database. Choose another file.")
    try:
        # The keys of rows can be secrets.
        with open(report, "w", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            yield file
    except OSError as error:
        raise Refused(f"Cannot write the report to {report}: {error.strerror}.", reason=Reason.BAD_SPEC) from None
