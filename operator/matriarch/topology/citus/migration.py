"""Run migrations on a Citus cluster.

Citus passes DDL on to the shards in the same transaction. A step that it cannot support is rolled back and stays
pending. New tables stay on the coordinator, where all of PostgreSQL works, and only their final form is judged and
distributed. A foreign key to or from a distributed table brings that forward, because only the shards can enforce it.
"""

from __future__ import annotations

import contextlib
import logging
import re
from collections.abc import AsyncIterator, Callable, Sequence

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.migrations.drivers.base import Database, StepError, StepResult
from matriarch.migrations.drivers.postgresql import PostgresDatabase, open_postgresql, step_error
from matriarch.migrations.guards.postgresql.sharded import ShardedStepGuard
from matriarch.migrations.history import HistoryRow
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Statement, parse_name
from matriarch.migrations.steps import StatementGroup, block_code
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology.citus import backfill, key_guard
from matriarch.topology.citus.advice import lost_keys_warning
from matriarch.topology.citus.catalog import read_relations
from matriarch.topology.citus.defaults import equal_copies
from matriarch.topology.citus.hints import way_out
from matriarch.topology.citus.lost_keys import LostKey, read_lost_keys, unnamed_keys
from matriarch.topology.citus.nodes import require_registered
from matriarch.topology.citus.rules import foreign_key_obstacles, refusal
from matriarch.topology.citus.schema import ForeignKey, Name, adapt_foreign_key, gets_placeholder, sharded_tables
from matriarch.topology.citus.tables import (
    COPY_REFERENCE_TABLES,
    SEQUENTIAL,
    Distribution,
    distribute,
    is_deploying,
    read_distribution,
    set_deploying,
)
from matriarch.topology.citus.unenforced import default_key_name, placeholder_sql
from matriarch.topology.engine import Members

_ALTER_TABLE = rf"ALTER TABLE (?:IF EXISTS )?(?:ONLY )?(?P<table>{QUALIFIED})"
_UNIQUE_INDEX = (
    rf"CREATE UNIQUE INDEX (?P<concurrently>CONCURRENTLY )?(?:IF NOT EXISTS )?(?:(?P<name>{IDENTIFIER}) )?"
    rf"ON (?:ONLY )?(?P<table>{QUALIFIED})"
)
_FOREIGN_KEY = (
    rf"{_ALTER_TABLE} ADD (?:CONSTRAINT (?P<name>{IDENTIFIER}) )?FOREIGN KEY ?\((?P<columns>[^)]*)\) ?"
    rf"REFERENCES (?P<target>{QUALIFIED}) ?(?:\((?P<target_columns>[^)]*)\))?[^,]*$"
)
_DROP_CONSTRAINT = re.compile(r"\bDROP\s+CONSTRAINT\s+(?!\s|IF\s)", re.IGNORECASE)
_RESOLVE = """
    SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)
"""
_CONSTRAINT_NAMES = "SELECT ARRAY(SELECT conname::text FROM pg_constraint WHERE conrelid = to_regclass($1))"
_ANY_DISTRIBUTED = "SELECT EXISTS (SELECT FROM pg_dist_partition)"
_IS_DISTRIBUTED = "SELECT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = to_regclass($1))"

_REFUSALS = ("0A000", "XX000")  # feature_not_supported; many of Citus's refusals have no code of their own

log = logging.getLogger(__name__)


@contextlib.asynccontextmanager
async def open_database(members: Members, url: str) -> AsyncIterator[Database]:
    """Open the coordinator at the application's `url`. Raises Unavailable until the shards are registered."""
    async with members.connect(members.topology.members[0]) as coordinator:
        await require_registered(coordinator, members.topology)
    async with open_postgresql(url, create=False) as plain:
        yield CitusDatabase(plain, members)


