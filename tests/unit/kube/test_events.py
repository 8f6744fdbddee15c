"""Retries of Events whose write times out."""

from __future__ import annotations

import asyncio
from typing import cast

import pytest

from matriarch.common.errors import Unavailable
from matriarch.kube import events
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden

ABOUT = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "orders-1", "namespace": "prod", "uid": "u"}}


class Server:
    """An API server that raises the given errors first."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.created: list[Object] = []
        self.attempts = 0

    async def create(self, event: Object, *, timeout: float) -> None:
        assert timeout == events.WRITE_TIMEOUT, "recording must not block the caller for long"
        self.attempts += 1
        if self.errors:
            raise self.errors.pop(0)
        self.created.append(event)


@pytest.fixture(autouse=True)
def short_retry_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "RETRY_DELAYS", (0.01, 0.01))


async def _recorded(server: Server, times: int = 1) -> events.Recorder:
    recorder = events.Recorder(cast("Kube", server), "test")
    for _ in range(times):
        await recorder.record(ABOUT, "VolumeFull", "It is full.", kind="Warning")
    await asyncio.gather(*recorder._late.values())
    assert not recorder._late
    return recorder


async def test_timed_out_event_is_written_later() -> None:
    server = Server(Unavailable("no answer"), Unavailable("no answer"))
    await _recorded(server)
    assert [e["reason"] for e in server.created] == ["VolumeFull"]


async def test_repeats_during_retry_are_counted() -> None:
    server = Server(*[Unavailable("no answer")] * 3)
    await _recorded(server, times=3)
    assert [e["count"] for e in server.created] == [3]


async def test_retries_are_limited_and_refusal_is_not_retried() -> None:
    unavailable = Server(*[Unavailable("no answer")] * 9)
    await _recorded(unavailable)
    assert (unavailable.created, unavailable.attempts) == ([], 3)
    refused = Server(Forbidden("no", status=403))
    await _recorded(refused)
    assert (refused.created, refused.attempts) == ([], 1)
