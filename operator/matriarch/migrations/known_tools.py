"""Recognise the commands of the migration tools that Matriarch can test before a rehearsal."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path, PurePath

PRISMA_MIGRATIONS = Path("prisma/migrations")


@dataclass(frozen=True, slots=True)
class KnownTool:
    name: str
    programs: tuple[str, ...]
    deploy: tuple[str, ...]  # the subcommand that migrates
    status: tuple[str, ...]  # one that only reads the history
    deploy_only: tuple[str, ...]  # options that `status` lacks, and that do not choose the database
    history_tables: tuple[str, ...]
    history_column: str  # one that `status` selects
    sqlite_prefix: str | None  # what precedes an absolute path in its URLs; None if the application decides
    advice: str  # how to make it use DATABASE_URL
    records_each: bool = True  # whether it writes its history after each migration, and ignores unknown tables


KNOWN_TOOLS = (
    KnownTool(
        name="Alembic",
        programs=("alembic",),
        deploy=("upgrade",),
        status=("current",),
        deploy_only=(),
        history_tables=("alembic_version",),
        history_column="version_num",
        sqlite_prefix="sqlite:///",
        advice='In env.py, add config.set_main_option("sqlalchemy.url", os.environ["DATABASE_URL"].replace("%", "%%"))',
    ),
    KnownTool(
        name="Django",
        programs=("manage.py", "django-admin", "django"),
        deploy=("migrate",),
        status=("showmigrations",),
        deploy_only=("--noinput", "--no-input", "--fake", "--fake-initial", "--run-syncdb", "--prune"),
        history_tables=("django_migrations",),
        history_column="applied",
        sqlite_prefix="sqlite:///",
        advice='In the settings, use DATABASES = {"default": dj_database_url.config()}',
    ),
    KnownTool(
        name="Knex",
        programs=("knex",),
        deploy=("migrate:latest",),
        status=("migrate:currentVersion",),
        deploy_only=("--verbose",),
        history_tables=("knex_migrations",),
        history_column="name",
        sqlite_prefix=None,
        advice="In the knexfile, take the whole connection from process.env, and load dotenv without `override`",
    ),
    KnownTool(
        name="Prisma 8",
        programs=("prisma",),
        deploy=("db", "migrate"),
        status=("migration", "status"),
        deploy_only=("--advance-ref",),
        history_tables=("prisma_contract.marker", "_prisma_marker"),
        history_column="core_hash",
        sqlite_prefix="",
        advice="In prisma.config.ts, set db.connection to process.env.DATABASE_URL, and leave out --db",
        records_each=False,
    ),
)
TOOL_HISTORIES = frozenset({"schema_migrations", *(table for tool in KNOWN_TOOLS for table in tool.history_tables)})
"""Tables whose rows a tool may replace without any loss."""


def recognise_command(command: Sequence[str]) -> tuple[KnownTool, tuple[str, ...]] | None:
    """Return the command's tool, and the read-only command with the same launcher and options. Pure."""
    for tool in KNOWN_TOOLS:
        for start in reversed(range(1, len(command))):
            end = start + len(tool.deploy)
            programs = {PurePath(word).name.partition("@")[0] for word in command[:start]}
            if tuple(command[start:end]) == tool.deploy and not programs.isdisjoint(tool.programs):
                return tool, (*command[:start], *tool.status, *_shared_options(tool, command[end:]))
    return None


def _shared_options(tool: KnownTool, words: Sequence[str]) -> list[str]:
    """Keep each option with its value, because it may choose the database. Drop arguments such as `head`."""

    def is_shared(word: str) -> bool:
        return word.startswith("-") and word.partition("=")[0] not in tool.deploy_only

    return [
        word
        for previous, word in zip(("", *words), words, strict=False)
        if is_shared(word) or (is_shared(previous) and "=" not in previous and not word.startswith("-"))
    ]
