"""Detect a pooler in transaction or statement mode, without affecting the other clients of its connections."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import asyncpg

from matriarch.common.errors import MatriarchError

_WAIT = 3.0  # seconds for a second connection; a pool in session mode may have none left


async def shares_backend(session: asyncpg.Connection, connect: Callable[[], Awaitable[asyncpg.Connection]]) -> bool:
    """Return whether the session's server process changes, or also serves other clients. Raises asyncpg's errors."""
    try:
        backend = await _backend(session)
    except (asyncpg.ProtocolViolationError, asyncpg.ConnectionDoesNotExistError):
        return True  # Statement mode closes a connection that begins a transaction.
    if backend == session.get_server_pid():  # A proxy announces a process ID of its own.
        return False
    with (
        contextlib.ExitStack() as cleanup,
        contextlib.suppress(TimeoutError, MatriarchError, asyncpg.TooManyConnectionsError),
    ):
        other = await asyncio.wait_for(connect(), _WAIT)
        cleanup.callback(other.terminate)
        for _ in range(5):
            await asyncio.wait_for(other.execute("BEGIN"), _WAIT)
            shared = await other.fetchval("SELECT pg_backend_pid()") == backend or await _backend(session) != backend
            await other.execute("COMMIT")
            if shared:
                return True
    return await _backend(session) != backend


async def shares_state(session: asyncpg.Connection, connect: Callable[[], Awaitable[asyncpg.Connection]]) -> bool:
    """Return whether other clients can inherit the session's settings. If no reset is observed, assume that they can.

    The probe is a setting that nothing reads. It stays behind only if a busy pool never returns the same backend.
    """
    if not await shares_backend(session, connect):
        return False
    async with session.transaction():
        marked = await session.fetchval("SELECT pg_backend_pid(), set_config('matriarch.probe', 'on', false)")
    for _ in range(100):
        await asyncio.sleep(0.01)  # A backend is not available during its reset.
        async with session.transaction():
            if await session.fetchval("SELECT pg_backend_pid()") == marked:
                survived = bool(await session.fetchval("SELECT current_setting('matriarch.probe', true)"))
                await session.execute("RESET matriarch.probe")
                return survived
    return True


async def _backend(session: asyncpg.Connection) -> int:
    async with session.transaction():  # asyncpg prepares and executes in two round trips.
        return int(await session.fetchval("SELECT pg_backend_pid()"))
