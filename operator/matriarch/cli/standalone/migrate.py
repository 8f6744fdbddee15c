"""Run the `migrate` commands on a database URL, without Kubernetes."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from matriarch.cli import terminal
from matriarch.cli.standalone import migration_report as report
from matriarch.cli.terminal import Exit, note, printable, show, show_json
from matriarch.common.database_url import is_sqlite_url, prisma_alternative, require_file, sqlite_path
from matriarch.common.errors import MatriarchError
from matriarch.common.jsonclass import encode
from matriarch.migrations import deploy as deployment
from matriarch.migrations.database import Database, Timeouts, open_database
from matriarch.migrations.deploy import DeployFailed, DeployProgress, DeployResult
from matriarch.migrations.plan import Plan, read_plan
from matriarch.migrations.reset import erase, require_development
from matriarch.migrations.source import MigrationSource, Tool, read_migrations

if TYPE_CHECKING:  # These load the backup engines, which a deploy without a backup does not need.
    from matriarch.cli.standalone.migration_backup import MigrationBackup
    from matriarch.migrations.rehearsal import Rehearsal

_INTERRUPTED = "`matriarch migrate status` shows which migrations were applied"


@dataclass(frozen=True, slots=True)
class Target:
    url: str = field(repr=False)
    directory: Path
    tool: Tool

    def read_source(self) -> MigrationSource:
        return read_migrations(self.directory, self.tool)


def _open(url: str, *, create: bool = False) -> AbstractAsyncContextManager[Database]:
    if is_sqlite_url(url) and prisma_alternative(sqlite_path(url)) is not None:
        require_file(sqlite_path(url))  # Refuse to start a second, empty database beside the one that Prisma uses.
    return open_database(url, create=create)


def _notes(lines: Iterable[str]) -> None:
    for line in lines:
        note(line)


def status(target: Target, *, as_json: bool) -> None:
    async def work() -> Plan:
        source = target.read_source()
        async with _open(target.url) as database:
            return await read_plan(database, source)

    plan = terminal.run(work(), line=lambda: "Reading the history")
    if as_json:
        show_json({"up_to_date": plan.up_to_date, **encode(plan)})
    else:
        show(report.format_status(plan))
        _notes(report.format_invalid_indexes(plan.invalid_indexes))
        if plan.needs_baseline:
            note("warning: the database has tables, but no history. Start one with `migrate resolve --applied NAME`.")
    if not plan.up_to_date:
        raise SystemExit(Exit.DEGRADED)


@dataclass(slots=True)
class _DeployDisplay:
    """Prints a deploy's progress, and collects what its final report needs."""

    as_json: bool
    line: Callable[[], str] = lambda: "Checking the migrations"
    result: DeployResult | None = None
    backup: str | None = None
    rehearsal: Rehearsal | None = None

    def current_line(self) -> str:
        return self.line()

    def print(self, text: str) -> None:
        (note if self.as_json else show)(text)

    def on_plan(self, plan: Plan) -> None:
        self.result = DeployResult(plan)
        _notes([*report.format_history_warnings(plan), *report.format_findings(plan)])

    def on_progress(self, progress: DeployProgress) -> None:
        if progress.step == "Waiting":
            note("Another deploy is running. Waiting for it to finish.")
            self.line = lambda: "Waiting for another deploy"
        elif progress.step == "Applying":
            self.line = lambda: f"Applying {progress.migration} ({progress.done + 1} of {progress.total})"
        else:
            self.print(printable(f"Applied {progress.migration} in {progress.seconds:.2f} s"))

    def on_rehearsal_progress(self, progress: DeployProgress) -> None:
        self.line = lambda: f"Rehearsing {progress.migration}"

    def finish(self, error: MatriarchError | None = None) -> None:
        if self.result is not None:
            _notes(report.format_invalid_indexes(self.result.invalid_indexes))
        if self.as_json:
            document: dict[str, Any] = encode(self.result) or {"applied": []}
            failed = None if error is None else {"reason": getattr(error, "reason", ""), "message": str(error)}
            show_json(document | {"backup": self.backup, "rehearsal": encode(self.rehearsal), "error": failed})
        elif error is None and self.result is not None:
            count = len(self.result.applied)
            show(f"Applied {count} migration{'' if count == 1 else 's'}." if count else "No migration is pending.")
        if isinstance(error, DeployFailed) and self.backup is not None:
            note(f"To undo the whole deploy, restore {self.backup}. That also discards all writes made since.")


