"""The `activity` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import terminal
from matriarch.cli.commands.target import NO_DATABASE, Url, database_url
from matriarch.cli.options import Json, Name, Namespace, wants_json


def activity(
    name: Name = None,
    *,
    url: Url = None,
    cancel: Annotated[
        str | None, typer.Option("--cancel", metavar="ID", help="Cancel the statement with this ID from the list.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Cancel without asking for confirmation.")] = False,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """List the running statements, or cancel one.

    Shows the age, wait event and blockers of each, on all instances and without literal values. An ID stands for one
    execution, so --cancel leaves a later statement of the same process alone.
    """
    from matriarch.cli import running_statements as running

    as_json, url = wants_json(output), database_url(name, url, namespace)
    if yes and cancel is None:
        terminal.usage("--yes needs --cancel.")
    target = running.InCluster(name, namespace) if name else running.AtUrl(url or terminal.usage(NO_DATABASE))
    if cancel is None:
        running.show(target, as_json=as_json)
    else:
        running.cancel(target, cancel, yes=yes, as_json=as_json)
