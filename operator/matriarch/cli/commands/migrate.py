"""The `migrate` commands."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Literal

import typer

from matriarch.cli.options import Endpoint, Json, KeyFile, wants_json
from matriarch.cli.terminal import usage

migrate_app = typer.Typer(help="Check and deploy schema migrations.", no_args_is_help=True, rich_markup_mode=None)

_URL_HELP = "file:./dev.db or postgresql://…, as in Prisma's DATABASE_URL."
_DEFAULT_DIRECTORY = Path("prisma/migrations")
_PASS_ON = {"allow_extra_args": True, "ignore_unknown_options": True}
_MAX_TIMEOUT = 2_000_000  # seconds; PostgreSQL's timeouts are 32-bit milliseconds

Url = Annotated[str | None, typer.Option("--url", help=f"{_URL_HELP} Defaults to that variable.")]
ExplicitUrl = Annotated[str, typer.Option("--url", help=f"{_URL_HELP} That variable is never used instead.")]
Directory = Annotated[Path, typer.Option("--migrations", help="Directory of the migrations.")]
ToolName = Annotated[
    Literal["prisma", "sql"],
    typer.Option("--tool", help="prisma: one folder with a migration.sql each. sql: numbered files."),
]


def _database_url(url: str | None) -> str:
    return url or os.environ.get("DATABASE_URL") or usage("No database is given. Add --url, or export DATABASE_URL.")


@migrate_app.command()
def status(
    url: Url = None, migrations: Directory = _DEFAULT_DIRECTORY, tool: ToolName = "prisma", output: Json = "text"
) -> None:
    """Compare the migrations with the database, and list the risky statements of the pending ones.

    Exits with 1 if a migration is pending, failed, changed or missing.
    """
    from matriarch.cli.standalone import migrate

    migrate.status(migrate.Target(_database_url(url), migrations, tool), as_json=wants_json(output))


@migrate_app.command()
def deploy(
    *,
    url: Url = None,
    migrations: Directory = _DEFAULT_DIRECTORY,
    tool: ToolName = "prisma",
    store: Annotated[
        str | None,
        typer.Option(help="Where to store the backup: s3://bucket/prefix, gs://bucket/prefix or a directory."),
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
    output: Json = "text",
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

    target = migrate.Target(_database_url(url), migrations, tool)
    backup = None
    if store is not None:
        from matriarch.cli.standalone.migration_backup import MigrationBackup

        backup = MigrationBackup(store, endpoint, key_file or [], unencrypted=unencrypted, scratch=scratch)
    migrate.deploy(
        target,
        backup,
        rehearse=rehearse,
        allow_destructive=[Path(name).name.removesuffix(".sql") for name in allow_destructive or []],
        allow_missing=allow_missing,
        timeouts=Timeouts(lock_timeout, statement_timeout, wait_timeout),
        as_json=wants_json(output),
    )


@migrate_app.command()
def resolve(
    applied: Annotated[
        str | None, typer.Option(metavar="NAME", help="Record this failed or pending migration as applied.")
    ] = None,
    rolled_back: Annotated[
        str | None, typer.Option(metavar="NAME", help="Record this failed migration as undone, so that it runs again.")
    ] = None,
    url: Url = None,
    migrations: Directory = _DEFAULT_DIRECTORY,
    tool: ToolName = "prisma",
    output: Json = "text",
) -> None:
    """Correct the history after a failed migration, or give an existing database its baseline.

    No migration is run or undone.
    """
    if (applied is None) == (rolled_back is None):
        usage("Give either --applied NAME or --rolled-back NAME.")
    from matriarch.cli.standalone import migrate

    migrate.resolve(
        migrate.Target(_database_url(url), migrations, tool),
        Path(applied or rolled_back or "").name.removesuffix(".sql"),
        "applied" if applied else "rolled-back",
        as_json=wants_json(output),
    )


@migrate_app.command()
def reset(
    url: ExplicitUrl,
    migrations: Directory = _DEFAULT_DIRECTORY,
    tool: ToolName = "prisma",
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: Json = "text",
) -> None:
    """Erase a development database and apply all migrations again.

    The database must have been marked with mark-development.
    """
    from matriarch.cli.standalone import migrate

    migrate.reset(migrate.Target(url, migrations, tool), yes=yes, as_json=wants_json(output))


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