def deploy(
    target: Target,
    backup: MigrationBackup | None,
    *,
    rehearse: bool,
    allow_destructive: list[str],
    allow_missing: bool,
    timeouts: Timeouts,
    as_json: bool,
) -> None:
    display = _DeployDisplay(as_json)

    async def back_up_and_rehearse(source: MigrationSource) -> None:
        if backup is None:
            return
        display.line = lambda: f"Backup: {backup.progress()}"
        display.backup = await backup.take(target.url)
        display.print(f"Backed up the database as {display.backup}")
        if rehearse:
            from matriarch.migrations.rehearsal import check_rehearsal

            display.line = lambda: f"Restoring a copy: {backup.progress()}"
            progress = display.on_rehearsal_progress
            display.rehearsal = await backup.rehearse(display.backup, target.url, source, timeouts, progress)
            display.print(report.format_rehearsal(display.rehearsal))
            check_rehearsal(display.rehearsal, allow_destructive)

    async def work() -> MatriarchError | None:
        try:
            source = target.read_source()
            async with _open(target.url, create=True) as database:
                display.result = await deployment.deploy(
                    database,
                    source,
                    allow_destructive=allow_destructive,
                    allow_missing=allow_missing,
                    timeouts=timeouts,
                    progress=display.on_progress,
                    on_plan=display.on_plan,
                    before_changes=lambda _: back_up_and_rehearse(source),
                )
        except MatriarchError as error:
            display.result = error.result if isinstance(error, DeployFailed) else display.result
            return error
        return None

    stop = None if backup is None else backup.stop.set
    error = terminal.run(work(), line=display.current_line, stop=stop, interrupted=_INTERRUPTED)
    display.finish(error)
    if error is not None:
        terminal.fail(error)


def resolve(target: Target, name: str, resolution: Literal["applied", "rolled-back"], *, as_json: bool) -> None:
    async def work() -> None:
        source = target.read_source()
        if is_sqlite_url(target.url):
            require_file(sqlite_path(target.url))
        async with _open(target.url) as database:
            await deployment.resolve(database, source, name, resolution, progress=_DeployDisplay(as_json).on_progress)

    terminal.run(work(), interrupted=_INTERRUPTED)
    if as_json:
        show_json({"migration": name, "resolution": resolution})
    else:
        show(printable(f"{name} is recorded as {resolution.replace('-', ' ')}."))


def reset(target: Target, *, yes: bool, as_json: bool) -> None:
    source, display = target.read_source(), _DeployDisplay(as_json)

    async def check() -> str:
        async with _open(target.url) as database:
            await require_development(database)
            return database.description

    async def work() -> None:
        async with _open(target.url) as database:
            await erase(database, source, display.on_progress)
            names = [file.name for file in source.files]
            display.result = await deployment.deploy(
                database, source, allow_destructive=names, progress=display.on_progress
            )

    terminal.confirm(f"Erase all data in {terminal.run(check())}?", yes=yes)
    terminal.run(work(), line=display.current_line, interrupted=_INTERRUPTED)
    display.finish()


def mark_development(url: str, *, marked: bool, as_json: bool) -> None:
    async def work() -> str:
        async with _open(url) as database:
            await database.set_development(marked=marked)
            return database.description

    name = terminal.run(work())
    if as_json:
        show_json({"database": name, "development": marked})
    else:
        show(printable(f"Marked {name} for development." if marked else f"Removed the development mark from {name}."))
