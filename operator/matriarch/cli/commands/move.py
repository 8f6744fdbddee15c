"""The `move` command."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

import typer

from matriarch.cli.commands.migrate import ToolName
from matriarch.cli.options import Json, wants_json
from matriarch.cli.terminal import usage
from matriarch.common.console import note, printable
from matriarch.common.database_url import is_sqlite_url
from matriarch.settings.project import Project


def move(
    url: Annotated[
        str | None, typer.Option("--url", help="The SQLite database, such as file:./dev.db. Defaults to the project's.")
    ] = None,
    to: Annotated[
        str | None,
        typer.Option("--to", envvar="DATABASE_URL", help="postgresql:// URL of the target, as the tables' owner."),
    ] = None,
    migrations: Annotated[
        Path | None, typer.Option("--migrations", help="Create the schema first, from these PostgreSQL migrations.")
    ] = None,
    tool: ToolName = "prisma",
    create_schema: Annotated[
        bool, typer.Option("--create-schema", help="Derive missing tables, keys and indexes from the SQLite file.")
    ] = False,
    print_schema: Annotated[
        bool, typer.Option("--print-schema", help="Only print the SQL of --create-schema. Needs no server.")
    ] = False,
    names: Annotated[
        Literal["keep", "lower", "snake_case"],
        typer.Option("--names", help="How the target spells the source's names."),
    ] = "keep",
    rename: Annotated[
        list[str] | None,
        typer.Option("--rename", help="TABLE=NAME or TABLE.COLUMN=NAME: the name in the target. Can be repeated."),
    ] = None,
    unit: Annotated[
        list[str] | None,
        typer.Option(
            "--unit",
            help="TABLE.COLUMN=UNIT: the unit of numbers that become times or intervals, such as seconds, "
            "milliseconds, microseconds, nanoseconds or julian-days. Can be repeated.",
        ),
    ] = None,
    rounding: Annotated[
        list[str] | None,
        typer.Option(
            "--round", help="Allow rounding in this TABLE.COLUMN or TABLE, or in all with '*'. Can be repeated."
        ),
    ] = None,
    time_zone: Annotated[
        str | None,
        typer.Option("--time-zone", help="Zone of times without an offset that become timestamptz. Default: UTC."),
    ] = None,
    check: Annotated[bool, typer.Option("--dry-run", help="Only report what cannot move. Write nothing.")] = False,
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

    Every value is checked, and either all rows are moved or none. Exits with 1 if the check finds a problem, or
    if the source was written to during the move.
    """
    from matriarch.cli.standalone import move as standalone
    from matriarch.move.options import Options

    source = url or _project_file()
    if migrations is not None and (create_schema or print_schema):
        usage("The schema comes either from --migrations or from the SQLite file. Remove one of the options.")
    options = Options(
        check_only=check,
        verify=verify,
        skip=frozenset(skip or ()),
        replace=frozenset(replace or ()),
        disable_triggers=disable_triggers,
        create_schema=create_schema,
        units=standalone.parse_units(unit or []),
        rounding=frozenset(rounding or ()),
        zone=standalone.parse_zone(time_zone),
        renames=standalone.parse_assignments("--rename", rename or [], "TABLE=NAME or TABLE.COLUMN=NAME"),
        names=names,
    )
    if print_schema:
        standalone.print_schema(source, to, options, report=report, as_json=wants_json(output))
    elif to is None:
        usage("Name the target with --to or DATABASE_URL.")
    else:
        standalone.move(
            source, to, options, migrations=migrations, tool=tool, report=report, as_json=wants_json(output)
        )


def _project_file() -> str:
    project = Project.find()
    database = project.saved_database() if project.is_initialized else None
    if database is None or not is_sqlite_url(database.url):
        usage("Name the SQLite database with --url, or run this in a project that uses it.")
    note(printable(f"moving the database {database.address} from {database.file}"))
    return database.url
