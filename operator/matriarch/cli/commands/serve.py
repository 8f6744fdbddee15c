"""The `serve` command."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli.commands.migrate import ToolName, Url, required_url
from matriarch.cli.options import Endpoint, KeyFile, RequiredStore

Port = Annotated[
    int, typer.Option("--port", min=0, max=65535, help="Port on the loopback interface, or 0 for any free one.")
]


def serve(
    *,
    url: Url = None,
    store: RequiredStore,
    migrations: Annotated[
        Path | None,
        typer.Option("--migrations", help="Directory of the migrations. Defaults to prisma/migrations, if it exists."),
    ] = None,
    tool: ToolName = "prisma",
    port: Port = 3001,
    allow_restore: Annotated[
        bool, typer.Option("--allow-restore", help="Let every program on this machine restore backups.")
    ] = False,
    allow_cancel: Annotated[
        bool, typer.Option("--allow-cancel", help="Let every program on this machine cancel running statements.")
    ] = False,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    unencrypted: Annotated[bool, typer.Option("--unencrypted", help="Store backups unencrypted.")] = False,
) -> None:
    """Serve the REST API and the dashboard for one database, without Kubernetes.

    The server listens only on localhost and asks for no token. It takes a backup at each time of BACKUP_SCHEDULE
    (default "0 2 * * *" in UTC, or "off"), and keeps those backups for BACKUP_RETENTION_DAYS (default 30).
    """
    url = required_url(url)
    from matriarch.cli.serve import server, settings

    server.run(
        settings.Settings(
            url=url.strip().strip("\"'"),
            store=settings.prepare_store(store, endpoint),
            backups=settings.backup_policy(os.environ, key_file or [], unencrypted=unencrypted),
            migrations=settings.migrations_directory(migrations),
            tool=tool,
            allow_restore=allow_restore,
            allow_cancel=allow_cancel,
        ),
        port,
    )
