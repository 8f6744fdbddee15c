"""The interface between the migration runner and a database engine."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from matriarch.common.errors import Unavailable
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.protections import restore_advice
from matriarch.migrations.history import HistoryRow
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.steps import StatementGroup
from matriarch.sql.lock_holders import MIGRATION_LOCK_HOLDER, describe_migration_lock

if TYPE_CHECKING:
    from matriarch.migrations.comparison.state import ValueReader

log = logging.getLogger(__name__)

LOCK_MODES = (
    "AccessShareLock",
    "RowShareLock",
    "RowExclusiveLock",
    "ShareUpdateExclusiveLock",
    "ShareLock",
    "ShareRowExclusiveLock",
    "ExclusiveLock",
    "AccessExclusiveLock",
    "DatabaseWriteLock",
)
"""From the weakest to the strongest. The last is SQLite's only lock."""


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Limits in seconds. 0 switches off the lock or statement timeout."""

    lock: float = 10.0  # for a statement to get a lock; the application's queries queue behind it meanwhile
    statement: float = 3600.0
    deploy_lock: float = 600.0  # for another deploy to finish


@dataclass(frozen=True, slots=True)
class Lock:
    mode: str  # one of LOCK_MODES
    table: str | None = None

    @property
    def description(self) -> str:
        return f"{self.mode} on {self.table}" if self.table else self.mode

    def strength(self) -> int:
        return LOCK_MODES.index(self.mode)


@dataclass(frozen=True, slots=True)
class Column:
    name: str
    id: int | None = None  # PostgreSQL's attnum, which survives a rename


@dataclass(frozen=True, slots=True)
class Table:
    schema: str  # empty for SQLite
    name: str
    columns: tuple[Column, ...]
    id: int | None = None  # PostgreSQL's OID, which survives a rename

    @property
    def label(self) -> str:
        return self.name if self.schema in ("", "public") else f"{self.schema}.{self.name}"


@dataclass(frozen=True, slots=True)
class StepResult:
    lock: Lock | None = None  # if locks were observed, the strongest on a table that existed before the step
    warnings: tuple[str, ...] = ()
    losses: tuple[Loss, ...] = ()  # those that the step was allowed


@dataclass
class StepError(Exception):
    """A step failed. If it was transactional, it was rolled back, unless `uncertain` is set."""

    reason: MigrationReason
    message: str  # the database's own, without row data
    line: int | None = None
    uncertain: bool = False  # the connection was lost while the step may have been committing
    needs_commits: bool = False  # the statements cannot share a transaction, and the attempt has left no trace
    refuses_transaction: bool = False  # PostgreSQL runs this statement only outside a transaction
    needs_cascades: bool = False  # SQLite: without foreign key actions, the step would have left orphans
    losses: tuple[Loss, ...] = ()  # those that the step was not allowed
    has_run: bool = True  # False if the step was refused beforehand


def refuse_losses(step: StatementGroup, losses: Sequence[Loss], *, has_run: bool = True) -> None:
    """Raise StepError unless the step is allowed all of them."""
    if refused := tuple(dict.fromkeys(loss for loss in losses if not step.allowance.covers(loss.object_name))):
        verb = "has destroyed" if has_run and not step.transactional else "would destroy"
        lost = ", ".join(loss.describe() for loss in refused)
        message = f"It {verb} {lost}{restore_advice(refused)}"
        raise StepError(MigrationReason.DESTRUCTIVE, message, losses=refused, has_run=has_run)


class Database(Protocol):
    """An open database. Methods raise Refused (DatabaseRefused) or Unavailable (DatabaseUnavailable)."""

    engine: Engine
    description: str  # names the database in messages, without credentials
    schema: str  # the schema of the history table; empty for SQLite

    def deploy_lock(self, timeouts: Timeouts, on_wait: Callable[[], None]) -> AbstractAsyncContextManager[None]:
        """Exclude other deploys, and apply the timeouts. Raises Unavailable (DeployInProgress)."""

    async def read_history(self, table: str) -> tuple[HistoryRow, ...] | None:
        """Return the rows, or None if the history table does not exist."""

    async def create_history(self, table: str) -> None:
        """Create the history table and its schema unless they exist."""

    async def save_history(self, table: str, rows: Sequence[HistoryRow]) -> None:
        """Insert or update the rows in one transaction."""

    async def run_step(
        self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow], *, observe_locks: bool
    ) -> StepResult:
        """Run the step and then save the history row, in the same transaction if there is one. Raises StepError."""

    async def watch_existing_data(self, pending: Sequence[MigrationFile] | None = None) -> None:
        """From now on, roll back a step that destroys data that exists now, unless its allowance covers that.

        With `pending`, tables that those files cannot reach need not be read.
        """

    async def read_side_effects(self) -> list[Loss]:
        """Return the tables emptied since `watch_existing_data`, and what CASCADE or a rebuild has left missing."""

    async def value_reader(self) -> ValueReader:
        """Return a reader for the present tables. It scans them, so it is meant for a copy."""

    async def read_procedures(self) -> list[tuple[str, str]]:
        """Return the name and the body of each stored procedure."""

    async def reset_session(self) -> None:
        """Undo the session settings of a migration, so that they do not affect the next one."""

    async def read_tables(self) -> tuple[Table, ...]:
        """Return the application's tables in all schemas, without history tables and those of extensions."""

    async def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Return the rows of a read-only query."""

    async def invalid_indexes(self) -> tuple[str, ...]: ...

    async def is_development(self) -> bool: ...

    async def set_development(self, *, marked: bool) -> None:
        """Set or remove the development mark. The mark is not valid for a copy of the database."""

    async def erase(self, other_schemas: Sequence[str]) -> None:
        """Drop everything in the database's own schema, and the other schemas."""


