"""Run migrations on PostgreSQL, in a session that has the same settings as the application's."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import astuple, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.migrations.drivers.base import (
    LOCK_MODES,
    Column,
    Lock,
    StepError,
    StepResult,
    Table,
    Timeouts,
    poll_lock,
    read_lock_holder,
)
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.postgresql.cascades import CascadeWatch
from matriarch.migrations.guards.postgresql.deploy_state import DeployState, read_deploy_state
from matriarch.migrations.guards.postgresql.step import StepGuard
from matriarch.migrations.history import HISTORY_TABLES, HistoryRow
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.statements import QUALIFIED, Statement, parse_name
from matriarch.migrations.steps import CONCURRENT, INDEX_PER_CHUNK, StatementGroup
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.postgres.session_settings import KEEPALIVES, set_sql
from matriarch.postgres.sql import literal, quote
from matriarch.sql.catalog import read_tables
from matriarch.sql.grants import ON_SCHEMAS, read_default_grants, read_grants
from matriarch.sql.lock_holders import DEPLOY_APPLICATION, MIGRATION_LOCK, TRY_MIGRATION_LOCK
from matriarch.sql.pooler import shares_backend
from matriarch.sql.server import (
    NoDatabase,
    Server,
    Session,
)
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.sql.user_objects import USER_SCHEMA

if TYPE_CHECKING:
    from matriarch.migrations.comparison.state import ValueReader

_REASONS = {
    "55P03": MigrationReason.LOCK_TIMEOUT,
    "40P01": MigrationReason.LOCK_TIMEOUT,
    "40001": MigrationReason.LOCK_TIMEOUT,
    "57014": MigrationReason.STATEMENT_TIMEOUT,
}
_NEEDS_COMMITS = ("55P04", "2D000")  # a new enum value was used; a procedure tried to commit
_SEPARATOR = "\n;"  # A statement can end with a line comment.
_RESET = "RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL; DISCARD SEQUENCES"
_MARK = "matriarch:development"

_CREATE_HISTORY = """CREATE TABLE {} (
    id VARCHAR(36) PRIMARY KEY NOT NULL,
    checksum VARCHAR(64) NOT NULL,
    finished_at TIMESTAMPTZ,
    migration_name VARCHAR(255) NOT NULL,
    logs TEXT,
    rolled_back_at TIMESTAMPTZ,
    started_at TIMESTAMPTZ NOT NULL DEFAULT now(),
    applied_steps_count INTEGER NOT NULL DEFAULT 0
)"""
_COLUMNS = "id, checksum, finished_at, migration_name, logs, rolled_back_at, started_at, applied_steps_count"
_SAVE_ROW = """
    INSERT INTO {} ({}) VALUES ({})
    ON CONFLICT (id) DO UPDATE SET checksum = excluded.checksum, finished_at = excluded.finished_at,
        logs = excluded.logs, rolled_back_at = excluded.rolled_back_at,
        applied_steps_count = excluded.applied_steps_count
"""
_DEFAULT_SCHEMA = """
    SELECT coalesce((SELECT n.nspname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                     WHERE c.relname = ANY($1) AND pg_table_is_visible(c.oid) LIMIT 1), current_schema(), 'public')
"""
# A lock on an index blocks the queries on its table, so it is reported for the table.
_RELATION_TABLES = f"""
    SELECT c.oid, CASE n.nspname WHEN 'public' THEN '' ELSE n.nspname || '.' END || t.relname
    FROM pg_class c LEFT JOIN pg_index i ON i.indexrelid = c.oid
    JOIN pg_class t ON t.oid = coalesce(i.indrelid, c.oid) JOIN pg_namespace n ON n.oid = t.relnamespace
    WHERE t.relkind IN ('r', 'p', 'm', 'v') AND {USER_SCHEMA} AND t.relname <> ALL($1)
"""  # noqa: S608 - made of constants
_OWN_LOCKS = "SELECT relation, mode FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' ORDER BY 1"
# An index is also invalid while it is being built. The progress view hides another role's table, but its lock shows it.
_INVALID_INDEXES = """
    SELECT indexrelid::regclass::text FROM pg_index
    WHERE NOT indisvalid AND indrelid NOT IN (
        SELECT relation FROM pg_locks JOIN pg_stat_progress_create_index USING (pid)
        WHERE mode = 'ShareUpdateExclusiveLock' AND relation IS NOT NULL AND datname = current_database())
    ORDER BY 1
