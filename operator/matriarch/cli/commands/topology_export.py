"""The `topology export` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import terminal
from matriarch.cli.options import Json, wants_json


def export(
    sources: Annotated[
        list[str], typer.Option("--from", help="postgresql:// URL of the coordinator. For writers, repeat it for each.")
    ],
    to: Annotated[str, typer.Option("--to", help="postgresql:// URL of an ordinary database with the same tables.")],
    replace: Annotated[bool, typer.Option("--replace", help="Delete the target's rows, such as seed rows.")] = False,
    output: Json = "text",
) -> None:
    """Copy all rows back into an ordinary database.

    Stop the application, and deploy its migrations on the target first. Every table is compared before the commit, and
    either all rows are copied or none. The source is not changed.
    """
    from matriarch.common.progress import ProgressTracker
    from matriarch.sql.server import Server
    from matriarch.topology.export import run

    tracker, as_json = ProgressTracker(), wants_json(output)
    *origins, target = terminal.call_or_exit(lambda: [Server.from_url(url) for url in (*sources, to)])
    result = terminal.run(
        run.export(origins, target, tracker, replace=replace),
        line=lambda: f"{tracker.current}: {tracker.note}".removesuffix(": "),
        interrupted="either all rows were copied or none",
    )
    if as_json:
        terminal.show_json({"rows": result.rows, "warnings": result.warnings})
        return
    terminal.show(terminal.table(("TABLE", "ROWS"), ((name, f"{rows:,}") for name, rows in result.rows.items())))
    terminal.show(f"Copied and compared {sum(result.rows.values()):,} rows.")
    for warning in result.warnings:
        terminal.note(terminal.printable(f"warning: {warning}"))
