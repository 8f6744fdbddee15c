"""If a firewall passes TCP but not UDP, every primary could appear lost one second after its election."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from matriarch.agent.heartbeat import heartbeat_loss
from matriarch.agent.instance import Instance
from tests.unit.support.herd import ASYNC, QUORUM, VoterGroup


@pytest.mark.parametrize(
    ("received", "lost"),
    [
        pytest.param((100, 200), True, id="its WAL arrives"),
        pytest.param((100, 100), False, id="nothing arrives"),
        pytest.param((0, 0), False, id="no stream since the start"),
        pytest.param((100, None), False, id="PostgreSQL does not answer"),
    ],
)
async def test_arriving_wal_shows_that_only_heartbeats_are_lost(
    monkeypatch: pytest.MonkeyPatch, received: tuple[int, int | None], *, lost: bool
) -> None:
    herd = VoterGroup(monkeypatch, QUORUM)
    answers = iter(received)

    async def poll(_: Instance) -> object:
        lsn = next(answers)
        return SimpleNamespace(received_lsn=lsn) if lsn is not None else None

    async def sleep(_: float) -> None: ...

    monkeypatch.setattr(Instance, "poll_postgres", poll)
    monkeypatch.setattr(asyncio, "sleep", sleep)
    assert await heartbeat_loss.only_beats_are_lost(herd.b) is lost
    assert "UDP port 7431" in heartbeat_loss.message(herd.b)


async def test_postgres_is_not_polled_after_a_heartbeat_or_in_async_mode(monkeypatch: pytest.MonkeyPatch) -> None:
    async def poll(_: Instance) -> object:
        raise AssertionError("polling would delay the failover")

    heard = VoterGroup(monkeypatch, QUORUM)
    beats = heard.b.heartbeat
    beats.view = type(beats.view)(1, started=1, granted_until=heard.now - 1, granted_epoch=QUORUM.epoch)
    monkeypatch.setattr(Instance, "poll_postgres", poll)
    for instance in (heard.b, VoterGroup(monkeypatch, ASYNC).b):
        assert not await heartbeat_loss.only_beats_are_lost(instance)
