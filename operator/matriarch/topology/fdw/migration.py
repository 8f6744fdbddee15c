"""The migration driver for a cluster with the fdw engine.

A step is one transaction on the coordinator, which commits on the shards first. Only the failure of a server during
that commit can leave some shards ahead. Every member counts its steps, so the next attempt skips those shards.
"""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.migrations.drivers.base import Database, StepError, StepResult, Table
from matriarch.migrations.drivers.postgresql import PostgresDatabase, open_postgresql, step_error
from matriarch.migrations.guards.postgresql.sharded import ShardedStepGuard
from matriarch.migrations.history import HistoryRow
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import QUALIFIED, Statement, parse_name
from matriarch.migrations.steps import StatementGroup
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology.engine import Members
from matriarch.topology.fdw import ddl
from matriarch.topology.fdw import migration_rules as rules
from matriarch.topology.fdw.coordinator import Catalog, is_current, read_catalog
from matriarch.topology.fdw.distribution import distribute
from matriarch.topology.fdw.foreign_keys import rows_depend_on_shards
from matriarch.topology.fdw.installation import ALLOW_DDL, TEMPLATES, bucket_schema
from matriarch.topology.fdw.migration_rules import UnsupportedError
from matriarch.topology.fdw.migration_step import StepTransaction, shards_ahead
from matriarch.topology.fdw.templates import read_templates, read_unsharded

log = logging.getLogger(__name__)

_ERRORS = (StepError, UnsupportedError, Unavailable, *DRIVER_ERRORS)
_INDEX_CONCURRENTLY = r"(CREATE (UNIQUE )?|DROP )INDEX CONCURRENTLY\b"
_INDEXED_TABLE = rf"CREATE .*? ON (?:ONLY )?({QUALIFIED})"


@asynccontextmanager
async def open_database(members: Members, url: str) -> AsyncIterator[Database]:
    """Open the coordinator at the application's URL. Nothing runs as the superuser. Raises MatriarchError."""
    async with open_postgresql(url, create=False) as coordinator:
        session = coordinator._session  # noqa: SLF001 - the subclass continues this session
        if not await is_current(session) or not (await read_catalog(session)).placement:
            raise Unavailable("The shards are not set up yet. Try again.", reason=MigrationReason.DATABASE_UNAVAILABLE)
        database = ShardedDatabase(session, coordinator.schema, coordinator.description)
        database.members = members
        yield database


