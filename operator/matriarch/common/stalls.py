"""End long work when it stops advancing, instead of after a fixed time.

Work advances while its progress counters change. Steps without counters, such as pg_amcheck or a recovery, count as
advancing while this process and its descendants read or write files. Only Linux reports that.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker, duration

STALL_VARIABLE = "MATRIARCH_STALL_SECONDS"  # not in a Job's task, because an older image rejects unknown fields
DAY = 86_400
MAX_RUN_SECONDS = 30 * DAY  # seconds; ends a Job that cannot notice its own stall
_POLL = 60.0  # seconds
_IDLE_BYTES = 1 << 20  # per poll; waiting loops and an idle server also read and write a little


async def until_stalled(tracker: Callable[[], ProgressTracker], seconds: float) -> str:
    """Wait until the work has not advanced for `seconds`, and return a clause that reports it."""
    advanced_at = time.monotonic()
    last_position = None
    last_transferred = 0
    while True:
        current = tracker()
        position = (current.current, current.bytes_done, current.tables_done)
        transferred = _transferred_bytes(os.getpid())
        if position != last_position or transferred - last_transferred > _IDLE_BYTES:
            advanced_at = time.monotonic()
        elif time.monotonic() - advanced_at > seconds:
            return f"Step {current.current} made no progress for {duration(seconds)}"
        last_position = position
        last_transferred = transferred
        await asyncio.sleep(min(_POLL, seconds / 4))


@contextlib.asynccontextmanager
async def time_limit(
    timeout: float | None, tracker: ProgressTracker, stop: StopFlag, *, stall: float = DAY
) -> AsyncIterator[None]:
    """Raise TimeoutError after the user's `timeout` or, without one, after `stall` seconds without progress."""

    async def expire() -> str:
        if timeout is None:
            cause = await until_stalled(lambda: tracker, stall)
        else:
            await asyncio.sleep(timeout)
            cause = f"The --timeout of {timeout:g} s passed in step {tracker.current}"
        scope.reschedule(0)
        stop.set()  # Threads notice only the flag.
        return cause

    watcher = asyncio.create_task(expire())
    try:
        async with asyncio.timeout(None) as scope:
            yield
    except TimeoutError:
        cause = watcher.result() if watcher.done() else f"A request timed out in step {tracker.current}"
        raise TimeoutError(cause) from None
    finally:
        watcher.cancel()


def _transferred_bytes(pid: int) -> int:
    """Count for a process and its descendants. The kernel adds the counts of an ended child to its parent's."""
    total = 0
    with contextlib.suppress(OSError):  # The process may have ended.
        for line in Path(f"/proc/{pid}/io").read_text().splitlines():
            if line.startswith(("rchar:", "wchar:")):
                total += int(line.split()[1])
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            total += sum(_transferred_bytes(int(child)) for child in children.read_text().split())
    return total
