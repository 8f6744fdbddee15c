"""The `demo` command."""

from __future__ import annotations

from typing import Annotated

import typer


def demo(
    serve: Annotated[
        bool, typer.Option("--serve/--no-serve", help="End by serving the dashboard until Ctrl-C.")
    ] = True,
    keep: Annotated[bool, typer.Option("--keep", help="Keep the sample's folder, to repeat the commands.")] = False,
) -> None:
    """Try a backup, a rehearsed migration, point-in-time recovery and the dashboard on a sample SQLite database.

    The demo shows each command that it runs. It works in a temporary folder, and uses none of your databases, keys or
    settings.
    """
    from matriarch.cli.demo import tour

    tour.run(serve=serve, keep=keep)
