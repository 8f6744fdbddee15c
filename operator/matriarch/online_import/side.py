"""Connect to one of the two databases, and run statements there without disturbing the application."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import TypeVar

import asyncpg

from matriarch.common.cancellation import together
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, NextStep, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.public_errors import STATES_WITH_VALUES
from matriarch.online_import.model import BUSY, FAILED, OPEN_TRANSACTIONS, SideName
from matriarch.postgres.session_settings import set_sql
from matriarch.sql.server import Server, Session, restore_parameters

T = TypeVar("T")

APPLICATION = "matriarch import"
WORKER = f"{APPLICATION} worker"
BYPASS_SETTING = "matriarch.import_writer"
LOCK_CLASS = 0x4D494D50  # the first key of the import's advisory locks
DRIVER_ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
UNRESOLVED = (asyncpg.UndefinedFunctionError, asyncpg.UndefinedTableError, asyncpg.UndefinedObjectError)
BEGIN_SNAPSHOT = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ"

_PARAMETERS = {
    "default_transaction_read_only": "off",
    "role": "none",
    "synchronous_commit": "on",
    "quote_all_identifiers": "off",
    "work_mem": "16MB",  # The catalog queries hash pg_depend.
    BYPASS_SETTING: "on",
}
_FACTS = """
    SELECT current_setting('server_version_num')::int / 10000 AS major, rolsuper AS superuser, rolname AS login,
           datname AS database, pg_get_userbyid(datdba) AS owner, pg_is_in_recovery() AS standby,
           concat_ws('/', (pg_control_system()).system_identifier, d.oid, datname) AS identity
    FROM pg_roles, pg_database d WHERE rolname = current_user AND datname = current_database()
"""


@dataclass(frozen=True, slots=True)
class Side:
    name: SideName
    server: Server
    session: Session  # Holds the command lock. Long statements run in worker sessions.
    major: int
    superuser: bool
    login: str
    database: str
    owner: str
    standby: bool
    identity: str

    @asynccontextmanager
    async def worker(self, **parameters: str) -> AsyncIterator[Session]:
        server = replace(self.server, parameters={**self.server.parameters, **parameters})
        async with server.session(self.database, name=WORKER) as session:
            yield session

    @asynccontextmanager
    async def rolled_back(self) -> AsyncIterator[None]:
        transaction = self.session.transaction()
        await transaction.start()
        try:
            yield
        finally:
            await transaction.rollback()

    async def in_parallel(
        self, items: Iterable[T], work: Callable[[Session, T], Awaitable[object]], jobs: int, **parameters: str
    ) -> None:
        """Process the items in `jobs` worker sessions."""
        pending = iter(items)

        async def run() -> None:
            async with self.worker(**parameters) as session:
                for item in pending:
                    await work(session, item)

        await together(*(run() for _ in range(jobs)))

    async def has_setting(self, pattern: str) -> bool:
        """Return whether a `name=value` that ALTER DATABASE has set starts with this regular expression."""
        query = """SELECT true FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) item
                   WHERE datname = current_database() AND setrole = 0 AND item ~* $1"""
        return bool(await self.session.fetchval(query, f"^{pattern}"))

    async def lock(self) -> None:
        """Exclude other commands until the session ends, and end the statements that a killed command left running."""
        try:
            await self.session.execute(f"SET LOCAL lock_timeout = '3s'; SELECT pg_advisory_lock({LOCK_CLASS}, 0)")
        except asyncpg.LockNotAvailableError:
            raise Unavailable(f"Another import command is working on the {self.name}.", reason=BUSY) from None
        await self.session.execute(
            """SELECT pg_terminate_backend(pid) FROM pg_stat_activity
               WHERE application_name = $1 AND datname = current_database() AND usename = current_user""",
            WORKER,
        )

    async def alter_table(self, table: str, statement: str, timeout: float, *, blocks_reads: bool = True) -> None:
        """Run DDL on a table that is in use. The application's statements queue behind it only briefly."""
        deadline = time.monotonic() + timeout
        wait_ms = 10
        while True:
            try:
                # The first lock blocks no reader or writer. Its longer wait makes autovacuum yield.
                await self.session.execute(f"""
                    SET LOCAL synchronous_commit = off; SET LOCAL lock_timeout = '3s';
                    LOCK ONLY {table} IN SHARE UPDATE EXCLUSIVE MODE; SET LOCAL lock_timeout = {wait_ms}; {statement}
                """)
            except (asyncpg.LockNotAvailableError, asyncpg.DeadlockDetectedError):
                pass
            else:
                return
            # Retry only after the current holders have finished, and allow the next ones about as long.
            locks = "relation = $1::text::regclass AND mode <> 'SIReadLock'"
            if not blocks_reads:
                locks += " AND mode NOT IN ('AccessShareLock', 'RowShareLock')"
            waited = await self.wait_for_holders(locks, table, deadline)
            wait_ms = min(2 * wait_ms, 20 + int(2000 * waited), 500)

    async def wait_for_holders(self, condition: str, argument: object, deadline: float) -> float:
        """Wait for the transactions that hold matching locks now, without blocking others. Return the time taken."""
        query = f"""
            SELECT virtualtransaction, pid FROM pg_locks WHERE granted AND pid IS DISTINCT FROM pg_backend_pid()
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND {condition}
        """
        started = time.monotonic()
        holders = set(map(tuple, await self.session.fetch(query, argument)))
        while time.monotonic() < deadline:
            if not holders:
                return time.monotonic() - started
            await asyncio.sleep(0.01)
            holders &= set(map(tuple, await self.session.fetch(query, argument)))
        raise self.blocked_by(pid for _, pid in holders)

    def blocked_by(self, pids: Iterable[int | None]) -> Refused:
        names = ", ".join(sorted({f"process {pid}" if pid else "a prepared transaction" for pid in pids}))
        return Refused(
            f"Transactions on the {self.name} stay open for too long ({names or 'see pg_stat_activity'}). End them or "
            "let them finish.",
            reason=OPEN_TRANSACTIONS,
            next_step=NextStep(command="Then run the command again."),
        )


