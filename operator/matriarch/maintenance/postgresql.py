# ruff: noqa: S608 - queries are composed of constants and of names that the server has quoted
"""The maintenance tasks of a PostgreSQL server.

ANALYZE and REINDEX may run as superuser, because PostgreSQL evaluates index expressions as the table's owner.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace
from typing import TypeVar

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import size
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.cleanup_findings import hidden_rows
from matriarch.decide.maintenance.report import TaskResult
from matriarch.insights.postgresql import health_collectors, health_rules
from matriarch.insights.postgresql.integrity import inspect_integrity
from matriarch.insights.postgresql.reader import ERRORS, USER_SCHEMA, Reader, list_databases
from matriarch.insights.postgresql.server import Server
from matriarch.insights.security.postgresql import audit_postgresql
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.maintenance.cleanup import apply_cleanup
from matriarch.maintenance.hypertables import drop_empty_chunks
from matriarch.maintenance.pace import OutOfTime, Pace
from matriarch.maintenance.postgresql_cleanup import LOCKED, PostgresExpiringTable
from matriarch.maintenance.postgresql_target import find_target
from matriarch.postgres.sql import quote
from matriarch.postgres.temporary_login import CLEANUP_LOGIN, create_login, drop_login
from matriarch.reports.audit import Audit
from matriarch.reports.insights import Inspection
from matriarch.sql.server import Session
from matriarch.sql.sessions import Connection

S = TypeVar("S", bound=Connection)

APPLICATION_NAME = "matriarch maintain"
MAX_LAG_BYTES = 256 << 20
ANALYZE_LOCK_TIMEOUT = 2.0  # seconds
REINDEX_LOCK_TIMEOUT = 120.0  # seconds; this includes the wait for older transactions, and blocks no reader or writer
CLEAN_UP_TIMEOUT = 10.0  # seconds to drop what a failed REINDEX left

_LAGGING = """
    SELECT application_name FROM pg_stat_replication
    WHERE state IN ('streaming', 'catchup') AND replay_lsn < pg_current_wal_flush_lsn()
      AND (replay_lag > make_interval(secs => $1) OR pg_current_wal_flush_lsn() - replay_lsn > $2)
      AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')
"""
# Autovacuum never analyzes a partitioned table, so a thorough run counts the rows of its partitions as changed.
_STALE_TABLES = f"""
    SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
    LATERAL (SELECT pg_stat_get_mod_since_analyze(c.oid) AS changed,
                    greatest(pg_stat_get_last_analyze_time(c.oid), pg_stat_get_last_autoanalyze_time(c.oid)) AS at) s
    WHERE relkind IN ('r', 'm', 'p') AND relpersistence <> 't' AND {USER_SCHEMA} AND pg_has_role(relowner, 'USAGE')
      AND (changed > greatest(reltuples, 0) * 0.05
           OR relkind <> 'p' AND reltuples < 0 AND relpages > 0
           OR $1 AND (changed > 0 OR relkind = 'p' OR at IS NULL)
              AND coalesce(at, '-infinity') < now() - interval '6 days')
    ORDER BY changed DESC
