"""The options of `matriarch serve`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal

import typer

from matriarch.cli.options import Endpoint, KeyFile, Store

Port = Annotated[int, typer.Option("--port", min=0, max=65535, help="Port to listen on, or 0 for any free one.")]
ProjectUrl = Annotated[
    str | None, typer.Option("--url", help="file:./dev.db or postgresql://…. Defaults to the project's database.")
]


@dataclass(frozen=True, kw_only=True, repr=False)
class ServeOptions:
    url: ProjectUrl = None
    store: Store = None
    port: Port = 3001
    listen: Annotated[
        str | None,
        typer.Option(metavar="ADDRESS", help="Also listen on this IP address, or 0.0.0.0 for all. Needs --token-file."),
    ] = None
    public_url: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Address at which a reverse proxy offers the dashboard. Needs --token-file."),
    ] = None
    token_file: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="File with a bearer token that opens the dashboard and the whole REST API."),
    ] = None
    continuous: Annotated[
        bool,
        typer.Option(
            "--continuous", help="Also store changes as they happen, for point-in-time recovery. Or BACKUP_CONTINUOUS."
        ),
    ] = False
    allow_restore: Annotated[
        bool,
        typer.Option("--allow-restore", help="Let callers restore backups. On localhost alone, they need no token."),
    ] = False
    allow_cancel: Annotated[
        bool, typer.Option("--allow-cancel", help="Let callers with the key or the token cancel running statements.")
    ] = False
    notify_url: Annotated[
        str | None, typer.Option(help="POST the result of each backup to this URL. Defaults to BACKUP_NOTIFY_URL.")
    ] = None
    migrations: Annotated[
        Path | None, typer.Option(help="Directory of the migrations. Defaults to the project's, or prisma/migrations.")
    ] = None
    tool: Annotated[
        Literal["prisma", "sql"] | None, typer.Option(help="Layout of that directory, as for `migrate`.")
    ] = None
    endpoint: Endpoint = None
    key_file: KeyFile = None
    unencrypted: Annotated[bool, typer.Option("--unencrypted", help="Store backups unencrypted.")] = False
