"""Cancel work in threads. SIGTERM sets a flag, which each worker checks before any long operation."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason

T = TypeVar("T")


class StopFlag(threading.Event):
    """A cancellation flag that is set once, on SIGTERM."""

    def check(self) -> None:
        """Raise Unavailable with reason `Cancelled` if the flag is set."""
        if self.is_set():
            raise Unavailable("The operation was cancelled and left nothing behind.", reason=Reason.CANCELLED)

    def sleep(self, seconds: float) -> None:
        """Sleep for `seconds`, but wake up and raise as `check` does if the flag is set."""
        self.wait(seconds)
        self.check()


async def in_thread(work: Callable[[], T], *, undo: Callable[[T], object] | None = None) -> T:
    """Like `asyncio.to_thread`, but on cancellation wait for the thread, so that later code never runs alongside it.

    If the work still succeeds after the cancellation, its result is passed to `undo`, which also runs in a thread.
    """
    task = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(task, return_exceptions=True)
        if undo is not None and not task.cancelled() and task.exception() is None:
            await asyncio.to_thread(undo, task.result())
        raise


async def together(*work: Coroutine[Any, Any, T]) -> list[T]:
    """Run coroutines concurrently. The first error cancels the others and is raised as it is."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(coroutine) for coroutine in work]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [task.result() for task in tasks]