"""
_SCHEMA_OWNER = """
    SELECT format('ALTER SCHEMA %1$I OWNER TO %2$s; COMMENT ON SCHEMA %1$I IS %3$L',
                  nspname, nspowner::regrole, obj_description(oid, 'pg_namespace'))
    FROM pg_namespace WHERE nspname = $1
"""
_IDENTITY = """
    SELECT datname, shobj_description(oid, 'pg_database'), (SELECT system_identifier FROM pg_control_system()), oid
    FROM pg_database WHERE datname = current_database()
"""


@contextlib.asynccontextmanager
async def open_postgresql(url: str, *, create: bool) -> AsyncIterator[PostgresDatabase]:
    server = Server.from_url(url)
    name = server.database or "postgres"
    try:
        session = await _connect(server, name)
    except NoDatabase:
        if not create:
            raise
        await _create_database(server, name)
        session = await _connect(server, name)
    try:
        with _translate_errors():
            is_pooled = session.is_shared or await shares_backend(session, lambda: _connect(server, name))
            if session.is_closed():  # by a pooler in statement mode
                session = await _connect(server, name)
            if await session.execute("SELECT WHERE pg_is_in_recovery()") != "SELECT 0":
                raise Unavailable(
                    f"{server.address} is a standby. Migrations need the primary.", reason=Reason.TARGET_IS_REPLICA
                )
            try:
                schema = server.schema or await session.fetchval(_DEFAULT_SCHEMA, list(HISTORY_TABLES.values()))
            except asyncpg.PostgresError as error:
                if is_pooled:
                    raise _pooler_error() from error
                raise
        yield PostgresDatabase(session, schema, f"database {name} at {server.address}", is_pooled=is_pooled)
    finally:
        with contextlib.suppress(*DRIVER_ERRORS):
            await session.close(timeout=5)  # This also cancels a running statement.


def _pooler_error() -> Refused:
    return Refused(
        "The URL points to a connection pooler in transaction or statement mode, which would pass the migration lock "
        "and settings on to other clients. Use the server's direct URL, which projects often keep in DIRECT_URL.",
        reason=Reason.BAD_SPEC,
    )


async def _create_database(server: Server, name: str) -> None:
    async with server.session("postgres", name="matriarch migrate") as session:
        try:
            await session.execute(f"CREATE DATABASE {quote(name)}")
        except (asyncpg.DuplicateDatabaseError, asyncpg.UniqueViolationError):
            pass  # Another deploy has just created it.
        except DRIVER_ERRORS as error:
            raise NoDatabase(
                f"There is no database {name} at {server.address}, and creating it failed: {safe_error_text(error)}. "
                "Check the URL, or create the database.",
                reason=Reason.BAD_SPEC,
            ) from error


async def _connect(server: Server, database: str) -> Session:
    return await server.connect_as_application(
        database, name=DEPLOY_APPLICATION, schema=server.schema, allow_shared=True
    )


class PostgresDatabase:
    engine: Engine = "postgresql"

    def __init__(self, session: Session, schema: str, description: str, *, is_pooled: bool = False) -> None:
        self.schema = schema
        self.description = description
        self._session = session
        self._settings = ""  # the SET statements that every migration starts with
        self._begin = "BEGIN"
        self._is_pooled = is_pooled
        self._deploy = DeployState(CascadeWatch(session))

    @contextlib.asynccontextmanager
    async def deploy_lock(self, timeouts: Timeouts, on_wait: Callable[[], None]) -> AsyncIterator[None]:
        async def try_lock() -> bool:
            return bool((await self._fetch(TRY_MIGRATION_LOCK, MIGRATION_LOCK))[0][0])

        if self._is_pooled:
            raise _pooler_error()
        await self._configure(timeouts)
        await poll_lock(try_lock, timeouts.deploy_lock, on_wait, lambda: read_lock_holder(self))
        try:
            yield
        finally:
            with contextlib.suppress(*DRIVER_ERRORS):
                await self._session.execute(f"SELECT pg_advisory_unlock({MIGRATION_LOCK})", timeout=5)

    async def _configure(self, timeouts: Timeouts) -> None:
        settings = {
            "row_security": "off",  # Fail instead of skipping rows.
            "lock_timeout": str(round(timeouts.lock * 1000)),
            "statement_timeout": str(round(timeouts.statement * 1000)),
            "idle_session_timeout": "0",  # The session holds the deploy lock while the backup runs.
            **KEEPALIVES,
        }
        if self._session.get_server_version().major >= 14:
            # Roll back at once if the client is killed. Servers on some platforms reject this setting.
            check = "client_connection_check_interval"
            with contextlib.suppress(Refused):
                await self._fetch("SELECT set_config($1, '1s', true)", check)
                self._begin = f"BEGIN; SET LOCAL {check} = '1s'"
        self._settings = set_sql(settings)
        await self.reset_session()

    async def reset_session(self) -> None:
        with _translate_errors():
            await self._session.execute(f"{_RESET}; {set_sql(self._session.dropped)} {self._settings}")

    async def watch_existing_data(self, pending: Sequence[MigrationFile] | None = None) -> None:
        with _translate_errors():
            self._deploy = await read_deploy_state(self._session, await self.read_tables(), pending)

    async def read_side_effects(self) -> list[Loss]:
        with _translate_errors():
            return await self._deploy.read_side_effects()

    async def value_reader(self) -> ValueReader:
        from matriarch.migrations.comparison.postgresql import PostgresValueReader

        return PostgresValueReader(self._session, await self.read_tables(), _translate_errors)

    async def read_procedures(self) -> list[tuple[str, str]]:
        return await self.query("SELECT proname, prosrc FROM pg_proc WHERE prokind = 'p'")

    async def read_history(self, table: str) -> tuple[HistoryRow, ...] | None:
        if not await self._exists(table):
            return None
        rows = await self._fetch(f"SELECT {_COLUMNS} FROM {quote(self.schema, table)} ORDER BY started_at")  # noqa: S608
        return tuple(HistoryRow(*map(_from_sql, row)) for row in rows)

    async def _exists(self, table: str) -> bool:
        return bool(
            await self._fetch("SELECT FROM pg_tables WHERE (schemaname, tablename) = ($1, $2)", self.schema, table)
        )

    async def create_history(self, table: str) -> None:
        # IF NOT EXISTS would demand the CREATE privilege even if there is nothing to create.
        if not await self._fetch("SELECT FROM pg_namespace WHERE nspname = $1", self.schema):
            await self._fetch(f"CREATE SCHEMA {quote(self.schema)}")
        if not await self._exists(table):
            await self._fetch(_CREATE_HISTORY.format(quote(self.schema, table)))

    async def save_history(self, table: str, rows: Sequence[HistoryRow]) -> None:
        if rows:
            with _translate_errors():
                await self._session.execute(";".join(self._save_row(table, row) for row in rows))

    def _save_row(self, table: str, row: HistoryRow) -> str:
        """Return the statement with literals, so that it can share a round trip with other statements."""
        return _SAVE_ROW.format(quote(self.schema, table), _COLUMNS, ", ".join(map(_literal, astuple(row))))

    async def run_step(
        self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow], *, observe_locks: bool
    ) -> StepResult:
        session = self._session
        lock = None
        may_have_committed = not step.transactional
        try:
            tables = await session.fetch(_RELATION_TABLES, list(HISTORY_TABLES.values())) if observe_locks else []
            guard = StepGuard(session, self._deploy, step)
            await guard.prepare()
            if step.transactional:
                await session.execute(self._begin)
                losses = await self.run_guarded(step, guard)
                if observe_locks:
                    lock = await self._strongest_lock({row[0]: row[1] for row in tables})
                may_have_committed = True
                await session.execute(f"{self._save_row(table, make_row())}; COMMIT")
            else:
                async with guard.around(step.statements):
                    await self._run_outside_transaction(step.statements[0])
                    await session.repeat_dropped_settings()
                losses = guard.losses
                lock = _documented_lock(step.statements[0]) if observe_locks else None
                await session.execute(self._save_row(table, make_row()))
        except (StepError, *DRIVER_ERRORS) as error:
            raise await self._abort(step_error(error, step.statements, uncertain=may_have_committed)) from error
        return StepResult(lock, self.take_warnings(), tuple(losses))

    def take_warnings(self) -> tuple[str, ...]:
        warnings = self._deploy.step_warnings
        self._deploy.step_warnings = []
        return tuple(dict.fromkeys(warnings))

    async def run_guarded(self, step: StatementGroup, guard: StepGuard | None = None) -> list[Loss]:
        """Run the statements in the open transaction, and return their losses. Raises StepError or asyncpg's errors."""
        guard = guard or StepGuard(self._session, self._deploy, step)
        for batch in step.batches():
            async with guard.around(batch):
                try:
                    await self._session.execute(_SEPARATOR.join(statement.text for statement in batch))
                    await self._session.repeat_dropped_settings()
                except DRIVER_ERRORS as error:
                    raise step_error(error, batch) from error
        await guard.finish()
        return guard.losses

    async def _abort(self, error: StepError) -> StepError:
        """Roll back. A rollback does not rewind sequences, so a step that has used one must not be started again."""
        try:
            await self._session.execute("ROLLBACK")
            if error.needs_commits:
                await self._session.execute("SELECT lastval()")
        except asyncpg.ObjectNotInPrerequisiteStateError:  # No sequence was used.
            return replace(error)
        except DRIVER_ERRORS:
            if not self._session.is_closed() and self._session.is_in_transaction():
                self._session.terminate()
        advice = ". Add COMMIT before this statement" if error.needs_commits else ""
        return replace(error, message=error.message + advice, needs_commits=False)

    async def _run_outside_transaction(self, statement: Statement) -> None:
        if not statement.match(CONCURRENT):
            await self._session.execute(statement.text)
            return
        # Its waits block no queries, and a lock timeout would leave an invalid index. The statement timeout remains.
        previous = await self._session.fetchval("SHOW lock_timeout")
        await self._session.execute("SET lock_timeout = 0")
        await self._session.execute(statement.text)
        await self._session.execute("SELECT set_config('lock_timeout', $1, false)", previous)

    async def _strongest_lock(self, tables: dict[int, str]) -> Lock | None:
        held = await self._session.fetch(_OWN_LOCKS)
        locks = [Lock(mode, tables[oid]) for oid, mode in held if oid in tables and mode in LOCK_MODES]
        return max(locks, key=Lock.strength, default=None)

    async def read_tables(self) -> tuple[Table, ...]:
        with _translate_errors():
            return tuple(
                Table(table.schema, table.name, tuple(Column(c.name, c.number) for c in table.columns), table.oid)
                for table in await read_tables(self._session)
                if table.name not in HISTORY_TABLES.values() and table.owner != AUDIT_OWNER
            )

    async def query(self, sql: str) -> list[tuple[Any, ...]]:
        return [tuple(row) for row in await self._fetch(sql)]

    async def invalid_indexes(self) -> tuple[str, ...]:
        return tuple(row[0] for row in await self._fetch(_INVALID_INDEXES))

    async def _read_mark(self) -> tuple[str, list[str], str]:
        """Return the database's name, the lines of its comment, and the line that marks this very database."""
        ((name, comment, system, oid),) = await self._fetch(_IDENTITY)
        return name, (comment or "").splitlines(), f"{_MARK} {system}/{oid}"

    async def is_development(self) -> bool:
        _, lines, mark = await self._read_mark()
        return mark in lines

    async def set_development(self, *, marked: bool) -> None:
        name, lines, mark = await self._read_mark()
        lines = [line for line in lines if not line.startswith(_MARK)] + ([mark] if marked else [])
        build = "SELECT format('COMMENT ON DATABASE %I IS %L', $1::text, $2::text)"
        await self._fetch((await self._fetch(build, name, "\n".join(lines)))[0][0])

    async def erase(self, other_schemas: Sequence[str]) -> None:
        schemas = ", ".join(map(quote, {self.schema, *other_schemas}))
        with _translate_errors():
            access = ";".join(await _schema_access(self._session, self.schema))
            await self._session.execute(
                f"DROP SCHEMA IF EXISTS {schemas} CASCADE; CREATE SCHEMA {quote(self.schema)}; {access}"
            )

    async def _fetch(self, query: str, *arguments: object) -> list[asyncpg.Record]:
        with _translate_errors():
            return await self._session.fetch(query, *arguments)


