"""The commands that analyze a running database, in a cluster or at a URL."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import msgspec
import typer

from matriarch.cli import modes, terminal
from matriarch.cli.commands.target import TargetOptions
from matriarch.common import console
from matriarch.reports.insights import Topic


def insights(
    target: TargetOptions,
    queries: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="SQLite only: statements or Prisma's query log, to measure on a copy."),
    ] = None,
    plans: Annotated[bool, typer.Option("--plans", help="Also show each finding's plan and whole query.")] = False,
) -> None:
    """Show what needs attention in a database, with evidence and fixes, and the statements that take the most time.

    The fixes come first. In a Prisma project, an index is shown as the `@@index` line to add or remove.
    Exits with 1 if there is a warning or a critical finding.
    """
    from matriarch.cli import insights_output as out
    from matriarch.cli.prisma_indexes import project_models

    if queries is not None and (target.name is not None or not modes.is_sqlite(target.require_url())):
        terminal.usage("--queries requires --url with a SQLite file. PostgreSQL records its own statements.")
    if target.name is not None:
        from matriarch.cli.kubernetes.monitor import Monitor, read_monitor

        report = read_monitor(target.name, target.namespace, Monitor.report_with_query_text)
    else:
        from matriarch.cli.standalone.query_file import read_queries
        from matriarch.local.insights import open_source

        source = open_source(target.require_url(), queries=read_queries(queries) if queries else ())
        report = out.read(source.report(), "Analyzing the database")
    ok = all(finding.severity == "info" for finding in report.findings)
    text = out.format_report(report, project_models(Path.cwd()), plans=plans)
    out.show_report(report, text, report.remarks, ok=ok, as_json=target.as_json)


def inspect(
    topic: Annotated[Topic, typer.Argument(help="size, connections, tables, indexes or integrity.", metavar="TOPIC")],
    target: TargetOptions,
) -> None:
    """Show a database's size, connections, tables or indexes, or check its integrity.

    Exits with 1 if an integrity check fails.
    """
    from matriarch.cli import insights_output as out

    if target.name is not None:
        from matriarch.cli.kubernetes.monitor import read_monitor

        inspection = read_monitor(target.name, target.namespace, lambda monitor: monitor.inspect(topic))
    else:
        from matriarch.local.insights import inspect_database

        inspection = out.read(inspect_database(target.require_url(), topic), f"Inspecting {topic}")
    text = out.format_inspection(inspection)
    out.show_report(inspection, text, inspection.notes, ok=inspection.healthy, as_json=target.as_json)


def forecast(target: TargetOptions) -> None:
    """Predict when disk, connections, transaction IDs and sequences run out, and show unusual latency and errors.

    With --url, it uses the history that `matriarch serve` keeps, and adds a sample to it.
    Exits with 1 if there is a warning or a critical finding.
    """
    from matriarch.cli import insights_output as out
    from matriarch.cli.forecast_output import format_forecasts

    if target.name is not None:
        from matriarch.cli.kubernetes.monitor import Monitor, read_monitor

        forecasts = read_monitor(target.name, target.namespace, Monitor.forecasts)
    else:
        from matriarch.local.insights import forecast_database

        forecasts = out.read(forecast_database(target.require_url()), "Making the forecasts")
    ok = all(finding.severity == "info" for finding in forecasts.findings)
    out.show_report(forecasts, format_forecasts(forecasts), forecasts.notes, ok=ok, as_json=target.as_json)


def audit(target: TargetOptions) -> None:
    """Check TLS, roles, passwords, grants, encryption, the network and versions, and show a fix for each finding.

    Exits with 1 if there is a critical finding, or if the database cannot be read.
    """
    from matriarch.cli import insights_output as out

    if target.name is not None:
        from matriarch.cli.kubernetes.audit import audit_cluster

        result = audit_cluster(target.name, target.namespace)
    else:
        from matriarch.local.audit import audit_url

        result = out.read(audit_url(target.require_url()), "Auditing the database")
    sections = [out.format_findings(result.findings), "\n".join(map(console.printable, result.not_checked))]
    document = {"passed": result.passed, **msgspec.to_builtins(result)}
    out.show_report(document, "\n\n".join(filter(None, sections)), ok=result.passed, as_json=target.as_json)


def activity(
    target: TargetOptions,
    cancel: Annotated[
        str | None, typer.Option("--cancel", metavar="ID", help="Cancel the statement with this ID from the list.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Cancel without asking for confirmation.")] = False,
) -> None:
    """List the running statements, or cancel one.

    Shows the age, wait event and blockers of each, on all instances and without literal values. An ID stands for one
    execution, so --cancel leaves a later statement of the same process alone. An idle session that blocks others
    has no statement to cancel, so --cancel ends the session.
    """
    from matriarch.cli import running_statements as running

    if yes and cancel is None:
        terminal.usage("--yes needs --cancel.")
    database = running.InCluster(target.name, target.namespace) if target.name else running.AtUrl(target.require_url())
    if cancel is None:
        running.show(database, as_json=target.as_json)
    else:
        running.cancel(database, cancel, yes=yes, as_json=target.as_json)