"""
_MAY_REINDEX = "SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = to_regclass($1)"
_INDEX_SIZE = "SELECT coalesce(pg_relation_size(to_regclass($1)), 0)"
_IDENTITY = "SELECT session_user, current_user, pg_catalog.current_schemas(false)"
_LEFTOVER = re.compile(r'_cc(new|old)\d*"?$')
_LOST = (
    asyncpg.PostgresConnectionError,
    asyncpg.AdminShutdownError,
    asyncpg.CrashShutdownError,
    asyncpg.CannotConnectNowError,
    asyncpg.ReadOnlySQLTransactionError,
)


@dataclass(frozen=True, slots=True)
class PostgresDatabase:
    """Implements `runner.Database`."""

    server: Server
    """Its sessions are administrative: they must not use settings that a database's owner chose."""
    connect_as_application: Callable[[str], Awaitable[Session]]
    database: str
    """The application's database."""
    task: MaintainTask
    connect_as_cleanup: Callable[[str], Awaitable[Session]] | None = None
    """Logs in as CLEANUP_LOGIN. It is set only if `server` connects as a superuser, which creates that role."""

    async def lagging_replica(self) -> str | None:
        if self.task.dry_run:
            return None
        async with self._reader(self.server.statistics_database) as reader:
            if (await reader.fetch("SELECT pg_is_in_recovery()"))[0][0]:
                raise Refused("This server is a read-only standby. Run the maintenance on the primary.")
            rows = await reader.fetch(_LAGGING, float(self.task.max_lag_seconds), MAX_LAG_BYTES)
        # The application name of an instance ends in its incarnation.
        lagging = (name for (name,) in rows if {name, name.rpartition("-")[0]}.isdisjoint(self.task.delayed))
        return next((name or "without a name" for name in lagging), None)

    async def clean_up(self, cleanup: Cleanup, pace: Pace, result: TaskResult) -> None:
        database = cleanup.database or self.database
        failure = f"Cannot clean up {cleanup.label}"
        await pace.proceed(f"Looking for expired rows in {cleanup.label}")
        async with contextlib.AsyncExitStack() as stack:
            session = await stack.enter_async_context(_session(self.connect_as_application, database, failure, pace))
            target = await find_target(session, cleanup)
            if target.is_filtered and self.connect_as_cleanup is not None:
                session = await stack.enter_async_context(self._bypassing_session(session, database, failure, pace))
                target = replace(target, is_filtered=False)
            elif target.is_filtered and not target.is_owned:
                result.report(hidden_rows(cleanup, target.owner))
            table = PostgresExpiringTable(session, cleanup, target, pace, self.task.batch_size)
            try:
                await apply_cleanup(table, cleanup, result, dry_run=self.task.dry_run)
                if not self.task.dry_run:
                    await drop_empty_chunks(session, target, pace, result)
            except LOCKED:
                result.log(f"Other sessions had locked {cleanup.label}. The next run continues.", "unfinished")
            except asyncpg.InsufficientPrivilegeError as error:
                needed = "BYPASSRLS, and " if target.is_filtered else ""
                advice = f"The role needs {needed}the privileges for the table and its triggers."
                raise Refused(f"{failure}: {safe_error_text(error)}. {advice}") from error

    @contextlib.asynccontextmanager
    async def _bypassing_session(
        self, application: Session, database: str, failure: str, pace: Pace
    ) -> AsyncIterator[Session]:
        """Open a session that has the application's privileges and settings, and bypasses row-level security."""
        assert self.connect_as_cleanup is not None
        ((login, role, schemas),) = await application.fetch(_IDENTITY)
        async with _session(self.server.connect, self.server.statistics_database, failure) as lock:
            # Two schedules of one cluster share the login.
            await lock.execute("SELECT pg_advisory_lock(hashtext($1))", CLEANUP_LOGIN)
            try:
                async with _session(self.server.connect, database, failure) as superuser:
                    await superuser.execute(create_login(CLEANUP_LOGIN, "BYPASSRLS", member_of=role, settings_of=login))
                async with _session(self.connect_as_cleanup, database, failure, pace) as session:
                    await session.execute("SET ROLE NONE; SET row_security = off")
                    path = ", ".join(map(quote, schemas))  # "$user" would name another schema
                    await session.execute("SELECT pg_catalog.set_config('search_path', $1, false)", path)
                    yield session
            finally:
                async with _session(self.server.connect, database, failure) as superuser:
                    await superuser.execute(drop_login(CLEANUP_LOGIN, objects_to=role))

    async def analyze(self, pace: Pace, result: TaskResult, *, thorough: bool) -> None:
        for database in await self._databases(result):
            async with self._reader(database) as reader:
                tables = [name for (name,) in await reader.fetch(_STALE_TABLES, thorough)]
                for table in tables:
                    if self.task.dry_run:
                        result.log(f"Would analyze {table} in {database}.")
                        continue
                    await pace.proceed(f"Analyzing {table} in {database}")
                    if await _execute(reader, f"ANALYZE {table}", ANALYZE_LOCK_TIMEOUT, pace, result):
                        result.gain("tablesAnalyzed", 1)
                        result.log(f"Analyzed {table} in {database}.")
        if not result.lines:
            result.log("All statistics are current.")

    async def reindex(self, pace: Pace, result: TaskResult) -> None:
        for database in await self._databases(result):
            async with self._reader(database) as reader:
                try:
                    await self._drop_leftovers(reader, result)
                    large = await health_collectors.list_large_relations(reader, health_rules.BLOAT_BYTES)
                    sizes, skipped = await health_collectors.read_relation_sizes(reader, large)
                except (*LOCKED, asyncpg.QueryCanceledError, asyncpg.InsufficientPrivilegeError) as error:
                    result.log(f"Not checked in {database}: indexes ({safe_error_text(error)}).", "unfinished")
                    continue
                result.lines += tuple(check.note for check in skipped)
                for index in sizes:
                    if index.is_index and any(health_rules.bloat(database, [index])):
                        await self._rebuild(reader, index.name, index.needed_bytes, pace, result)
                result.lines += tuple(reader.notes)
        if not result.lines:
            result.log("No index is bloated.")

    async def check_integrity(self, seconds: float) -> Inspection:
        return await inspect_integrity(self.server, seconds, may_install=True)

    async def audit(self) -> Audit:
        async with self._reader(self.database) as reader:
            return await audit_postgresql(reader.connection, None if self.server.databases else self.server.connect)

    async def _rebuild(self, reader: Reader, index: str, needed_bytes: int, pace: Pace, result: TaskResult) -> None:
        where = f"{index} in {reader.database}"
        free = self.task.free_bytes
        if free is not None and free < 3 * needed_bytes:  # for the new index, its sort and its WAL
            result.log(f"Not rebuilt: {where} needs {size(3 * needed_bytes)} of free space.", "unfinished")
            return
        if not any(allowed for (allowed,) in await reader.fetch(_MAY_REINDEX, index)):
            result.log(f"Not rebuilt: {where} belongs to another role.")
            return
        before = (await reader.fetch(_INDEX_SIZE, index))[0][0]
        if self.task.dry_run:
            result.log(f"Would rebuild {where}, from {size(before)} to about {size(needed_bytes)}.")
            return
        await pace.proceed(f"Rebuilding {where}")
        rebuilt = False
        try:
            rebuilt = await _execute(reader, f"REINDEX INDEX CONCURRENTLY {index}", REINDEX_LOCK_TIMEOUT, pace, result)
        finally:
            if not rebuilt:
                with contextlib.suppress(*ERRORS):
                    await self._drop_leftovers(reader, result)
        if rebuilt:
            after = (await reader.fetch(_INDEX_SIZE, index))[0][0]
            result.gain("indexesRebuilt", 1)
            result.gain("bytesFreed", max(before - after, 0))
            result.log(f"Rebuilt {where}, from {size(before)} to {size(after)}.")

    async def _drop_leftovers(self, reader: Reader, result: TaskResult) -> None:
        """Drop the invalid copies that an interrupted REINDEX leaves. They slow down writes."""
        for index in await health_collectors.read_invalid_indexes(reader):
            if not _LEFTOVER.search(index.name) or index.partitioned:
                continue
            subject = f"{index.name} in {reader.database}, which an interrupted REINDEX left"
            if self.task.dry_run:
                result.log(f"Would drop {subject}.")
                continue
            try:
                await _set_timeouts(reader.connection, CLEAN_UP_TIMEOUT, CLEAN_UP_TIMEOUT)
                await reader.connection.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {index.name}")
                result.log(f"Dropped {subject}.")
            except (asyncpg.LockNotAvailableError, asyncpg.QueryCanceledError, asyncpg.InsufficientPrivilegeError) as e:
                result.log(f"Cannot drop {subject}: {safe_error_text(e)}.", "unfinished")

    async def _databases(self, result: TaskResult) -> list[str]:
        async with self._reader(self.server.statistics_database) as reader:
            databases = await list_databases(self.server, reader)
            result.lines += tuple(reader.notes)
            return databases

    @contextlib.asynccontextmanager
    async def _reader(self, database: str) -> AsyncIterator[Reader]:
        async with _session(self.server.connect, database, f"Cannot maintain the database {database}") as session:
            yield Reader(session, database, [])


