"""Run the `migrate` commands on a database URL, without Kubernetes."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from matriarch.cli import terminal
from matriarch.cli.standalone import migration_report as report
from matriarch.cli.terminal import Exit, show, show_json, show_result
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import is_sqlite_url, require_file, sqlite_path
from matriarch.common.errors import MatriarchError, NextStep, Refused, Unavailable
from matriarch.common.plural import counted
from matriarch.decide.migration.rehearsal import should_rehearse, without_rehearsal_advice
from matriarch.migrations import deploy as deployment
from matriarch.migrations import resolve as resolving
from matriarch.migrations.database import Database, Timeouts, open_database
from matriarch.migrations.deploy import DeployFailed, DeployProgress, DeployResult
from matriarch.migrations.plan import Plan, check_files, read_plan
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.reset import erase, require_development
from matriarch.migrations.runner import AppliedMigration
from matriarch.migrations.source import MigrationSource, Tool, read_migrations

if TYPE_CHECKING:  # These load the backup engines, which a deploy without a backup does not need.
    from matriarch.cli.standalone.migration_backup import MigrationBackup
    from matriarch.migrations.rehearsal import Rehearsal

_INTERRUPTED = "`matriarch migrate status` shows which migrations were applied"
_RECORDED_AS: dict[resolving.Resolution, str] = {
    "applied": "applied",
    "rolled-back": "rolled back",
    "pending": "pending",
    "accept-edit": "applied, with its present file",
    "accept-missing": "applied, and needs no file",
}


@dataclass(frozen=True, slots=True)
class Target:
    given_url: str = field(repr=False)
    directory: Path
    tool: Tool
    placeholders: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def url(self) -> str:
        """The URL, with the absolute path of a SQLite file. Raises Refused."""
        if not is_sqlite_url(self.given_url):
            return self.given_url
        prisma_migrations = self.directory if self.tool == "prisma" else None
        path = sqlite_path(self.given_url, prisma_migrations=prisma_migrations)
        return f"file:{path}"

    def read_source(self) -> MigrationSource:
        return read_migrations(
            self.directory, self.tool, placeholders=self.placeholders, environment=os.environ, url=self.given_url
        )

    def open_existing(self) -> AbstractAsyncContextManager[Database]:
        if is_sqlite_url(self.url):
            require_file(sqlite_path(self.url))
        return open_database(self.url)


def _note_waiting() -> None:
    note("Waiting for the migration lock, which keeps two deploys apart.")


def _notes(lines: Iterable[str]) -> None:
    for line in lines:
        note(line)


def status(target: Target, *, as_json: bool) -> None:
    async def work() -> Plan:
        source = target.read_source()
        async with open_database(target.url) as database:
            return await read_plan(database, source)

    plan = terminal.run(work(), line=lambda: "Reading the history")
    if as_json:
        show_json({"up_to_date": plan.up_to_date, **msgspec.to_builtins(plan)})
    else:
        show(report.format_status(plan))
        _notes(report.format_invalid_indexes(plan.invalid_indexes))
        warn(*plan.warnings)
        _notes(printable(f"error: {refusal}") for refusal in plan.refusals)
        if plan.needs_adoption:
            warn(plan.needs_adoption)
        elif plan.needs_baseline:
            warn("the database has tables, but no history. Start one with `matriarch migrate adopt --up-to NAME`.")
    if not plan.up_to_date:
        raise SystemExit(Exit.DEGRADED)


@dataclass(slots=True)
class DeployDisplay:
    """Prints a deploy's progress, and collects what its final report needs."""

    as_json: bool
    line: Callable[[], str] = lambda: "Checking the migrations"
    result: DeployResult | None = None
    backup: str | None = None
    rehearsal: Rehearsal | None = None
    command: AppliedMigration | None = None  # instead of `result`, for the user's own tool

    def current_line(self) -> str:
        return self.line()

    def print(self, text: str) -> None:
        if self.as_json:
            note(text)
        else:
            show(text)

    async def back_up(self, backup: MigrationBackup, url: str) -> str:
        self.line = lambda: f"Backup: {backup.access.progress()}"
        pending = self.result.plan.pending if self.result is not None else ()
        self.backup = await backup.take(url, pending)
        self.print(f"Backed up the database as {self.backup}")
        return self.backup

    def on_plan(self, plan: Plan) -> None:
        self.result = DeployResult(plan)
        warn(*plan.warnings)
        _notes([*report.format_history_warnings(plan), *report.format_findings(plan.findings)])

    def on_progress(self, progress: DeployProgress) -> None:
        if progress.step == "Waiting":
            _note_waiting()
            self.line = lambda: "Waiting for the migration lock"
        elif progress.step == "Applying":
            self.line = lambda: f"Applying {progress.migration} ({progress.done + 1} of {progress.total})"
        else:
            self.print(printable(f"Applied {progress.migration} in {progress.seconds:.2f} s"))
            _notes(printable(f"warning: {progress.migration}: {warning}") for warning in progress.warnings)

    def on_rehearsal_progress(self, progress: DeployProgress) -> None:
        self.line = lambda: f"Rehearsing {progress.migration}"

    def finish(self, error: MatriarchError | None = None) -> None:
        if self.result is not None:
            _notes(report.format_invalid_indexes(self.result.invalid_indexes))
        if self.as_json:
            document: dict[str, Any] = msgspec.to_builtins(self.result) or {
                "applied": [msgspec.to_builtins(self.command)] if self.command else []
            }
            failed = None if error is None else {"reason": getattr(error, "reason", ""), "message": str(error)}
            show_json(document | {"backup": self.backup, "rehearsal": self.rehearsal, "error": failed})
        elif error is None and self.result is not None:
            count = len(self.result.applied)
            show(f"Applied {counted(count, 'migration')}." if count else "No migration is pending.")
        if isinstance(error, DeployFailed) and self.backup is not None:
            note(f"To undo the whole deploy, restore {self.backup}. That also discards all writes made since.")


