"""Time out work of a PostgreSQL process when it stops advancing, however long it takes otherwise."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from matriarch.agent.postgres import processes
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.common.errors import Unavailable

_POLLS = 8  # per stall timeout


@asynccontextmanager
async def unless_stalled(
    handle: ServerHandle, is_worker: Callable[[str], bool], stall: float, what: str
) -> AsyncIterator[None]:
    """Cancel the block and raise Unavailable once the process whose title `is_worker` has not run for `stall` seconds.

    A process that waits for a working disk uses little CPU, but is switched in whenever a request completes.
    """

    async def extend(deadline: asyncio.Timeout) -> None:
        before = None
        while True:
            await asyncio.sleep(stall / _POLLS)
            activity = [(processes.cpu_seconds(p), processes.context_switches(p)) for p in handle.children(is_worker)]
            if activity != before and not deadline.expired():
                deadline.reschedule(asyncio.get_running_loop().time() + stall)
            before = activity

    try:
        async with asyncio.timeout(stall) as deadline:
            watcher = asyncio.create_task(extend(deadline))
            try:
                yield
            finally:
                watcher.cancel()
    except TimeoutError:
        raise Unavailable(f"{what} made no progress for {stall:g} s") from None