class CitusDatabase(PostgresDatabase):
    def __init__(self, plain: PostgresDatabase, members: Members) -> None:
        super().__init__(plain._session, plain.schema, plain.description)  # noqa: SLF001
        self._members = members
        self._last_migration = ""
        self._is_first_deploy = False  # No table is distributed yet.
        self._lost_before: set[LostKey] | None = None  # None until a deploy starts

    async def start_deploy(self, pending: Sequence[MigrationFile]) -> None:
        self._last_migration = pending[-1].name if pending else ""
        async with self._members.connect(self._members.topology.members[0]) as coordinator:
            try:
                await coordinator.execute("SET statement_timeout = '1h'")
                await coordinator.execute(COPY_REFERENCE_TABLES)
                await set_deploying(coordinator, deploying=True)
                self._is_first_deploy = not await coordinator.fetchval(_ANY_DISTRIBUTED)
                self._lost_before = set(await read_lost_keys(coordinator))
                await key_guard.install(coordinator, self._members.topology)  # The controller may lag behind the spec.
            except asyncpg.PostgresError as error:
                message = f"Cannot prepare the shards for the deploy: {safe_error_text(error)}. Try again."
                raise Unavailable(message, reason=MigrationReason.DATABASE_UNAVAILABLE) from error

    async def finish_deploy(self) -> None:
        await self.reset_session()
        try:
            await self._session.execute(f"{self._begin}; {SEQUENTIAL}")
            await self._distribute(await read_distribution(self._session, self._members.topology, scan=True))
            await self._session.execute("COMMIT")
        except (*DRIVER_ERRORS, Refused) as error:
            failure = await self._abort(_step_error(error, None))
            message = f"The migrations are applied, but their tables are not distributed. {failure.message}"
            if failure.reason == MigrationReason.DATABASE_REFUSED:
                raise Refused(message, reason=failure.reason) from error
            raise Unavailable(f"{message}. Deploy again.", reason=failure.reason) from error
        async with self._members.connect(self._members.topology.members[0]) as coordinator:
            await set_deploying(coordinator, deploying=False)

    async def read_deploy_warnings(self) -> tuple[str, ...]:
        if self._lost_before is None:
            return ()
        topology = self._members.topology
        async with self._members.connect(topology.members[0]) as coordinator:
            lost = unnamed_keys(await read_lost_keys(coordinator), topology.tables)
        newly_lost = [key for key in lost if key not in self._lost_before]
        for key in newly_lost:
            log.warning("The key %s is not enforced across shards.", key.description)
        return (lost_keys_warning(newly_lost),) if newly_lost else ()

    async def is_deploy_unfinished(self) -> bool:
        async with self._members.connect(self._members.topology.members[0]) as coordinator:
            return await is_deploying(coordinator)

    async def run_step(
        self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow], *, observe_locks: bool
    ) -> StepResult:
        line = None
        try:
            if step.transactional:
                await self._session.execute(f"{self._begin}; {SEQUENTIAL}")
                guard = ShardedStepGuard(self._session, self._deploy, step)
                for statement in step.statements:
                    line = statement.line
                    if text := await self._adapt(statement):
                        async with guard.around([statement]), equal_copies(self._session, statement):
                            await backfill.execute(self._session, text)
                line = None
                row = make_row()
                await self._judge_step(is_last=row.migration_name == self._last_migration and bool(row.finished_at))
                await guard.finish()
                step = StatementGroup(())  # The base class adds the history row to this transaction, and commits it.
            else:
                await self._allow_unenforced_keys(step.statements[0])
        except (*DRIVER_ERRORS, Refused, StepError) as error:
            raise await self._abort(_step_error(error, line)) from error
        return await super().run_step(step, table, make_row, observe_locks=observe_locks)

    async def _run_outside_transaction(self, statement: Statement) -> None:
        try:
            async with equal_copies(self._session, statement):
                await super()._run_outside_transaction(statement)
        except (Refused, asyncpg.FeatureNotSupportedError) as error:
            raise _step_error(error, statement.line) from error

    async def _judge_step(self, *, is_last: bool) -> None:
        """On a cluster that is in use, an unacceptable result is refused while its last step can be rolled back."""
        if self._is_first_deploy:
            return
        if is_last and (obstacles := (await read_distribution(self._session, self._members.topology)).obstacles):
            raise refusal(obstacles)
        await self._distribute_linked((), required=False)

    async def _distribute_linked(self, new_links: Sequence[ForeignKey], *, required: bool) -> None:
        plan = await read_distribution(self._session, self._members.topology, scan=True, only_linked=new_links)
        if required or not plan.obstacles:
            await self._distribute(plan)

    async def _adapt(self, statement: Statement) -> str | None:
        """Prepare for a statement, and return the text to run, or None to leave it out."""
        session = self._session
        topology = self._members.topology
        code = block_code(statement) if statement.match(r"DO\b") else statement.code
        for altered in re.finditer(rf"(?i){_ALTER_TABLE}[^;]*\bREFERENCES\b[^;]*", code):
            targets = re.findall(rf"(?i)\bREFERENCES ({QUALIFIED})", altered[0])
            distributed = [await session.fetchval(_IS_DISTRIBUTED, name) for name in (altered["table"], *targets)]
            if not self._is_first_deploy or any(distributed):
                links = [await self._link(altered["table"], name, altered[0]) for name in targets]
                # A distributed table cannot reference a local one.
                await self._distribute_linked(links, required=distributed[0] and not all(distributed))
        await self._allow_unenforced_keys(statement)
        if found := statement.match(_FOREIGN_KEY):
            return await self._adapt_foreign_key(statement, found)
        unenforced = any(table.may_lose_keys for table in topology.tables)
        if unenforced and statement.match(rf"{_ALTER_TABLE} DROP CONSTRAINT\b"):  # It may have been left out.
            return _DROP_CONSTRAINT.sub("DROP CONSTRAINT IF EXISTS ", statement.text, count=1)
        return statement.text

    async def _adapt_foreign_key(self, statement: Statement, found: re.Match[str]) -> str | None:
        session = self._session
        topology = self._members.topology
        if not await session.fetchval(_IS_DISTRIBUTED, found["table"]):
            return statement.text
        table = await self._resolve(found["table"])
        columns = parse_name(found["columns"], "postgresql")
        if found["name"]:
            name = parse_name(found["name"], "postgresql")[0]
        else:
            name = default_key_name(table[1], columns, await session.fetchval(_CONSTRAINT_NAMES, found["table"]))
        key = ForeignKey(
            name=name,
            table=table,
            columns=columns,
            target=await self._resolve(found["target"]),
            target_columns=parse_name(found["target_columns"] or "", "postgresql"),
            definition=statement.text,
        )
        relations = await read_relations(session, topology)
        sharded = sharded_tables(topology, relations)
        if obstacles := list(foreign_key_obstacles(key, sharded, {r.name: r for r in relations})):
            raise refusal([*obstacles, *(await read_distribution(session, topology)).obstacles])
        if adapted := adapt_foreign_key(key, sharded):
            return adapted
        if not gets_placeholder(key, topology, relations):
            return None
        return placeholder_sql(table=key.table, name=name, columns=key.columns, target=key.target)

    async def _link(self, table: str, target: str, definition: str) -> ForeignKey:
        """Describe a future foreign key as far as the kinds of its tables depend on it."""
        return ForeignKey(
            name="",
            table=await self._resolve(table),
            columns=(),
            target=await self._resolve(target),
            target_columns=(),
            definition=definition,
        )

    async def _allow_unenforced_keys(self, statement: Statement) -> None:
        """Let Citus accept unique keys without the shard key, if the table may have any. See also `key_guard.py`."""
        index = statement.match(_UNIQUE_INDEX)
        found = index or statement.match(_ALTER_TABLE)
        if found is None:
            return
        table = sharded_tables(self._members.topology, ()).get(await self._resolve(found["table"]))
        allowed = table is not None and table.may_lose_keys
        if table and index and index["concurrently"]:  # The guard would fire only after the index is committed.
            allowed = table.may_lose(parse_name(index["name"], "postgresql")[0] if index["name"] else "")
        await self._session.execute(f"SET citus.allow_unsafe_constraints = {allowed}")

    async def _resolve(self, name: str) -> Name:
        """Find a table as the migration's search path does. The statement itself reports a missing one."""
        row = await self._session.fetchrow(_RESOLVE, name)
        return (row[0], row[1]) if row else ("", name)

    async def _distribute(self, plan: Distribution) -> None:
        try:
            await distribute(self._session, plan, log.info)
        except asyncpg.PostgresError as error:
            if _step_error(error, None).reason != MigrationReason.FAILED:
                raise
            message = f"Citus cannot distribute a table: {safe_error_text(error)}{way_out(error)}"
            if isinstance(error, asyncpg.UndefinedTableError | asyncpg.InvalidSchemaNameError):
                message += ". If its schema is new, create that in an earlier migration, or COMMIT after it"
            raise Refused(message) from error

    async def erase(self, other_schemas: Sequence[str]) -> None:
        raise Refused("A sharded cluster cannot be reset. Create a new one.", reason=MigrationReason.NOT_DEVELOPMENT)


def _step_error(error: Exception, line: int | None) -> StepError:
    if isinstance(error, Refused):
        return StepError(MigrationReason.DATABASE_REFUSED, str(error), line)
    failure = step_error(error, line=line)
    if getattr(error, "sqlstate", None) in _REFUSALS:
        failure.reason = MigrationReason.DATABASE_REFUSED
    failure.message += way_out(error)
    return failure