@contextmanager
def advising_no_rehearse() -> Iterator[None]:
    """Name the way out in an error of a rehearsal. A loss has its own: an allowance."""
    try:
        yield
    except (Refused, Unavailable) as error:
        if error.reason != MigrationReason.DESTRUCTIVE:
            error.next_step += NextStep(command=without_rehearsal_advice("--no-rehearse"))
        raise


def deploy(
    target: Target,
    backup: MigrationBackup | None,
    *,
    rehearse: bool | None,
    allow_destructive: list[str],
    allow_missing: bool,
    timeouts: Timeouts,
    as_json: bool,
) -> None:
    display = DeployDisplay(as_json)

    def allowed(source: MigrationSource) -> list[str]:
        return [resolving.allowance_entry(source, name) for name in allow_destructive]

    async def back_up_and_rehearse(source: MigrationSource, plan: Plan) -> tuple[str, ...]:
        if backup is None:
            return ()
        if not should_rehearse(rehearse, backs_up=True, is_harmless=plan.harmless):
            await display.back_up(backup, target.url)
            return ()
        from matriarch.migrations.rehearsal import check_rehearsal
        from matriarch.migrations.restored_copy import require_programs_for

        with advising_no_rehearse():
            await require_programs_for(target.url)
        name = await display.back_up(backup, target.url)
        display.line = lambda: f"Restoring a copy: {backup.access.progress()}"
        with advising_no_rehearse():
            display.rehearsal = await backup.rehearse(name, target.url, source, timeouts, display.on_rehearsal_progress)
            display.print(report.format_rehearsal(display.rehearsal))
            check_rehearsal(display.rehearsal, allowed(source))
        return display.rehearsal.verified

    async def work() -> MatriarchError | None:
        try:
            source = target.read_source()
            async with open_database(target.url, create=True) as database:
                display.result = await deployment.deploy(
                    database,
                    source,
                    allow_destructive=allowed(source),
                    allow_missing=allow_missing,
                    timeouts=timeouts,
                    progress=display.on_progress,
                    on_plan=display.on_plan,
                    before_changes=lambda plan: back_up_and_rehearse(source, plan),
                    may_rehearse=should_rehearse(rehearse, backs_up=backup is not None, is_harmless=False),
                )
        except MatriarchError as error:
            if isinstance(error, DeployFailed):
                display.result = error.result
            return error
        return None

    stop = None if backup is None else backup.access.stop.set
    error = terminal.run(work(), line=display.current_line, stop=stop, interrupted=_INTERRUPTED)
    display.finish(error)
    if error is not None:
        terminal.fail(error)


