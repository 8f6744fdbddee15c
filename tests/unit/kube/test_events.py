"""Events that the API server does not take in time."""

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
    """Answers with these errors first."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.made: list[Object] = []
        self.asked = 0

    async def create(self, event: Object, *, timeout: float) -> None:
        assert timeout == events.WRITE_TIMEOUT, "whoever records does not wait for long"
        self.asked += 1
        if self.errors:
            raise self.errors.pop(0)
        self.made.append(event)


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "RETRY_DELAYS", (0.01, 0.01))


async def _recorded(server: Server, times: int = 1) -> events.Recorder:
    recorder = events.Recorder(cast("Kube", server), "test")
    for _ in range(times):
        await recorder.record(ABOUT, "VolumeFull", "It is full.", kind="Warning")
    await asyncio.gather(*recorder._late.values())
    assert not recorder._late
    return recorder


async def test_one_that_was_not_taken_in_time_is_written_later() -> None:
    server = Server(Unavailable("no answer"), Unavailable("no answer"))
    await _recorded(server)
    assert [e["reason"] for e in server.made] == ["VolumeFull"]


async def test_repeats_meanwhile_are_counted() -> None:
    server = Server(*[Unavailable("no answer")] * 3)
    await _recorded(server, times=3)
    assert [e["count"] for e in server.made] == [3]


async def test_the_tries_have_an_end_and_a_refusal_is_one() -> None:
    gone = Server(*[Unavailable("no answer")] * 9)
    await _recorded(gone)
    assert (gone.made, gone.asked) == ([], 3)
    refused = Server(Forbidden("no", status=403))
    await _recorded(refused)
    assert (refused.made, refused.asked) == ([], 1)
