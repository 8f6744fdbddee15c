"""The `migrate` commands."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from matriarch.cli.options import Endpoint, Json, KeyFile, OutputOptions, StoreOptions, Yes, wants_json
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App

if TYPE_CHECKING:
    from matriarch.cli.standalone.migrate import Target

migrate_app = App("Check and deploy schema migrations.")

_URL_HELP = "file:./dev.db or postgresql://…, as in Prisma's DATABASE_URL."
_DEFAULT_DIRECTORY = Path("prisma/migrations")
_PASS_ON = {"allow_extra_args": True, "ignore_unknown_options": True}
_MAX_TIMEOUT = 2_000_000  # seconds; PostgreSQL's timeouts are 32-bit milliseconds

Url = Annotated[str | None, typer.Option("--url", help=f"{_URL_HELP} Defaults to that variable.")]
ExplicitUrl = Annotated[str, typer.Option("--url", help=f"{_URL_HELP} That variable is never used instead.")]
Directory = Annotated[Path, typer.Option("--migrations", help="Directory of the migrations.")]
ToolName = Annotated[
    Literal["prisma", "sql"],
    typer.Option(
        "--tool",
        help="prisma: one folder with a migration.sql each. sql: numbered files, or a folder of Drizzle, dbmate, "
        "goose, golang-migrate, Flyway, Diesel or node-pg-migrate.",
    ),
]
Placeholders = Annotated[
    list[str] | None,
    typer.Option("--placeholder", metavar="NAME=VALUE", help="Value of ${NAME} for Flyway or goose. Can be repeated."),
]


@dataclass(frozen=True, kw_only=True, repr=False)
class MigrationOptions(OutputOptions):
    migrations: Directory = _DEFAULT_DIRECTORY
    tool: ToolName = "prisma"
    placeholder: Placeholders = None

    def target(self, url: str) -> Target:
        from matriarch.cli.standalone.migrate import Target

        parts = [placeholder.partition("=") for placeholder in self.placeholder or []]
        if not all(name and sign for name, sign, _ in parts):
            usage("--placeholder takes NAME=VALUE.")
        return Target(url, self.migrations, self.tool, {name: value for name, _, value in parts})


def required_url(url: str | None) -> str:
    return url or os.environ.get("DATABASE_URL") or usage("No database is given. Add --url, or export DATABASE_URL.")


@migrate_app.command()
def status(*, url: Url = None, options: MigrationOptions) -> None:
    """Compare the migrations with the database, and list the risky statements of the pending ones.

    Exits with 1 if a migration is pending, failed, changed or missing.
    """
    from matriarch.cli.standalone import migrate

    migrate.status(options.target(required_url(url)), as_json=options.as_json)


@migrate_app.command()
def deploy(
    *,
    url: Url = None,
    options: MigrationOptions,
    store: Annotated[
        str | None,
        typer.Option(help="Where to store the backup: an s3://, gs:// or azure:// URL, or a directory."),
    ] = None,
    no_backup: Annotated[bool, typer.Option("--no-backup", help="Deploy without a backup.")] = False,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    unencrypted: Annotated[bool, typer.Option("--unencrypted", help="Do not encrypt the backup.")] = False,
    rehearse: Annotated[
        bool, typer.Option("--rehearse", help="Run the migrations on a copy restored from the backup first.")
    ] = False,
    scratch: Annotated[Path | None, typer.Option(help="Directory for temporary copies. Defaults to TMPDIR.")] = None,
    allow_destructive: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Let this migration destroy data. Can be repeated.")
    ] = None,
    allow_missing: Annotated[
        bool, typer.Option("--allow-missing", help="Deploy although the files of applied migrations are missing.")
    ] = False,
    lock_timeout: Annotated[
        float, typer.Option(min=0, max=_MAX_TIMEOUT, help="Seconds that a statement may wait for a lock. 0: no limit.")
    ] = 10,
    statement_timeout: Annotated[
        float, typer.Option(min=0, max=_MAX_TIMEOUT, help="Seconds that a statement may run. 0: no limit.")
    ] = 3600,
    wait_timeout: Annotated[float, typer.Option(min=0, help="Seconds to wait for another deploy to finish.")] = 600,
) -> None:
    """Back up the database and apply the pending migrations.

    Needs --store or --no-backup.
    """
    if (store is not None) == no_backup:
        usage("Give either --store, to back up the database before it is changed, or --no-backup.")
    if rehearse and no_backup:
        usage("--rehearse restores the backup, so it needs --store instead of --no-backup.")
    from matriarch.cli.standalone import migrate
    from matriarch.migrations.database import Timeouts

    target = options.target(required_url(url))
    backup = None
    if store is not None:
        from matriarch.cli.standalone.migration_backup import MigrationBackup

        destination = StoreOptions(store=store, endpoint=endpoint, key_file=key_file)
        backup = MigrationBackup(destination, unencrypted=unencrypted, scratch=scratch)
    migrate.deploy(
        target,
        backup,
        rehearse=rehearse,
        allow_destructive=allow_destructive or [],
        allow_missing=allow_missing,
        timeouts=Timeouts(lock_timeout, statement_timeout, wait_timeout),
        as_json=options.as_json,
    )


@migrate_app.command()
def resolve(
    *,
    applied: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Record this failed or pending migration as applied.")
    ] = None,
    rolled_back: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Record this failed migration as undone, so that it runs again."),
    ] = None,
    pending: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Let this file run, although it is skipped or another tool records it."),
    ] = None,
    url: Url = None,
    options: MigrationOptions,
) -> None:
    """Correct the history, as after a failed migration.

    No migration is run or undone. Each option can be repeated.
    """
    if not (applied or rolled_back or pending):
        usage("Give --applied NAME, --rolled-back NAME or --pending NAME.")
    from matriarch.cli.standalone import migrate
    from matriarch.migrations.resolve import Resolution

    given: dict[Resolution, list[str] | None] = {"applied": applied, "rolled-back": rolled_back, "pending": pending}
    migrate.resolve(
        options.target(required_url(url)),
        [(name, resolution) for resolution, names in given.items() for name in names or []],
        as_json=options.as_json,
    )


@migrate_app.command()
def adopt(
    *,
    up_to: Annotated[
        str | None, typer.Option(metavar="NAME", help="Read no history: this is the last migration that was applied.")
    ] = None,
    table: Annotated[
        str | None, typer.Option(metavar="[SCHEMA.]NAME", help="The other tool's history table. Detected by default.")
    ] = None,
    allow_missing: Annotated[
        bool, typer.Option("--allow-missing", help="Adopt although the history has entries without a file.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be recorded.")] = False,
    url: Url = None,
    options: MigrationOptions,
) -> None:
    """Take over an existing database from another migration tool.

    No migration is run. Exits with 1 if a migration is failed or dirty, and needs resolve.
    """
    if up_to is not None and (table is not None or allow_missing):
        usage("--up-to reads no history table. Leave out --table and --allow-missing.")
    from matriarch.cli.standalone import migrate

    migrate.adopt(
        options.target(required_url(url)),
        up_to=up_to,
        table=table,
        allow_missing=allow_missing,
        dry_run=dry_run,
        as_json=options.as_json,
    )


@migrate_app.command()
def reset(url: ExplicitUrl, options: MigrationOptions, yes: Yes = False) -> None:
    """Erase a development database and apply all migrations again.

    The database must have been marked with mark-development.
    """
    from matriarch.cli.standalone import migrate

    migrate.reset(options.target(url), yes=yes, as_json=options.as_json)


@migrate_app.command()
def mark_development(
    url: ExplicitUrl,
    remove: Annotated[bool, typer.Option("--remove", help="Remove the mark.")] = False,
    output: Json = "text",
) -> None:
    """Mark a database as disposable, which allows reset.

    The mark is not valid for a database that is restored or moved from this one.
    """
    from matriarch.cli.standalone import migrate

    migrate.mark_development(url, marked=not remove, as_json=wants_json(output))


@migrate_app.command(context_settings=_PASS_ON)
def dev(context: typer.Context, url: Url = None, migrations: Directory = _DEFAULT_DIRECTORY) -> None:
    """Create a migration from schema changes, with the project's own `prisma migrate dev`.

    Other arguments, such as --name, are passed to Prisma.
    """
    from matriarch.cli.standalone.migration_prisma import run_prisma

    run_prisma(["migrate", "dev", *context.args], url, migrations)


@migrate_app.command(context_settings=_PASS_ON)
def generate(context: typer.Context, url: Url = None, migrations: Directory = _DEFAULT_DIRECTORY) -> None:
    """Generate Prisma Client, with the project's own `prisma generate`.

    Other arguments are passed to Prisma.
    """
    from matriarch.cli.standalone.migration_prisma import run_prisma

    run_prisma(["generate", *context.args], url, migrations)
