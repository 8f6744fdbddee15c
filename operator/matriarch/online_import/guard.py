"""Hold or refuse the application's writes, whatever its role and its session settings.

Every table gets a statement trigger. It takes a shared advisory lock for the rest of the transaction, and fails if the
database is closed. The exclusive lock is therefore a point at which no write is in progress. The trigger polls for its
lock, so it can neither hit the application's `lock_timeout` nor become a deadlock victim. The flag is a sequence,
because a transaction with an old snapshot must see its current value.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import asyncpg

from matriarch.common.errors import Refused
from matriarch.online_import.catalog import CAN_GUARD, GUARD, IMPORTED_TABLE
from matriarch.online_import.model import FAILED
from matriarch.online_import.side import APPLICATION, BYPASS_SETTING, LOCK_CLASS, Side
from matriarch.postgres.sql import quote

ROUTE_SETTING = "matriarch.import_closed"  # A cluster's pooler forwards to the other side while this is set.
CLOSING = (
    "A trigger on every table rejects writes by any role, transactions become read-only by default, and the sessions "
    "that this login may signal are ended. Reading stays possible."
)
STILL_INSTALLED = (
    "The source has the import's triggers until a `verify` removes them. A dump of one schema lacks their function."
)

# An apply worker fires statement triggers only for TRUNCATE. It has no query text.
CREATE = f"""
    CREATE SEQUENCE matriarch_import.closed MINVALUE 0 START 0;
    CREATE FUNCTION matriarch_import.guard() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog AS $$
    BEGIN
        IF current_setting('{BYPASS_SETTING}', true) = 'on'
           OR current_setting('session_replication_role') = 'replica' AND current_query() IS NULL THEN
            RETURN NULL;
        END IF;
        WHILE NOT pg_try_advisory_xact_lock_shared({LOCK_CLASS}, 1) LOOP
            PERFORM pg_sleep(0.005);
        END LOOP;
        IF pg_sequence_last_value('matriarch_import.closed') = 1 THEN
            RAISE read_only_sql_transaction USING MESSAGE = 'this database is read-only: matriarch import closed it',
                HINT = 'Connect to the other database of the import.';
        END IF;
        RETURN NULL;
    END $$
"""
# On another role's table, the login can at most create the trigger. Only an owner can alter or drop it.
_TRIGGERS = f"""
    SELECT c.oid::regclass::text, t.tgenabled::text, pg_has_role(relowner, 'USAGE') FROM pg_class c
    LEFT JOIN pg_trigger t ON t.tgrelid = c.oid AND t.tgname = '{GUARD}'
    WHERE {IMPORTED_TABLE} AND (pg_has_role(relowner, 'USAGE') OR {CAN_GUARD} OR $1) ORDER BY c.oid
"""
_CLIENTS = f"""
    FROM pg_stat_activity a JOIN pg_roles r ON r.oid = usesysid
    WHERE datname = current_database() AND coalesce(backend_type, 'client backend') = 'client backend'
      AND NOT starts_with(application_name, '{APPLICATION}') AND rolname !~ '^matriarch_(backup|monitor|insights)$'
      AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = a.pid)
