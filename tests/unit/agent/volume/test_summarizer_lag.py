"""The summarizer's lag is queried in the background at a limited rate, so status requests never wait for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from matriarch.agent.volume.summarizer_lag import POLL_INTERVAL, RETRY_DELAY, SummarizerLag
from matriarch.common.errors import Unavailable


class Server:
    """A server that counts queries, and can respond, fail or hang."""

    def __init__(self) -> None:
        self.now = 100.0
        self.queries = 0
        self.answer: int | None = 7
        self.unavailable = False
        self.free = asyncio.Event()
        self.free.set()
        self.lag = SummarizerLag(self.ask, lambda: self.now)

    async def ask(self) -> int | None:
        self.queries += 1
        await self.free.wait()
        if self.unavailable:
            raise Unavailable("no answer within 5 s")
        return self.answer

    async def behind(self, *, after: float = POLL_INTERVAL) -> int | None:
        """Return the reported lag after any query that this call starts has finished."""
        self.now += after
        self.lag.behind()
        for _ in range(5):
            await asyncio.sleep(0)
        return self.lag.behind()


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    server = Server()
    yield server
    await server.lag.close()


async def test_lag_is_cached_between_queries(server: Server) -> None:
    assert server.lag.behind() is None, "the first call does not wait for a result"
    assert await server.behind(after=0) == 7
    server.answer = 9
    assert await server.behind(after=POLL_INTERVAL - 1) == 7
    assert await server.behind(after=1) == 9
    server.answer = None  # switched off
    assert await server.behind() is None
    assert server.queries == 3


async def test_one_failed_query_keeps_last_value_and_backs_off(server: Server) -> None:
    assert await server.behind() == 7
    server.unavailable = True
    assert await server.behind() == 7
    assert await server.behind(after=RETRY_DELAY - 1) == 7
    assert server.queries == 2
    server.unavailable = False
    server.answer = 8
    assert await server.behind(after=1) == 8
    server.unavailable = True
    assert await server.behind() == 8, "a success resets the failure count"


async def test_repeated_failures_clear_the_value(server: Server) -> None:
    assert await server.behind() == 7
    server.unavailable = True
    assert [await server.behind(), await server.behind(after=RETRY_DELAY)] == [7, None]
    assert await server.behind(after=RETRY_DELAY - 1) is None
    assert server.queries == 3


async def test_only_one_query_runs_at_a_time(server: Server) -> None:
    assert await server.behind() == 7
    server.free.clear()
    for _ in range(10):
        assert await server.behind() == 7
    assert server.queries == 2
    await server.lag.close()
