"""Run work in threads that each have their own session and event loop, so that they can block on I/O."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager
from typing import TypeVar

from matriarch.common.cancellation import StopFlag
from matriarch.sql.server import Session

T = TypeVar("T")


def run_in_workers(
    items: deque[T],
    count: int,
    connect: Callable[[], AbstractAsyncContextManager[Session]],
    do: Callable[[Session, T], Awaitable[None]],
    ended: StopFlag,
) -> None:
    """Process all items in at most `count` threads. The first failure sets `ended` and is raised once all exit."""
    failures: list[BaseException] = []

    async def run() -> None:
        async with connect() as session:
            while items and not ended.is_set():
                try:
                    item = items.popleft()
                except IndexError:  # Another thread took the last item.
                    return
                await do(session, item)

    def one() -> None:
        try:
            asyncio.run(run())
        except BaseException as error:  # noqa: BLE001 - raised below
            failures.append(error)
            ended.set()

    count = min(count, len(items))
    if count:
        with ThreadPoolExecutor(count, thread_name_prefix="rows") as pool:
            for _ in range(count):
                pool.submit(one)
    if failures:
        raise failures[0]