class ShardedDatabase(PostgresDatabase):
    members: Members

    async def reset_session(self) -> None:
        await super().reset_session()
        await self._fetch(ALLOW_DDL)
        # At SERIALIZABLE, the coordinator's commit could fail after the shards have committed.
        await self._fetch("SET default_transaction_isolation = 'read committed'")

    async def read_tables(self) -> tuple[Table, ...]:
        tables = await super().read_tables()
        return tuple(table for table in tables if table.schema not in (TEMPLATES, "matriarch_fdw"))

    async def erase(self, other_schemas: Sequence[str]) -> None:
        raise Refused("A sharded cluster cannot be reset. Create a new one.", reason=MigrationReason.NOT_DEVELOPMENT)

    async def start_deploy(self, pending: Sequence[MigrationFile]) -> None:
        """New tables need no preparation, because they begin as ordinary tables."""

    async def finish_deploy(self) -> None:
        if await self.is_deploy_unfinished():
            await distribute(self._session, self.members, log.info)

    async def is_deploy_unfinished(self) -> bool:
        try:
            return bool(await read_unsharded(self._session, self.members.topology.tables))
        except _ERRORS as error:
            message = f"The coordinator did not respond: {safe_error_text(error)}. Try again."
            raise Unavailable(message, reason=MigrationReason.DATABASE_UNAVAILABLE) from error

    async def _shard_early(self) -> None:
        """Shard new tables now if their rows refer to sharded rows, so that later deletes are checked and cascade."""
        with suppress(Refused, *_ERRORS):  # The end of the deploy tries again, and reports.
            await self.reset_session()
            tables = await read_unsharded(self._session, self.members.topology.tables)
            if not tables.keys() & self._deploy.existing.keys() and await rows_depend_on_shards(self._session, tables):
                await distribute(self._session, self.members, log.info)

    async def run_step(
        self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow], *, observe_locks: bool
    ) -> StepResult:
        digest = hashlib.sha256("\0".join(statement.text for statement in step.statements).encode()).hexdigest()
        line: int | None = step.line
        try:
            catalog = await read_catalog(self._session)
            ahead = await shards_ahead(self.members, catalog, digest)
            if step.transactional:
                shards = [name for name in catalog.servers if name not in ahead]
                transaction = await self._begin_step(catalog, shards)
                guard = ShardedStepGuard(self._session, self._deploy, step)
                for statement in step.statements:
                    line = statement.line
                    async with guard.around([statement]):
                        await transaction.run(statement)
                line = None
                if ahead and await self._session.fetchval("SELECT current_setting('matriarch.written', true)"):
                    raise rules.CannotResumeError(ahead[0])
                await transaction.finish(digest)
                await guard.finish()
            elif not await self._change_index_concurrently(catalog, step.statements[0]):
                return await super().run_step(step, table, make_row, observe_locks=False)
        except _ERRORS as error:
            raise await self._abort(_step_error(error, line)) from error
        # An empty step saves the history row in the open transaction, and commits.
        result = await super().run_step(StatementGroup(()), table, make_row, observe_locks=False)
        if catalog.tables and make_row().finished_at is not None:
            await self._shard_early()
        return result

    async def _begin_step(self, catalog: Catalog, shards: Sequence[str]) -> StepTransaction:
        await self._session.execute(self._begin)
        transaction = StepTransaction(self._session, self.members.topology, catalog, shards)
        await transaction.start()
        return transaction

    async def _change_index_concurrently(self, catalog: Catalog, statement: Statement) -> bool:
        """Handle a statement outside a transaction. Return False if it only concerns the coordinator.

        The buckets change one by one. The template changes last, in a transaction that stays open.
        """
        if catalog.tables and statement.match(r"(DO|CALL)\b"):
            raise UnsupportedError("In a sharded cluster, a DO block or a procedure must run inside a transaction")
        tables = rules.mentioned(statement, await read_templates(self._session))
        if not tables or not statement.match(_INDEX_CONCURRENTLY):
            return False
        plain = replace(statement, text=re.sub(r"\bCONCURRENTLY\b", "", statement.text, count=1, flags=re.IGNORECASE))

        # A trial on the templates, which is rolled back, shows what must change in the buckets.
        trial = await self._begin_step(catalog, ())
        before = trial.templates
        await trial.change_templates(plain, tables)
        await self._session.execute("ROLLBACK")
        changes = ddl.bucket_statements(before, trial.templates, 0, len(catalog.placement), {})
        if not changes:  # IF NOT EXISTS had no effect, or the statement is about a reference table.
            target = statement.match(_INDEXED_TABLE)
            return target is not None and parse_name(target[1], "postgresql")[-1] in before

        old_ids = {constraint.id for table in before.values() for constraint in table.constraints}
        constraints = [constraint for table in trial.templates.values() for constraint in table.constraints]
        new_names = [constraint.name for constraint in constraints if constraint.id not in old_ids]
        cleanup = [f"DROP INDEX IF EXISTS {quote(name)}" for name in new_names]  # after a failed attempt
        await self._run_concurrently_in_buckets(catalog, cleanup + changes)

        transaction = await self._begin_step(catalog, ())
        await transaction.change_templates(plain, tables)
        return True

    async def _run_concurrently_in_buckets(self, catalog: Catalog, index_statements: Sequence[str]) -> None:
        timeout = await self._session.fetchval("SHOW statement_timeout")
        for bucket, shard in catalog.placement.items():
            async with self.members.connect(self.members.topology.member(shard), as_owner=True) as session:
                await session.execute(f"{ALLOW_DDL}; SET lock_timeout = 0; SET search_path = {bucket_schema(bucket)}")
                await session.execute("SELECT set_config('statement_timeout', $1, false)", timeout)
                for sql in index_statements:
                    await session.execute(sql.replace("INDEX ", "INDEX CONCURRENTLY ", 1))


def _step_error(error: Exception, line: int | None) -> StepError:
    if isinstance(error, UnsupportedError):
        return StepError(MigrationReason.UNSUPPORTED, f"{error}{error.advice}", line)
    failure = step_error(error, line=line)
    if isinstance(error, asyncpg.InvalidTransactionTerminationError):
        failure.needs_commits = False  # A procedure cannot run outside a transaction here.
    return failure
