"""Room on the volume of the server that a restore fills.

Its agent stops writes shortly before a volume is full, by `default_transaction_read_only`. A restore overrides that, as
settings of restored databases could say the same and what it made has to be dropped; so it looks by itself, and ends
before it has taken the room to the last byte.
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
from matriarch.engines.postgresql.server import Server, Session

_LOOK = 1.0  # seconds between looks
_AGAIN = 30.0  # seconds that an agent has to let writes go on, once what an earlier restore left is gone


async def refuse_full(server: Server) -> None:
    """Raises Refused (NoRoom) where writes are stopped."""
    async with _onlooker(server) as session:
        until = time.monotonic() + _AGAIN
        while await _stopped(session):
            if time.monotonic() > until:
                raise _no_room()
            await asyncio.sleep(_LOOK)


@contextlib.asynccontextmanager
async def watched(server: Server, stop: StopFlag) -> AsyncIterator[None]:
    """Have the block end when writes are stopped, by Refused (NoRoom) in the place of what it raises."""
    full = False

    async def watch() -> None:
        nonlocal full
        async with _onlooker(server) as session:
            while True:
                if await _stopped(session):
                    full = True
                    stop.set()
                    return
                await asyncio.sleep(_LOOK)

    watching = asyncio.create_task(watch())
    try:
        yield
    except Exception as error:
        if full:
            raise _no_room() from error
        raise
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
    if full:
        raise _no_room()


def _onlooker(server: Server) -> contextlib.AbstractAsyncContextManager[Session]:
    """A session that overrides nothing, and so hears what holds for clients."""
    return replace(server, parameters={}).session("postgres", name="matriarch restore")


async def _stopped(session: Session) -> bool:
    return bool(await session.fetchval("SELECT current_setting('default_transaction_read_only') = 'on'"))


def _no_room() -> Refused:
    return Refused(
        "Writes are stopped on the target (default_transaction_read_only), as when its volume is full: the backup "
        "needs room beside the present data. Make the volume larger, or restore into a new cluster.",
        reason=Reason.NO_ROOM,
    )
