"""The `init` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli.options import Yes
from matriarch.cli.serve.options import ProjectUrl


def init(
    url: ProjectUrl = None,
    store: Annotated[
        str | None,
        typer.Option(help="An s3://, gs:// or azure:// URL, or a directory. Defaults to .matriarch/backups."),
    ] = None,
    yes: Yes = False,
) -> None:
    """Set up the project in this folder, and take its first backup.

    It finds the database in DATABASE_URL, .env, or the settings of Prisma, Django or Alembic. It makes a key, saves the
    settings in matriarch.env, and keeps keys and copies of data out of Git. Nothing is overwritten. Afterwards, backup,
    backups, restore, status, doctor, migrate, dashboard and serve need no options.
    """
    from matriarch.cli.project.setup import set_up

    set_up(url, store, yes=yes)