def resolve(target: Target, requests: Sequence[tuple[str, resolving.Resolution]], *, as_json: bool) -> None:
    source = target.read_source()
    resolutions: dict[str, resolving.Resolution] = {}
    for text, resolution in requests:
        if resolutions.setdefault(resolving.migration_name(source, text), resolution) != resolution:
            terminal.usage(printable(f"{text} is given with two different options. Choose one."))

    async def work() -> None:
        async with target.open_existing() as database:
            await resolving.resolve(database, source, resolutions, on_wait=_note_waiting)

    terminal.run(work(), interrupted=_INTERRUPTED)
    if as_json:
        resolved = [{"migration": name, "resolution": resolution} for name, resolution in resolutions.items()]
        show_json({**resolved[-1], "resolved": resolved})
        return
    for name, resolution in resolutions.items():
        subject = "Every missing migration" if name == resolving.ALL_MISSING else name
        show(printable(f"{subject} is recorded as {_RECORDED_AS[resolution]}."))


def adopt(
    target: Target, *, up_to: str | None, table: str | None, allow_missing: bool, dry_run: bool, as_json: bool
) -> None:
    async def work() -> resolving.Adoption:
        source = target.read_source()
        async with target.open_existing() as database:
            return await resolving.adopt(
                database,
                source,
                up_to=up_to,
                table=table,
                allow_missing=allow_missing,
                dry_run=dry_run,
                on_wait=_note_waiting,
            )

    adoption = terminal.run(work(), line=lambda: "Reading the history", interrupted=_INTERRUPTED)
    warn(*adoption.warnings)
    if as_json:
        show_json({**msgspec.to_builtins(adoption), "dry_run": dry_run})
    else:
        states = {"Applied": adoption.applied, "Failed": adoption.failed, "Pending": adoption.pending}
        if rows := [(name, state) for state, names in states.items() for name in names]:
            show(terminal.table(("MIGRATION", "STATE"), rows) + "\n")
        origin = f", from the {adoption.tool} history in {adoption.table}" if adoption.table else ""
        verb = "Would record" if dry_run else "Recorded"
        show(printable(f"{verb} {len(adoption.applied)} as applied{origin}. {len(adoption.pending)} pending."))
    if adoption.failed:
        note("Check the failed migrations, then run `matriarch migrate resolve` with --applied or --rolled-back.")
        raise SystemExit(Exit.DEGRADED)


def reset(target: Target, *, yes: bool, as_json: bool) -> None:
    source = target.read_source()
    display = DeployDisplay(as_json)

    async def check() -> str:
        async with open_database(target.url) as database:
            await require_development(database)
            check_files(source)
            return database.description

    async def work() -> None:
        async with open_database(target.url) as database:
            await erase(database, source, display.on_progress)
            names = [file.name for file in source.files]
            display.result = await deployment.deploy(
                database,
                source,
                allow_destructive=names,
                progress=display.on_progress,
                on_plan=lambda plan: warn(*plan.warnings),
            )

    description = terminal.run(check())
    terminal.confirm(f"Erase all data in {description}?", yes=yes)
    terminal.run(work(), line=display.current_line, interrupted=_INTERRUPTED)
    display.finish()


def mark_development(url: str, *, marked: bool, as_json: bool) -> None:
    async def work() -> str:
        async with open_database(url) as database:
            await database.set_development(marked=marked)
            return database.description

    name = terminal.run(work())
    show_result(
        {"database": name, "development": marked},
        printable(f"Marked {name} for development." if marked else f"Removed the development mark from {name}."),
        as_json=as_json,
    )
