"""`matriarch writers`: compare and repair the writers of a multi-primary cluster, and move its home."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli.options import ClusterName, Json, Namespace, Timeout, Yes, wants_json
from matriarch.cli.tree import App

writers_app = App("Compare and repair writers, or move the home writer.")


@writers_app.command()
def home(
    name: ClusterName,
    to: Annotated[str | None, typer.Option("--to", help="The new home, such as w2.")] = None,
    namespace: Namespace = None,
    output: Json = "text",
    timeout: Timeout = 300,
) -> None:
    """Show the home writer, or move it and wait. A move disconnects the clients of the former home."""
    from matriarch.cli.kubernetes import writers

    writers.home(name, namespace, to, as_json=wants_json(output), timeout=timeout)


@writers_app.command()
def compare(name: ClusterName, namespace: Namespace = None, output: Json = "text", timeout: Timeout = 3600) -> None:
    """Compare the writers' rows now, and look for orphans. Writes continue.

    Exits with 1 if the writers differ, rows are orphaned, or the comparison fails.
    """
    from matriarch.cli.kubernetes import writers

    writers.compare(name, namespace, as_json=wants_json(output), timeout=timeout)


@writers_app.command()
def repair(
    name: ClusterName,
    source: Annotated[str, typer.Option("--from", help="The writer whose rows are kept, such as w1.")],
    yes: Yes = False,
    namespace: Namespace = None,
    output: Json = "text",
    timeout: Timeout = 86400,
) -> None:
    """Back up every writer, then give all of them the rows of one. Writes pause while the rows are compared and copied.

    Exits with 1 if the repair fails, or orphans remain.
    """
    from matriarch.cli.kubernetes import writers

    writers.repair(name, namespace, source, yes=yes, as_json=wants_json(output), timeout=timeout)