async def connect(name: SideName, server: Server) -> Side:
    if server.database is None:
        raise Refused(f"The URL of the {name} names no database.", reason=Reason.BAD_SPEC)
    server = replace(server, parameters={**server.parameters, **_PARAMETERS})
    session = await server.connect(name=APPLICATION)
    try:
        (facts,) = await session.fetch(_FACTS)
        more = restore_parameters(facts["major"] * 10000)
        if not facts["superuser"]:
            more = {key: value for key, value in more.items() if key.endswith("_timeout")}
        await session.execute(set_sql(more))
    except BaseException:
        session.terminate()
        raise
    return Side(name, replace(server, parameters={**server.parameters, **more}), session, **dict(facts))


async def execute_secret(session: Session, statement: str) -> None:
    """Run a statement that contains a password. It travels as COPY data, which the server does not log."""

    async def data() -> AsyncIterator[bytes]:
        yield statement.encode().hex().encode()

    async with session.transaction():
        await session.execute("CREATE TEMP TABLE secret (hex text)")
        await session.copy_to_table("secret", schema_name="pg_temp", source=data())
        # pgaudit logs nested statements too. The handler removes the error's context, which quotes the statement.
        await session.execute("""
            DO $$ BEGIN
                PERFORM set_config('pgaudit.log', 'none', true) WHERE current_setting('is_superuser')::bool;
                EXECUTE (SELECT convert_from(decode(hex, 'hex'), 'UTF8') FROM pg_temp.secret);
            EXCEPTION WHEN OTHERS OR query_canceled THEN
                RAISE USING MESSAGE = SQLERRM, ERRCODE = SQLSTATE;
            END $$;
            DROP TABLE pg_temp.secret
        """)


def is_transient(error: Exception) -> bool:
    state = getattr(error, "sqlstate", None) or "08"
    return state[:2] in ("08", "40", "57") or state in ("55P03", "55006", "25P03")


def explain(error: Exception) -> MatriarchError:
    """Convert an error of the driver. The result quotes no row."""
    state = getattr(error, "sqlstate", None) or "08"
    text = type(error).__name__ if state.startswith(STATES_WITH_VALUES) and state != "22023" else safe_error_text(error)
    text = ": ".join((*getattr(error, "__notes__", ()), text))
    if is_transient(error):
        return Unavailable(
            f"The import was interrupted: {text}.",
            reason=Reason.SOURCE_UNAVAILABLE,
            next_step=NextStep(command="Run the command again."),
        )
    hint = (getattr(error, "hint", None) or "") if state[:2] == "53" else ""
    reason = Reason.PERMISSION_DENIED if state == "42501" else FAILED
    return Refused(f"The import stopped: {text}. {hint}".strip(), reason=reason)