@runtime_checkable
class JudgesResult(Protocol):
    """A Database whose rules apply to the result of a deploy, and not to each migration. Needs the deploy lock."""

    async def start_deploy(self, pending: Sequence[MigrationFile]) -> None:
        """Called before the first change of every deploy, also if nothing is pending."""

    async def finish_deploy(self) -> None:
        """Called once nothing is pending. Open the tables for writes, or raise Refused with all their problems."""

    async def is_deploy_unfinished(self) -> bool:
        """Whether `finish_deploy` has work left from an earlier deploy. Changes nothing."""


@runtime_checkable
class WarnsAboutDeploy(Protocol):
    async def read_deploy_warnings(self) -> tuple[str, ...]:
        """Return warnings about all that the last deploy has committed, also if it then failed."""


async def read_lock_holder(database: Database) -> str | None:
    """Return who holds the deploy lock, and the remedy. None if it is free, and for SQLite, which does not tell."""
    if database.engine == "sqlite":
        return None
    return describe_migration_lock(await database.query(MIGRATION_LOCK_HOLDER))


async def poll_lock(
    try_lock: Callable[[], Awaitable[bool]],
    timeout: float,
    on_wait: Callable[[], None],
    describe_holder: Callable[[], Awaitable[str | None]] | None = None,
) -> None:
    """Poll until the deploy lock is taken. A blocking wait would deadlock with CREATE INDEX CONCURRENTLY."""
    if await try_lock():
        return
    on_wait()
    if describe_holder is not None and (holder := await describe_holder()):
        log.warning("%s", holder)
    deadline = time.monotonic() + timeout
    while not await try_lock():
        if time.monotonic() >= deadline:
            holder = await describe_holder() if describe_holder is not None else None
            advice = holder or "Try again when the other deploy has finished."
            raise Unavailable(
                f"The deploy did not get the migration lock within {timeout:g} s. {advice}",
                reason=MigrationReason.DEPLOY_IN_PROGRESS,
            )
        await asyncio.sleep(0.2)
