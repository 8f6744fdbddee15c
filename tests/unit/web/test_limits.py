from __future__ import annotations

from contextlib import ExitStack
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from matriarch.web import limits
from matriarch.web.api import application
from matriarch.web.errors import TooManyRequests


def admitted(limiter: limits.Limiter, caller: str, requests: int) -> int:
    for count in range(requests):
        try:
            with limiter.admit(caller):
                pass
        except TooManyRequests:
            return count
    return requests


def test_each_caller_has_a_burst_and_a_rate() -> None:
    now = 0.0
    limiter = limits.Limiter(lambda: now)
    assert admitted(limiter, "a", 1000) == limits.BURST
    assert admitted(limiter, "b", 1) == 1
    now = 1.0
    assert admitted(limiter, "a", 1000) == limits.REQUESTS_PER_SECOND


def test_requests_in_progress_are_bounded_for_each_caller_and_in_all() -> None:
    limiter = limits.Limiter()
    with ExitStack() as stack:
        for _ in range(limits.MAX_IN_PROGRESS_PER_CALLER):
            stack.enter_context(limiter.admit("a"))
        assert (admitted(limiter, "a", 1), admitted(limiter, "b", 1)) == (0, 1)
        for caller in range(limits.MAX_IN_PROGRESS - limits.MAX_IN_PROGRESS_PER_CALLER):
            stack.enter_context(limiter.admit(str(caller)))
        assert admitted(limiter, "b", 1) == 0
    assert admitted(limiter, "a", 1) == 1


async def test_a_caller_over_the_limit_learns_when_to_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    class Backend:
        async def session(self) -> Any:
            return {}

    monkeypatch.setattr(limits, "BURST", 2)
    monkeypatch.setattr(limits, "REQUESTS_PER_SECOND", 0)
    async with TestClient(TestServer(application(lambda _: Backend()))) as client:  # type: ignore[arg-type, return-value]
        responses = [await client.get(path) for path in (*["/api/session"] * 3, "/healthz")]
        assert [response.status for response in responses] == [200, 200, 429, 200]
        assert responses[2].headers["Retry-After"] == "1"