async def _schema_access(session: Session, schema: str) -> list[str]:
    """Return the statements that give a recreated schema its owner, comment, grants and default privileges again."""
    owner = [row[0] for row in await session.fetch(_SCHEMA_OWNER, schema)]
    grants = await read_grants(session, ON_SCHEMAS, "nspname = $1 AND nspacl IS NOT NULL", schema)
    defaults = await read_default_grants(session, "nspname = $1 AND pg_has_role(defaclrole, 'USAGE')", schema)
    return owner + [grant.grant_sql() for grant in grants] + [default.restore_sql() for default in defaults]


def _literal(value: str | int | None) -> str:
    return "NULL" if value is None else literal(str(value))


def _from_sql(value: Any) -> Any:
    return value.isoformat() if isinstance(value, datetime) else value


def _is_connection_error(error: Exception) -> bool:
    return not isinstance(error, asyncpg.PostgresError) or getattr(error, "sqlstate", "").startswith(("08", "57P"))


@contextlib.contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except DRIVER_ERRORS as error:
        if _is_connection_error(error) or getattr(error, "sqlstate", "") in _REASONS:
            raise Unavailable(
                f"PostgreSQL did not respond: {safe_error_text(error)}. Try again.",
                reason=MigrationReason.DATABASE_UNAVAILABLE,
            ) from error
        raise Refused(
            f"PostgreSQL rejected a statement of the migration runner: {safe_error_text(error)}. Check that the role "
            "owns the database and the schema.",
            reason=MigrationReason.DATABASE_REFUSED,
        ) from error


