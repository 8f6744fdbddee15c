"""The `serve` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.terminal import show


def serve(
    options: ServeOptions,
    systemd: Annotated[
        bool, typer.Option("--systemd", help="Print a systemd unit that runs this command for the project.")
    ] = False,
) -> None:
    """Back up one database on a schedule, and serve its REST API and dashboard, without Kubernetes.

    It takes a backup at each time of BACKUP_SCHEDULE (default "0 2 * * *" in UTC, or "off"), makes up for a missed or
    failed one, and keeps them for BACKUP_RETENTION_DAYS (default 30). With --continuous, it also stores the changes
    every REPLICATION_SYNC_INTERVAL milliseconds (default 30000). Without a store, it takes no backups. The server
    listens only on localhost and asks for no token.
    """
    if systemd:
        from matriarch.cli.serve.systemd import project_unit

        show(project_unit(options))
        return
    from matriarch.cli.serve import server, settings

    server.run(settings.read_settings(options), options.port)
