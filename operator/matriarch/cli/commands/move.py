"""The `move` command."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli.options import Json, wants_json


def move(
    source: Annotated[str, typer.Option("--from", help="The SQLite database, such as file:./dev.db.")],
    to: Annotated[
        str, typer.Option("--to", envvar="DATABASE_URL", help="postgresql:// URL of the target, as the tables' owner.")
    ],
    migrations: Annotated[
        Path | None, typer.Option("--migrations", help="Create the schema first, from these PostgreSQL migrations.")
    ] = None,
    check: Annotated[bool, typer.Option("--check", help="Only report what cannot move. Write nothing.")] = False,
    report: Annotated[
        Path | None, typer.Option("--report", help="Write every finding to this file, one JSON object per line.")
    ] = None,
    skip: Annotated[
        list[str] | None, typer.Option("--skip", help="Leave out this TABLE or TABLE.COLUMN. Can be repeated.")
    ] = None,
    replace: Annotated[
        list[str] | None,
        typer.Option("--replace", help="Delete the target's rows in this table, or in all with '*'. Can be repeated."),
    ] = None,
    disable_triggers: Annotated[
        bool, typer.Option("--disable-triggers", help="Do not fire the target's triggers for the moved rows.")
    ] = False,
    verify: Annotated[
        bool, typer.Option("--verify/--no-verify", help="Read all rows back and compare checksums before the commit.")
    ] = True,
    output: Json = "text",
) -> None:
    """Copy the rows of a SQLite database into PostgreSQL.

    Every value is checked first, and either all rows are moved or none. Exits with 1 if the check finds a problem, or
    if the source was written to during the move.
    """
    from matriarch.cli.standalone import move as standalone
    from matriarch.move.plan import Options

    options = Options(
        check_only=check,
        verify=verify,
        skip=frozenset(skip or ()),
        replace=frozenset(replace or ()),
        disable_triggers=disable_triggers,
    )
    standalone.move(source, to, options, migrations=migrations, report=report, as_json=wants_json(output))
