"""Abort a restore before it fills the target's volume.

The agent stops writes shortly before a volume is full, by setting `default_transaction_read_only`. A restore overrides
that setting, because a restored database may set it too, and because the restore must be able to drop what it created.
It therefore polls the setting itself, and aborts before it uses up the remaining space.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import replace

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql.server import Server, Session

_POLL_INTERVAL = 1.0  # Seconds between polls.
# Seconds to wait for the agent to allow writes again, after an earlier restore's leftovers were dropped.
_WRITABLE_TIMEOUT = 30.0


async def refuse_full(server: Server) -> None:
    """Raise Refused (NoRoom) if writes are stopped on the server and do not resume in time."""
    async with _client_session(server) as session:
        until = time.monotonic() + _WRITABLE_TIMEOUT
        while await _stopped(session):
            if time.monotonic() > until:
                raise _no_space_error()
            await asyncio.sleep(_POLL_INTERVAL)


@contextlib.asynccontextmanager
async def stop_when_full(server: Server, stop: StopFlag) -> AsyncIterator[None]:
    """Set `stop` if writes are stopped during the block, and raise Refused (NoRoom) instead of the block's error."""
    full = False

    async def watch() -> None:
        nonlocal full
        async with _client_session(server) as session:
            while True:
                if await _stopped(session):
                    full = True
                    stop.set()
                    return
                await asyncio.sleep(_POLL_INTERVAL)

    watching = asyncio.create_task(watch())
    try:
        yield
    except Exception as error:
        if full:
            raise _no_space_error() from error
        raise
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
    if full:
        raise _no_space_error()


def _client_session(server: Server) -> contextlib.AbstractAsyncContextManager[Session]:
    """Open a session without the restore's overrides, so that it sees the settings that apply to clients."""
    return replace(server, parameters={}).session("postgres", name="matriarch restore")


async def _stopped(session: Session) -> bool:
    return bool(await session.fetchval("SELECT current_setting('default_transaction_read_only') = 'on'"))


def _no_space_error() -> Refused:
    return Refused(
        "Writes are stopped on the target (default_transaction_read_only), possibly because its volume is "
        "full. A restore needs free space for the backup in addition to the current data. Expand the volume, "
        "or restore into a new cluster.",
        reason=Reason.NO_ROOM,
    )
