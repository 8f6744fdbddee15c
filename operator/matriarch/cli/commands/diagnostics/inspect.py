"""The `inspect` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import terminal
from matriarch.cli.commands.target import NO_DATABASE, Url, database_url
from matriarch.cli.options import Json, Name, Namespace, wants_json
from matriarch.reports.insights import Topic


def inspect(
    topic: Annotated[Topic, typer.Argument(help="size, connections, tables, indexes or integrity.", metavar="TOPIC")],
    name: Name = None,
    url: Url = None,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Show a database's size, connections, tables or indexes, or check its integrity.

    Exits with 1 if an integrity check fails.
    """
    from matriarch.cli import insights_output as out
    from matriarch.common.documents import to_document

    as_json, url = wants_json(output), database_url(name, url, namespace)
    if name is not None:
        from matriarch.cli.kubernetes import monitor

        inspection = monitor.inspect(name, namespace, topic)
    else:
        from matriarch.cli.standalone.insights import inspect_database

        work = out.with_printable_errors(inspect_database(url or terminal.usage(NO_DATABASE), topic))
        inspection = terminal.run(work, line=lambda: f"Inspecting {topic}", interrupted="nothing was changed")
    if as_json:
        out.show_document(to_document(inspection))
    else:
        out.show_text(out.format_inspection(inspection), inspection.notes)
    if not inspection.healthy:
        raise SystemExit(terminal.Exit.DEGRADED)