def step_error(
    error: Exception, statements: Sequence[Statement] = (), *, line: int | None = None, uncertain: bool = False
) -> StepError:
    """Convert an error of the driver. Its line is found in `statements` if they were sent unchanged."""
    if isinstance(error, StepError):
        return error
    if _is_connection_error(error):
        return StepError(MigrationReason.CONNECTION_LOST, safe_error_text(error), uncertain=uncertain)
    state = getattr(error, "sqlstate", "")
    message = f"{safe_error_text(error)} (SQLSTATE {state})"
    if getattr(error, "server_source_function", "") == "check_enable_rls":
        message += (
            ". To see all rows, a statement must run as the table's owner, inside a transaction, and apart from the "
            "statement that protects the table. A role with BYPASSRLS has none of these limits"
        )
    if isinstance(error, asyncpg.InsufficientPrivilegeError) and 'library "age"' in message:
        message += ". Only a superuser may run LOAD 'age'. Remove that line, or write LOAD '$libdir/plugins/age'"
    line = line or _error_line(statements, getattr(error, "position", None))
    return StepError(
        _REASONS.get(state, MigrationReason.FAILED),
        message,
        line,
        needs_commits=state in _NEEDS_COMMITS,
        refuses_transaction=isinstance(error, asyncpg.ActiveSQLTransactionError),
    )


