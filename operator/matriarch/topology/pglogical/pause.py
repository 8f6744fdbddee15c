"""Stop writes on all writers and drain their links, for a join, a migration, a comparison or a repair.

    async with open_writers(members) as sessions, stop_writes(sessions):
        await drain(sessions)

Writes are stopped by an advisory lock of these sessions, so they resume when the caller is killed. Clients wait
meanwhile. Reads and incoming changes continue, and the sessions themselves can write.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.sql.replication import drop_slot
from matriarch.sql.sessions import DRIVER_ERRORS, Connection
from matriarch.topology.engine import Members
from matriarch.topology.pglogical import links

ORIGIN = "matriarch_local"
"""A replication origin on every writer. After `pg_replication_origin_session_setup`, a session's changes stay local.
Only one session of a writer can use it at a time."""

SCHEMAS = ("matriarch", "pglogical")
"""The schemas whose tables are not the application's. The view `matriarch.relations` lists those that are."""

WRITE_LOCK = 72707401  # also in sql/writer.sql

# The server must release the lock of a client whose node has vanished, and keep that of one that is busy elsewhere.
_KEEP_SESSION = """
SET tcp_keepalives_idle = 5; SET tcp_keepalives_interval = 2; SET tcp_keepalives_count = 5;
SET tcp_user_timeout = '15s'; SET idle_session_timeout = 0
"""
_CONFIRMED = """
SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = $1 AND invalidation_reason IS NULL
"""


@asynccontextmanager
async def open_writers(members: Members) -> AsyncIterator[dict[str, Connection]]:
    """Open a superuser session on every active writer, in order. Raises Unavailable if a member cannot be reached."""
    async with AsyncExitStack() as stack:
        sessions = {}
        for member in members.topology.members:
            session = await stack.enter_async_context(members.connect(member))
            if await session.fetchval("SELECT to_regclass('matriarch.writer')") and await session.fetchval(
                "SELECT state = 'active' FROM matriarch.writer WHERE name = $1", member.name
            ):
                sessions[member.name] = session
        if not sessions:
            raise Unavailable("The cluster has no active writer yet.", reason="ClusterUnavailable")
        yield sessions


@asynccontextmanager
async def stop_writes(sessions: Mapping[str, Connection], *, timeout: float = 3.0) -> AsyncIterator[None]:
    """Stop writes for the block. Raises Unavailable (WritesNotStopped) if a transaction stays open for `timeout` s."""
    try:
        for name, session in sessions.items():
            await session.execute(_KEEP_SESSION)
            try:
                await session.execute(
                    f"SET LOCAL lock_timeout = {round(timeout * 1000)}; SET LOCAL statement_timeout = 0;"
                    f" SELECT pg_advisory_lock({WRITE_LOCK})"
                )
            except asyncpg.LockNotAvailableError as error:
                message = f"Cannot pause writes: a transaction on writer {name} stayed open for {timeout:g} s."
                raise Unavailable(message, reason="WritesNotStopped") from error
        yield
    finally:
        for session in sessions.values():
            with suppress(*DRIVER_ERRORS):  # The lock of a lost session is already free.
                await session.execute("SELECT pg_advisory_unlock_all()", timeout=3)


async def drain(sessions: Mapping[str, Connection], *, timeout: float = 10.0) -> dict[str, int]:
    """Wait until each writer has applied all that the others have committed, and return the WAL position of each.

    Raises Unavailable: SlotLost, or LinkBehind after `timeout` seconds.
    """
    deadline = time.monotonic() + timeout
    positions = {name: await links.commit_marker(session) for name, session in sessions.items()}
    for source, session in sessions.items():
        for target in sessions.keys() - {source}:
            await await_link(session, links.link_name(source, target), positions[source], deadline)
    return positions


async def await_link(source: Connection, name: str, position: int, deadline: float) -> None:
    """Wait until the link's target has confirmed `position`. `deadline` is a time of the monotonic clock."""
    while (confirmed := await source.fetchval(_CONFIRMED, name)) is not None and confirmed < position:
        if time.monotonic() > deadline:
            message = f"Link {name} is down or did not catch up in time; it is {position - confirmed} bytes behind."
            raise Unavailable(message, reason="LinkBehind")
        await asyncio.sleep(0.01)
    if confirmed is None:
        raise Unavailable(f"Link {name} has lost its replication slot.", reason="SlotLost")


async def replace_lost_links(members: Members, sessions: Mapping[str, Connection]) -> None:
    """Create the links whose slots are lost again, from now on. Only for a repair, which restores what they missed."""
    for source, session in sessions.items():
        for target in sessions.keys() - {source}:
            name = links.link_name(source, target)
            if await session.fetchval(_CONFIRMED, name) is None:
                await links.unsubscribe(sessions[target], name)
                await drop_slot(session, name)
                await links.create_slot(session, name)
            dsn = links.conninfo(members.topology, members.topology.member(source))
            await links.subscribe(sessions[target], name, dsn, 0)
