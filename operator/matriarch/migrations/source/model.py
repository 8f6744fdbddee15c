"""Migrations as they were read from a folder. Pure."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import Literal

from matriarch.common.errors import NO_STEP, NextStep, Refused
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.statements import Engine

Tool = Literal["prisma", "sql"]
Layout = Literal[
    "plain",
    "Prisma",
    "Drizzle",
    "dbmate",
    "goose",
    "golang-migrate",
    "Flyway",
    "Diesel",
    "node-pg-migrate",
    "node-sqlite",
    "sql-migrate",
    "tern",
]
Kind = Literal[
    "versioned",  # runs once
    "baseline",  # on a new database, replaces the versioned migrations before it
    "repeatable",  # runs again when it has changed
    "before",  # runs at the start of every deploy that applies something
    "after",  # runs at the end of such a deploy
]
ForeignKeys = Literal[
    "on",
    "deferred",  # actions such as cascades run, and violations count only at the commit
    "off",  # no action runs
]


@dataclass(frozen=True, slots=True)
class MigrationFile:
    name: str
    text: str = field(repr=False)  # what the checksum covers: the whole file, including any byte order mark and CRLF
    transactional: bool = True  # False if the file has a no-transaction directive
    up_sql: str | None = field(default=None, repr=False)  # None: the whole text
    foreign_keys: ForeignKeys = "on"  # on SQLite, until the file sets the pragma
    may_cascade: bool = False  # "off" is a guess, so they are switched on if the file would leave orphans
    kind: Kind = "versioned"
    markers: Layout | None = None  # the tool whose section markers the file has
    has_down: bool = False  # the file has a down section with statements
    refusal: str | None = None  # why the file cannot run; this matters only while it is pending
    next_step: NextStep = NO_STEP  # after the refusal
    warning: str | None = None  # shown while it is pending
    ignored: str | None = None  # why its own tool would not run it
    unread_before_0_4: bool = False  # Matriarch before 0.4 skipped such a file silently
    created_at: int | None = None  # epoch milliseconds, by which Drizzle's history identifies the migration

    @property
    def sql(self) -> str:
        """What runs: the up section, on its original lines, with placeholders replaced."""
        return self.text.removeprefix("\ufeff") if self.up_sql is None else self.up_sql

    @property
    def runs_once(self) -> bool:
        return self.kind in ("versioned", "baseline")

    @property
    def checksum(self) -> str:
        return hashlib.sha256(self.text.encode()).hexdigest()

    def matches(self, checksum: str) -> bool:
        """Compare as Prisma does: line endings may differ, and its early releases left out each byte's leading zero."""
        unix = self.text.replace("\r\n", "\n")
        windows = unix.replace("\n", "\r\n")
        for text in (self.text, unix, windows):
            digest = hashlib.sha256(text.encode()).digest()
            unpadded = "".join(f"{byte:x}" for byte in digest)
            if checksum in (digest.hex(), unpadded):
                return True
        return False


@dataclass(frozen=True, slots=True)
class MigrationSource:
    tool: Tool
    files: tuple[MigrationFile, ...]  # in the order in which they apply
    provider: str | None = None  # from migration_lock.toml
    layout: Layout = "plain"
    warnings: tuple[str, ...] = ()  # about files that the folder's own tool ignores too
    refusals: tuple[str, ...] = ()  # about files that are neither migrations nor known to be ignored
    in_resource: bool = False  # it is that of a Migration, and not of the command

    def advise(self, cause: str, step: NextStep) -> str:
        """Return the text of a warning or a refusal for a plan."""
        return step.after(cause, in_resource=self.in_resource)

    def check_engine(self, engine: Engine) -> None:
        """Raise Refused (WrongProvider) if the migrations were written for another engine."""
        provider = "postgresql" if self.provider == "postgres" else self.provider
        if provider is not None and provider != engine:
            raise Refused(
                f"migration_lock.toml says that these migrations are for {self.provider}, but the database is "
                f"{engine}. Each engine needs its own migrations: change the provider in schema.prisma and create "
                "them in a new directory.",
                reason=MigrationReason.WRONG_PROVIDER,
            )


def bad_source(message: str, next_step: NextStep = NO_STEP) -> Refused:
    return Refused(message, reason=MigrationReason.BAD_SOURCE, next_step=next_step)
