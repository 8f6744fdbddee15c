"""What a primary makes of the answers of cascading replicas."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.primary import cascaded_replicas
from matriarch.agent.primary.cascaded_replicas import CascadedReplicas
from matriarch.agent.state import PostgresState
from matriarch.common.errors import Unavailable
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn
from tests.unit.support.agent_fakes import FakeInstance

FLUSHED = 10 * SEGMENT_SIZE
SAYS = {"epoch": 5, "timeline": 3, "upstream": "orders-2", "lsn": format_lsn(FLUSHED), "lets_in": True}
RELAY: Any = SimpleNamespace(role=STREAM_ROLE, state="streaming", application_name=f"orders-2-{'a' * 12}")


class _Peers:
    def __init__(self) -> None:
        self.says: dict[str, Any] | None = SAYS

    async def get(self, name: str, path: str) -> dict[str, Any]:
        assert (name, path) == ("orders-4", "/v1/status")
        if self.says is None:
            raise Unavailable("no answer")
        return self.says


@pytest.fixture
def primary(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(cascaded_replicas, "ASK_EVERY", 0)
    return FakeInstance(
        config=SimpleNamespace(cascading={"orders-4": ""}),
        env=SimpleNamespace(instance="orders-1"),
        lease=SimpleNamespace(epoch=5),
        postgres=PostgresState(status=SimpleNamespace(timeline=3, flushed_lsn=FLUSHED)),
        addresses={"orders-2": "192.0.2.2", "orders-4": "192.0.2.4"},
        peers=_Peers(),
    )


async def _told(of: CascadedReplicas, *senders: Any) -> frozenset[str]:
    of.readable(senders)
    await asyncio.sleep(0.01)
    return of.readable(senders)


async def test_readers_are_led_to_one_that_caught_up_and_stay_there(primary: Any) -> None:
    of = CascadedReplicas(primary)
    primary.peers.says = {**SAYS, "lsn": format_lsn(FLUSHED - SEGMENT_SIZE)}
    assert await _told(of, RELAY) == frozenset(), "far behind"
    assert primary.primary.relayed_lsns == {"orders-4": FLUSHED - SEGMENT_SIZE}, "its slot moves on all the same"
    primary.peers.says = SAYS
    assert await _told(of, RELAY) == {"orders-4"}
    primary.postgres.status.flushed_lsn += 9 * SEGMENT_SIZE
    assert await _told(of, RELAY) == {"orders-4"}, "like one whose stream is slow for a moment"
    primary.peers.says = {**SAYS, "lets_in": False}
    assert await _told(of, RELAY) == frozenset()


async def test_it_goes_with_the_relays_stream_its_address_and_the_epoch(primary: Any) -> None:
    of = CascadedReplicas(primary)
    assert await _told(of, RELAY) == {"orders-4"}
    assert of.readable([]) == frozenset()
    assert await _told(of, RELAY) == {"orders-4"}
    primary.addresses["orders-4"] = "192.0.2.5"
    assert of.readable([RELAY]) == frozenset()
    assert await _told(of, RELAY) == {"orders-4"}
    primary.lease.epoch = 6
    assert await _told(of, RELAY) == frozenset()
    assert primary.primary.relayed_lsns == {}


async def test_one_that_is_silent_or_on_its_way_is_believed_for_a_moment(
    primary: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    of = CascadedReplicas(primary)
    assert await _told(of, RELAY) == {"orders-4"}
    for says in (None, {**SAYS, "upstream": ""}):
        primary.peers.says = says
        assert await _told(of, RELAY) == {"orders-4"}
    monkeypatch.setattr(cascaded_replicas, "RESPONSE_TTL", 0)
    assert await _told(of, RELAY) == frozenset()
