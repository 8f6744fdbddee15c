"""Run `matriarch move`: create the schema if requested, move the rows, and choose the exit code."""

from __future__ import annotations

import os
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
from matriarch.move.run import Outcome, move_database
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
    if migrations is not None:
        with open_source(path):  # A mistyped source must not leave a schema behind.
            pass
    with open_source(path) as source, _open_report(report, path) as report_file:
        findings = Findings(report_file)
        result = terminal.run(
            move_database(source, server, options, findings, tracker),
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