def _error_line(statements: Sequence[Statement], position: str | None) -> int | None:
    """Return the line in the file for a position in the query. The server reports one only for some errors."""
    if position is None:
        return statements[0].line if len(statements) == 1 else None
    offset = int(position) - 1
    for statement in statements:
        if offset < len(statement.text) + len(_SEPARATOR):
            return statement.line + statement.text.count("\n", 0, offset)
        offset -= len(statement.text) + len(_SEPARATOR)
    return None


def _documented_lock(statement: Statement) -> Lock | None:
    """Return the lock of a statement outside a transaction, which has released it before it can be observed."""
    is_per_chunk = statement.match(INDEX_PER_CHUNK)
    if is_per_chunk or statement.match(CONCURRENT) or statement.match(r"VACUUM\b(?!.*\bFULL\b)"):
        match = statement.match(rf"(?:CREATE .*? ON(?: ONLY)?|ALTER TABLE|REINDEX TABLE CONCURRENTLY) ({QUALIFIED})")
        table = ".".join(parse_name(match[1], "postgresql")).removeprefix("public.") if match else None
        return Lock("ShareLock" if is_per_chunk else "ShareUpdateExclusiveLock", table)
    # Even REPACK (CONCURRENTLY) takes this lock at its end, so it keeps the lock timeout.
    return Lock("AccessExclusiveLock") if statement.match(r"(VACUUM|CLUSTER|REINDEX|REPACK)\b") else None
