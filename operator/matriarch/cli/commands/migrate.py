"""The `migrate` commands."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from matriarch.cli.options import Json, OutputOptions, StoreOptions, Unencrypted, Yes, wants_json
from matriarch.cli.terminal import confirm, usage
from matriarch.cli.tree import App

if TYPE_CHECKING:
    from matriarch.cli.standalone.migrate import Target
    from matriarch.cli.standalone.migration_check_copy import CheckedData
    from matriarch.migrations.database import Timeouts
    from matriarch.migrations.other_tools.local_command import LocalCommand

migrate_app = App("Check and deploy schema migrations.")

_URL_HELP = "file:./dev.db or postgresql://…, as in Prisma's DATABASE_URL."
_DEFAULT_DIRECTORY = Path("prisma/migrations")
_PASS_ON = {"allow_extra_args": True, "ignore_unknown_options": True}
_MAX_TIMEOUT = 2_000_000  # seconds; PostgreSQL's timeouts are 32-bit milliseconds

Url = Annotated[str | None, typer.Option("--url", help=f"{_URL_HELP} Defaults to the project's.")]
ExplicitUrl = Annotated[str, typer.Option("--url", help=f"{_URL_HELP} That variable is never used instead.")]
Directory = Annotated[Path, typer.Option("--migrations", help="Directory of the migrations.")]
_TOOL_HELP = (
    "prisma: one folder with a migration.sql each. sql: numbered files, or a folder of Drizzle, dbmate, goose, "
    "golang-migrate, Flyway, Diesel or node-pg-migrate."
)
ToolName = Annotated[Literal["prisma", "sql"], typer.Option("--tool", help=_TOOL_HELP)]
ProjectDirectory = Annotated[
    Path | None, typer.Option("--migrations", help="Directory of the migrations. Defaults to the project's.")
]
Placeholders = Annotated[
    list[str] | None,
    typer.Option("--placeholder", metavar="NAME=VALUE", help="Value of ${NAME} for Flyway or goose. Can be repeated."),
]


@dataclass(frozen=True, kw_only=True, repr=False)
class MigrationOptions(OutputOptions):
    migrations: ProjectDirectory = None
    tool: Annotated[Literal["prisma", "sql"] | None, typer.Option("--tool", help=_TOOL_HELP)] = None
    placeholder: Placeholders = None

    def target(self, url: str) -> Target:
        from matriarch.cli.standalone.migration_project import choose_files

        return choose_files(url, self.migrations, self.tool, self.placeholder or [])


@dataclass(frozen=True, kw_only=True, repr=False)
class ApplyOptions(StoreOptions):
    """What `check` and `deploy` share."""

    command: Annotated[
        list[str] | None, typer.Argument(metavar="[-- COMMAND]", help="With --tool command. It gets DATABASE_URL.")
    ] = None
    url: Url = None
    migrations: ProjectDirectory = None
    tool: Annotated[
        Literal["prisma", "sql", "command"] | None,
        typer.Option("--tool", help=f"{_TOOL_HELP} command: any other tool. Detected by default."),
    ] = None
    placeholder: Placeholders = None
    scratch: Annotated[Path | None, typer.Option(help="Directory for temporary copies. Defaults to TMPDIR.")] = None
    allow_destructive: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME[:OBJECT]", help="Let this migration destroy this object, or any. Can be repeated."),
    ] = None
    allow_missing: Annotated[
        bool, typer.Option("--allow-missing", help="Continue although the files of applied migrations are missing.")
    ] = False
    lock_timeout: Annotated[
        float, typer.Option(min=0, max=_MAX_TIMEOUT, help="Seconds that a statement may wait for a lock. 0: no limit.")
    ] = 10
    statement_timeout: Annotated[
        float, typer.Option(min=0, max=_MAX_TIMEOUT, help="Seconds that a statement or COMMAND may run. 0: no limit.")
    ] = 3600
    yes: Yes = False

    def choose(self, url: str, timeouts: Timeouts) -> Target | LocalCommand:
        from matriarch.cli.standalone.migration_project import choose_command, choose_files

        command = choose_command(url, self.migrations, self.tool, self.command or [], timeouts)
        tool = None if self.tool == "command" else self.tool
        return command or choose_files(url, self.migrations, tool, self.placeholder or [])


@dataclass(frozen=True, kw_only=True, repr=False)
class DeployOptions(ApplyOptions):
    unencrypted: Annotated[bool, typer.Option("--unencrypted", help="Do not encrypt the backup.")] = False


@dataclass(frozen=True, kw_only=True, repr=False)
class CheckCommandOptions(ApplyOptions):
    backup: Annotated[
        str | None, typer.Option("--backup", help="Check on this backup, or latest, and not on the database itself.")
    ] = None
    allow_unencrypted: Unencrypted = False
    database: Annotated[str | None, typer.Option(help="The database to check, if the backup has several.")] = None
    empty: Annotated[
        Literal["postgresql", "sqlite"] | None, typer.Option(help="Check on an empty database of this engine.")
    ] = None
    output: Annotated[Literal["text", "json", "markdown"], typer.Option("--output", "-o", help="Output format.")] = (
        "text"
    )

    def __post_init__(self) -> None:
        if self.empty and (self.store or self.url):
            usage("--empty uses no data. Leave out --store and --url.")


def required_url(url: str | None) -> str:
    from matriarch.settings.project import Project

    return Project.find().require_database(url).url


@migrate_app.command()
def status(*, url: Url = None, options: MigrationOptions) -> None:
    """Compare the migrations with the database, and list the risky statements of the pending ones.

    Exits with 1 if a migration is pending, failed, changed or missing.
    """
    from matriarch.cli.standalone import migrate

    migrate.status(options.target(required_url(url)), as_json=options.as_json)


@migrate_app.command()
def check(
    *,
    options: CheckCommandOptions,
    new: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="On an empty database, a migration that is not deployed. Can be repeated."),
    ] = None,
    show_errors: Annotated[
        bool, typer.Option("--show-errors", help="Print errors and COMMAND's output to stderr. They may quote rows.")
    ] = False,
    no_backup: Annotated[
        bool, typer.Option("--no-backup", help="Do not back up the real database before an unknown COMMAND runs.")
    ] = False,
) -> None:
    """Rehearse the pending migrations on a copy, and change nothing.

    The copy is taken from the database. If that is out of reach, or the store is another database's, it is restored
    from the newest backup. With neither, it is empty. Exits with 1 if a migration fails or loses data.

    \b
    Examples:
      matriarch migrate check
      matriarch migrate check --tool sql --migrations drizzle
    """
    from matriarch.cli.standalone import migration_check
    from matriarch.cli.standalone.migration_command import confirm_rehearsal
    from matriarch.migrations.check import CheckOptions
    from matriarch.migrations.database import Timeouts
    from matriarch.migrations.other_tools.local_command import LocalCommand

    data = _checked_data(options)
    timeouts = Timeouts(options.lock_timeout, options.statement_timeout)
    migrations = options.choose(data.url or "", timeouts)
    if isinstance(migrations, LocalCommand):
        if new:
            usage("--new needs SQL files. To see what a command destroys, check it with --store or --url.")
        confirm_rehearsal(migrations, yes=options.yes)
    rules = CheckOptions(
        allow_destructive=options.allow_destructive or [],
        allow_missing=options.allow_missing,
        new=new or [],
        timeouts=timeouts,
        scratch=options.scratch,
        echo=sys.stderr.write if show_errors else None,
    )
    migration_check.check(data, migrations, rules, options.output, backs_up=not no_backup)


def _checked_data(options: CheckCommandOptions) -> CheckedData:
    from matriarch.cli.standalone.context import StoreAccess
    from matriarch.cli.standalone.migration_check_copy import CheckedData
    from matriarch.common.database_url import is_sqlite_url, sqlite_path
    from matriarch.settings.project import Project

    if options.empty:
        return CheckedData(engine=options.empty)
    project = Project.find()
    if options.store or options.backup or (options.url is None and project.may_have_backups):
        named = project.database(options.url, quiet=True)
        access = StoreAccess.for_reading(options, options.backup or "latest")
        url = named.url if named else None
        only_backup = bool(options.backup or options.database)
        return CheckedData(access=access, url=url, only_backup=only_backup, database=options.database)
    if (database := project.database(options.url)) is None:
        return CheckedData()
    if database.file and is_sqlite_url(database.url) and not sqlite_path(database.url).exists():  # a fresh clone
        return CheckedData(engine="sqlite")
    return CheckedData(url=database.url)


@migrate_app.command()
def deploy(
    *,
    options: DeployOptions,
    no_backup: Annotated[bool, typer.Option("--no-backup", help="Deploy without a backup.")] = False,
    rehearse: Annotated[
        bool | None,
        typer.Option(
            "--rehearse/--no-rehearse",
            help="Run the migrations on a copy restored from the backup first. By default, a COMMAND is rehearsed, "
            "and so are files that may change existing data.",
        ),
    ] = None,
    wait_timeout: Annotated[float, typer.Option(min=0, help="Seconds to wait for another deploy to finish.")] = 600,
) -> None:
    """Back up the database, rehearse the pending migrations if they may change data, and apply them.

    Needs a store or --no-backup.

    \b
    Examples:
      matriarch migrate deploy
      matriarch migrate deploy --allow-destructive 3_cleanup:guest.note --yes
      matriarch migrate deploy --tool command -- alembic upgrade head
    """
    from matriarch.settings.project import Project

    project = Project.find()
    has_both = no_backup and options.store
    has_neither = not (no_backup or options.store or project.has_store)
    if has_both or has_neither:
        usage("Give either --store, to back up the database before it is changed, or --no-backup.")
    if rehearse and no_backup:
        usage("--rehearse restores the backup, so it needs --store instead of --no-backup.")
    from matriarch.cli.standalone import migrate
    from matriarch.migrations.database import Timeouts

    database = project.require_database(options.url)
    allowed = options.allow_destructive or []
    timeouts = Timeouts(options.lock_timeout, options.statement_timeout, wait_timeout)
    migrations = options.choose(database.url, timeouts)
    backup = None
    is_unguarded = not isinstance(migrations, migrate.Target) and (no_backup or rehearse is False)
    if database.file and (allowed or is_unguarded):
        confirm(f"The migrations may destroy data in {database.address}. Continue?", yes=options.yes)
    if not no_backup:
        from matriarch.cli.standalone.migration_backup import MigrationBackup

        backup = MigrationBackup(options, options.scratch)
    if isinstance(migrations, migrate.Target):
        migrate.deploy(
            migrations,
            backup,
            rehearse=rehearse,
            allow_destructive=allowed,
            allow_missing=options.allow_missing,
            timeouts=timeouts,
            as_json=options.as_json,
        )
        return
    from matriarch.cli.standalone import migration_command

    if not is_unguarded:
        migration_command.confirm_rehearsal(migrations, yes=options.yes)
    migration_command.deploy(
        database.url, migrations, backup, rehearse=rehearse, allow_destructive=allowed, as_json=options.as_json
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
    accept_edit: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Accept the edited file of this applied migration.")
    ] = None,
    accept_missing: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Accept that this applied migration has no file. '*': all that have none."),
    ] = None,
    url: Url = None,
    options: MigrationOptions,
) -> None:
    """Correct the history, as after a failed migration, an edit or a squash.

    No migration is run or undone. Each option can be repeated.
    """
    if not (applied or rolled_back or pending or accept_edit or accept_missing):
        usage("Give --applied, --rolled-back, --pending, --accept-edit or --accept-missing, with a migration's name.")
    from matriarch.cli.standalone import migrate
    from matriarch.migrations.resolve import Resolution

    requested: dict[Resolution, list[str] | None] = {
        "applied": applied,
        "rolled-back": rolled_back,
        "pending": pending,
        "accept-edit": accept_edit,
        "accept-missing": accept_missing,
    }
    migrate.resolve(
        options.target(required_url(url)),
        [(name, resolution) for resolution, names in requested.items() for name in names or []],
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
