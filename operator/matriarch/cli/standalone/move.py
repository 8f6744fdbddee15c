"""Run `matriarch move`: create the schema if requested, move the rows, and choose the exit code."""

from __future__ import annotations

import gc
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

from matriarch.cli import terminal
from matriarch.cli.standalone import move_report
from matriarch.cli.terminal import Exit, usage
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.engines.postgresql.server import Server
from matriarch.move.findings import Findings
from matriarch.move.plan import Options
from matriarch.move.run import MoveResult, Outcome, move_database, target_has_rows
from matriarch.move.source import open_source


def move(
    source_url: str, target_url: str, options: Options, *, migrations: Path | None, report: Path | None, as_json: bool
) -> None:
    if is_sqlite_url(target_url):
        usage("The target is a SQLite file. Pass a postgresql:// URL with --to.")
    # A URL with another scheme is refused by sqlite_path.
    path = sqlite_path(source_url if ":" in source_url else f"file:{source_url}")
    server = Server.from_url(target_url)
    tracker = ProgressTracker()
    gc.set_threshold(100_000)  # Batches of rows have no cycles, but each would trigger several collections.
    with _open_report(report, path) as report_file, open_source(path) as source:
        findings = Findings(report_file)

        async def work() -> MoveResult:
            seconds = {}
            if migrations is not None:
                started = time.monotonic()
                tracker.step("migrations")
                await _create_schema(target_url, migrations, tracker, check_only=options.check_only)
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
        terminal.note(
            f"warning: {path} was written to during the move, and those writes are not in the target. Stop the "
            f"application, then run the move again with --replace '*'. [{Reason.SOURCE_CHANGED}]"
        )
        raise SystemExit(Exit.DEGRADED)


async def _create_schema(url: str, directory: Path, tracker: ProgressTracker, *, check_only: bool) -> None:
    """Deploy the pending migrations. No backup is taken, so the target must hold no rows."""
    from matriarch.migrations.database import open_database
    from matriarch.migrations.deploy import DeployProgress, deploy
    from matriarch.migrations.plan import read_plan
    from matriarch.migrations.source import read_migrations

    async def require_no_rows(_plan: object) -> None:
        if await target_has_rows(Server.from_url(url)):
            raise Refused(
                "The target holds rows and has pending migrations, which the move does not deploy without a backup. "
                "Run `matriarch migrate deploy` first.",
                reason=Reason.TARGET_NOT_EMPTY,
            )

    def show_progress(progress: DeployProgress) -> None:
        tracker.note = progress.migration or "waiting for another deploy"

    files = read_migrations(directory)
    async with open_database(url) as database:
        if not check_only:
            await deploy(database, files, progress=show_progress, before_changes=require_no_rows)
        elif (await read_plan(database, files)).pending:
            raise Refused(
                "--check writes nothing, but it needs the schema, and migrations are pending. Deploy them with "
                "`matriarch migrate deploy`, or omit --check: the move runs the same check before it writes rows.",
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
