"""The `serve` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import terminal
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
    every REPLICATION_SYNC_INTERVAL milliseconds (default 30000). Without a store, it takes no backups.

    It listens only on localhost. The routes for backups, health, migrations and replication need no token. For the
    others, use --token-file. `matriarch dashboard` opens the dashboard.

    \b
    Examples:
      matriarch serve --continuous
      matriarch serve --systemd | sudo tee /etc/systemd/system/matriarch.service
    """
    if systemd:
        from matriarch.cli.serve.systemd import project_unit

        show(project_unit(options))
        return
    from matriarch.cli.serve import settings
    from matriarch.cli.serve.token_file import read_token
    from matriarch.serve import server

    token = read_token(options.token_file) if options.token_file is not None else None
    if not terminal.run(server.serve(settings.read_settings(options), options.port, token)):
        raise SystemExit(terminal.Exit.DEGRADED)
