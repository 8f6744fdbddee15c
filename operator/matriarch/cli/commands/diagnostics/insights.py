"""The `insights` command."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli import modes, terminal
from matriarch.cli.commands.target import NO_DATABASE, Url, database_url
from matriarch.cli.options import Json, Name, Namespace, wants_json


def insights(
    name: Name = None,
    url: Url = None,
    queries: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="SQLite only: statements or Prisma's query log, to plan but never run."),
    ] = None,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Show what needs attention in a database, with evidence and fixes, and the statements that take the most time.

    Exits with 1 if there is a warning or a critical finding.
    """
    from matriarch.cli import insights_output as out
    from matriarch.common.documents import to_document

    as_json, url = wants_json(output), database_url(name, url, namespace)
    if queries is not None and not modes.is_sqlite(url):
        terminal.usage("--queries requires --url with a SQLite file. PostgreSQL records its own statements.")
    if name is not None:
        from matriarch.cli.kubernetes import monitor

        report = monitor.report(name, namespace)
    else:
        from matriarch.cli.standalone.insights import open_source
        from matriarch.cli.standalone.query_file import read_queries

        source = open_source(url or terminal.usage(NO_DATABASE), queries=read_queries(queries) if queries else ())
        work = out.with_printable_errors(source.report())
        report = terminal.run(work, line=lambda: "Analyzing the database", interrupted="nothing was changed")
    if as_json:
        out.show_document(to_document(report))
    else:
        out.show_text(out.format_report(report), report.remarks)
    if any(finding.severity != "info" for finding in report.findings):
        raise SystemExit(terminal.Exit.DEGRADED)