"""
_MAX_HOLD = 0.8  # seconds


async def unguarded_tables(side: Side) -> list[str]:
    return [table for table, enabled, _ in await _triggers(side) if enabled is None]


async def has_removable_triggers(side: Side) -> bool:
    return any(owned and enabled is not None for _, enabled, owned in await _triggers(side))


async def _triggers(side: Side) -> list[asyncpg.Record]:
    return await side.session.fetch(_TRIGGERS, side.name == "target")


def trigger_sql(table: str) -> str:
    return (
        f"CREATE TRIGGER {GUARD} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table} "
        "FOR EACH STATEMENT EXECUTE FUNCTION matriarch_import.guard();"
    )


async def install(side: Side, timeout: float) -> None:
    """Guard every table, also against sessions with `session_replication_role = replica`."""
    for table, enabled, owned in await _triggers(side):
        statement = trigger_sql(table) if enabled is None else ""
        statement += f"ALTER TABLE ONLY {table} ENABLE ALWAYS TRIGGER {GUARD}" if owned and enabled != "A" else ""
        if statement:
            await side.alter_table(table, statement, timeout, blocks_reads=False)


async def remove(side: Side, timeout: float) -> None:
    for table, enabled, owned in await _triggers(side):
        if owned and enabled is not None:
            await side.alter_table(table, f"DROP TRIGGER {GUARD} ON {table}", timeout)


async def wait_for_writers(side: Side, deadline: float) -> float:
    return await side.wait_for_holders("locktype = 'advisory' AND classid = $1 AND objid = 1", LOCK_CLASS, deadline)


@asynccontextmanager
async def writes_held(side: Side, timeout: float) -> AsyncIterator[float]:
    """Open a transaction during which no write is in progress. Yield the time since which writers have waited."""
    deadline = time.monotonic() + timeout
    limit = 0.05
    while True:
        await wait_for_writers(side, deadline)
        started = time.monotonic()
        try:
            # The server releases the writers if this process freezes.
            await side.session.execute(f"""
                BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s';
                SET LOCAL lock_timeout = {int(1000 * limit)}; SELECT pg_advisory_xact_lock({LOCK_CLASS}, 1);
                SET LOCAL lock_timeout = '1s'
            """)
            break
        except asyncpg.LockNotAvailableError:
            await side.session.execute("ROLLBACK")
            await asyncio.sleep(limit)
            limit = min(1.3 * limit, _MAX_HOLD)
    yield started  # After an error, the command rolls back or disconnects.
    await side.session.execute("COMMIT", timeout=timeout)


async def close(side: Side) -> None:
    """Refuse writes. On a database that is in use, call this inside `writes_held`."""
    alter = f"ALTER DATABASE {quote(side.database)} SET"
    route = f"{alter} {ROUTE_SETTING} = 'on';" if side.superuser else ""
    await side.session.execute(
        f"{alter} default_transaction_read_only = on; {route} SELECT setval('matriarch_import.closed', 1)"
    )


async def reopen(side: Side, *, read_only: bool = False) -> None:
    """Accept writes. The flag changes last, so an interrupted call leaves the database closed."""
    if not await is_closed(side) and not await side.has_setting(f"{ROUTE_SETTING}=on"):
        return
    reset = f"ALTER DATABASE {quote(side.database)} RESET"
    if not read_only:
        await side.session.execute(f"{reset} default_transaction_read_only")
    await end_sessions(side)  # They would keep their read-only default.
    route = f"{reset} {ROUTE_SETTING};" if side.superuser else ""
    await side.session.execute(f"{route} SELECT setval('matriarch_import.closed', 0)")


async def is_closed(side: Side) -> bool:
    return bool(await side.session.fetchval("SELECT pg_sequence_last_value(to_regclass('matriarch_import.closed'))"))


async def end_sessions(side: Side) -> None:
    permitted = "$1 OR NOT rolsuper AND (pg_has_role(r.oid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE'))"
    await side.session.execute(f"SELECT pg_terminate_backend(pid) {_CLIENTS} AND ({permitted})", side.superuser)


async def confirm_closed(side: Side) -> None:
    """Observe that every table is guarded, and that no earlier transaction can still commit, such as one with DDL."""
    query = f"""
        SELECT backend_xid::text, pid {_CLIENTS} AND backend_xid IS NOT NULL
        UNION ALL SELECT transaction::text, NULL FROM pg_prepared_xacts WHERE database = current_database()
    """
    deadline = time.monotonic() + 2
    running = set(map(tuple, await side.session.fetch(query)))
    while running:
        if time.monotonic() > deadline:
            raise side.blocked_by(pid for _, pid in running)
        await asyncio.sleep(0.005)
        running &= set(map(tuple, await side.session.fetch(query)))
    writable = [
        table for table, enabled, owned in await _triggers(side) if enabled != "A" and (owned or enabled != "O")
    ]
    if writable or not await is_closed(side):
        raise Refused(f"The {side.name} still accepts writes to {', '.join(writable) or 'its tables'}.", reason=FAILED)
