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

    By default, it listens only on localhost, where the routes for backups, health, metrics, migrations and replication
    need no token. With --listen or --public-url, every route but /healthz needs the token of --token-file.
    `matriarch dashboard` opens the dashboard.

    \b
    Examples:
      matriarch serve --continuous
      matriarch serve --listen 0.0.0.0 --token-file serve.token --public-url https://db.example.com
      matriarch serve --systemd | sudo tee /etc/systemd/system/matriarch.service
    """
    from matriarch.serve.listening import Listening

    has_token = options.token_file is not None
    listening = Listening.parse(options.port, options.listen, options.public_url, has_token=has_token)
    if systemd:
        from matriarch.cli.serve.systemd import project_unit

        show(project_unit(options))
        return
    from matriarch.cli.serve import settings
    from matriarch.cli.serve.token_file import TokenFile
    from matriarch.serve import server

    token = TokenFile(options.token_file).current if options.token_file is not None else None
    if not terminal.run(server.serve(settings.read_settings(options), listening, token)):
        raise SystemExit(terminal.Exit.DEGRADED)
