"""The `init` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli.options import Yes
from matriarch.cli.serve.options import ProjectUrl
from matriarch.settings.store_syntax import STORE_URL_HELP


def init(
    url: ProjectUrl = None,
    source: Annotated[
        str | None,
        typer.Option("--from", metavar="FILE:NAME", help="The setting to follow, such as .env.local:POSTGRES_URL."),
    ] = None,
    store: Annotated[
        str | None,
        typer.Option(help=f"An {STORE_URL_HELP}, or a directory. Defaults to one in ~/.local/share/matriarch."),
    ] = None,
    yes: Yes = False,
) -> None:
    """Set up the project in this folder, and take its first backup.

    It finds the database in the application's settings, in a Compose file or as a SQLite file, and asks if there are
    several. It saves the settings in matriarch.env, and makes a key outside the work tree. Before a bucket gets a
    backup, you confirm that you have saved that key. In a terminal, it offers continuous backups. Nothing is
    overwritten, and no backup is taken if a store already has one. Afterwards, backup, backups, restore, status,
    doctor, migrate, dashboard and serve need no options.

    \b
    Examples:
      matriarch init
      matriarch init --url file:./data/shop.db
    """
    from matriarch.cli.project.setup import set_up

    set_up(url, source, store, yes=yes)
