"""Inspect and remove the parts of logical replication, on PostgreSQL 13 and later. Every removal can be repeated."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass

import asyncpg

from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection

SENDER_OPTIONS = (
    "-c DateStyle=ISO -c IntervalStyle=postgres -c extra_float_digits=3 -c row_security=off -c statement_timeout=0 "
    "-c idle_in_transaction_session_timeout=0 -c lock_timeout=0 -c role=none -c default_transaction_read_only=off"
)
"""The `options` of a subscription. The publisher's session would otherwise have its role's and database's settings."""

_RELEASE_SECONDS = 25.0  # A sender normally exits in milliseconds, but an overloaded server can need seconds.
_SLOT = """
    SELECT active_pid, database = current_database() AS is_local, confirmed_flush_lsn IS NOT NULL AS is_ready,
           (wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL) IS TRUE AS is_lost,
           coalesce(pg_current_wal_lsn() - confirmed_flush_lsn, 0)::bigint AS lag_bytes,
           coalesce(pg_current_wal_lsn() - restart_lsn, 0)::bigint AS retained_bytes
    FROM pg_replication_slots s WHERE slot_name = $1
"""
_HAS_SUBSCRIPTION = """
    SELECT true FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
    WHERE subname = $1 AND datname = current_database()
"""


@dataclass(frozen=True, slots=True)
class LogicalSlot:
    active_pid: int | None
    is_local: bool  # False after a logical restore, which leaves the slot with the replaced database
    is_ready: bool  # False while its creation waits for open transactions
    is_lost: bool
    lag_bytes: int
    retained_bytes: int


async def read_slot(session: Connection, name: str) -> LogicalSlot | None:
    row = await session.fetchrow(_SLOT, name)
    return LogicalSlot(**row) if row else None


async def drop_slots(session: Connection, condition: str, *arguments: object) -> None:
    """Drop the selected rows of pg_replication_slots, and end their senders. Raises ObjectInUseError if one stays."""
    slots = f"FROM pg_replication_slots WHERE {condition}"
    deadline = time.monotonic() + _RELEASE_SECONDS
    while True:
        is_last = time.monotonic() > deadline  # One slow attempt must not use up the whole wait.
        with suppress(asyncpg.InsufficientPrivilegeError):  # Another login's sender exits by itself.
            await session.execute(f"SELECT pg_terminate_backend(active_pid) {slots}", *arguments)
        try:
            await session.execute(f"SELECT pg_drop_replication_slot(slot_name) {slots}", *arguments)
        except (asyncpg.ObjectInUseError, asyncpg.UndefinedObjectError):  # A sender has not exited, or has dropped it.
            if is_last:
                raise
            await asyncio.sleep(0.05)
        else:
            return


async def drop_slot(session: Connection, name: str) -> None:
    await drop_slots(session, "slot_name = $1", name)


async def count_subscription_errors(session: Connection, name: str) -> int:
    """Return how often the subscription has failed. PostgreSQL counts that since version 15."""
    major = session.get_server_version().major
    if major < 15:
        return 0
    sync_errors = "sync_table_error_count + sync_seq_error_count" if major >= 19 else "sync_error_count"
    query = f"SELECT apply_error_count + {sync_errors} FROM pg_stat_subscription_stats WHERE subname = $1"  # noqa: S608
    return int(await session.fetchval(query, name) or 0)


async def detach_subscription(session: Connection, name: str) -> None:
    """Disable a subscription and make it forget its slot, without contacting the publisher."""
    await session.execute(f"ALTER SUBSCRIPTION {quote(name)} DISABLE")
    await session.execute(f"ALTER SUBSCRIPTION {quote(name)} SET (slot_name = NONE)")


async def drop_subscription(session: Connection, name: str) -> None:
    """Drop a subscription, also if its publisher is unreachable. Its slot stays there."""
    if await session.fetchval(_HAS_SUBSCRIPTION, name):
        await detach_subscription(session, name)
        await session.execute(f"DROP SUBSCRIPTION {quote(name)}")


async def has_publication(session: Connection, name: str) -> bool:
    return bool(await session.fetchval("SELECT true FROM pg_publication WHERE pubname = $1", name))


async def drop_publication(session: Connection, name: str) -> None:
    if await has_publication(session, name):  # IF EXISTS would fire event triggers even without one.
        await session.execute(f"DROP PUBLICATION {quote(name)}")
