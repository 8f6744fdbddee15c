"""The `logs` command."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

import typer

from matriarch.cli import terminal
from matriarch.cli.options import ClusterName, Json, Namespace, wants_json


def logs(
    name: ClusterName,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing, also from new Pods.")] = False,
    instance: Annotated[
        str | None, typer.Option("--instance", "-i", help="Only this Pod, such as orders-2, or just 2.")
    ] = None,
    since: Annotated[
        str | None, typer.Option(help="Only lines newer than a duration such as 10m, 2h or 1d, or than a time.")
    ] = None,
    level: Annotated[str, typer.Option(help="Lowest level: debug, info, warning, error or critical.")] = "debug",
    tail: Annotated[int, typer.Option(min=1, max=100_000, help="Most lines to show from each container.")] = 1000,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Show the logs of a cluster's instances, poolers and Jobs, merged by time.

    With `-o json`, each line is one object. Exits with 4 if a Pod's log cannot be read.
    """
    from matriarch.cli.kubernetes import log_entries
    from matriarch.cli.kubernetes import logs as commands
    from matriarch.cli.time_option import parse_time_option

    commands.logs(
        name,
        namespace,
        instance=instance,
        since=None if since is None else parse_time_option(since, datetime.now(UTC), "--since"),
        level=log_entries.level_named(level)
        or terminal.usage(f"--level must be one of {', '.join(log_entries.LEVELS)}, not {level}."),
        tail=tail,
        follow=follow,
        as_json=wants_json(output),
    )