@contextlib.asynccontextmanager
async def _session(
    connect: Callable[[str], Awaitable[S]], database: str, failure: str, pace: Pace | None = None
) -> AsyncIterator[S]:
    """Open a session. Raises Unavailable if it is lost, and Refused if a statement fails."""
    session = await connect(database)
    try:
        yield session
    except ERRORS as error:
        if isinstance(error, asyncpg.QueryCanceledError) and pace is not None:
            pace.check_deadline()
        is_lost = isinstance(error, _LOST) or not isinstance(error, asyncpg.PostgresError)
        raise (Unavailable if is_lost else Refused)(f"{failure}: {safe_error_text(error)}.") from error
    finally:
        with contextlib.suppress(*ERRORS):
            await session.close(timeout=2)  # This also cancels a running statement.
        session.terminate()


async def _execute(reader: Reader, statement: str, lock_timeout: float, pace: Pace, result: TaskResult) -> bool:
    """Run a statement until the deadline at the latest. Return whether it succeeded; `result` explains why not."""
    try:
        await _set_timeouts(reader.connection, lock_timeout, pace.seconds_left)
        await reader.connection.execute(statement)
    except _LOST:
        raise
    except asyncpg.PostgresError as error:
        if isinstance(error, asyncpg.QueryCanceledError) and pace.seconds_left < 1:
            raise OutOfTime(f"The window closed during {statement}.") from error
        is_blocked = isinstance(error, asyncpg.LockNotAvailableError | asyncpg.DeadlockDetectedError)
        message = f"{statement} in {reader.database} did not finish: {safe_error_text(error)}."
        result.log(message, "unfinished" if is_blocked else "failed")
        return False
    return True


async def _set_timeouts(session: Connection, lock_seconds: float, statement_seconds: float) -> None:
    lock, statement = (max(1, round(seconds * 1000)) for seconds in (lock_seconds, statement_seconds))
    await session.execute(f"SET lock_timeout = {lock}; SET statement_timeout = {statement}")
