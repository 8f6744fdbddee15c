"""How a primary uses the status reports of cascading replicas."""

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
STATUS = {"epoch": 5, "timeline": 3, "upstream": "orders-2", "lsn": format_lsn(FLUSHED), "lets_in": True}
RELAY: Any = SimpleNamespace(role=STREAM_ROLE, state="streaming", application_name=f"orders-2-{'a' * 12}")


class _Peers:
    def __init__(self) -> None:
        self.reply: dict[str, Any] | None = STATUS

    async def get(self, name: str, path: str) -> dict[str, Any]:
        assert (name, path) == ("orders-4", "/v1/status")
        if self.reply is None:
            raise Unavailable("no answer")
        return self.reply


@pytest.fixture
def primary(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(cascaded_replicas, "POLL_INTERVAL", 0)
    return FakeInstance(
        config=SimpleNamespace(cascading={"orders-4": ""}),
        env=SimpleNamespace(instance="orders-1"),
        lease=SimpleNamespace(epoch=5),
        postgres=PostgresState(status=SimpleNamespace(timeline=3, flushed_lsn=FLUSHED)),
        addresses={"orders-2": "192.0.2.2", "orders-4": "192.0.2.4"},
        peers=_Peers(),
    )


async def _poll_readable(replicas: CascadedReplicas, *senders: Any) -> frozenset[str]:
    replicas.readable(senders)
    await asyncio.sleep(0.01)
    return replicas.readable(senders)


async def test_replica_serves_reads_once_caught_up_even_if_it_lags_later(primary: Any) -> None:
    replicas = CascadedReplicas(primary)
    primary.peers.reply = {**STATUS, "lsn": format_lsn(FLUSHED - SEGMENT_SIZE)}
    assert await _poll_readable(replicas, RELAY) == frozenset(), "far behind"
    assert primary.primary.relayed_lsns == {"orders-4": FLUSHED - SEGMENT_SIZE}, "its slot still advances"
    primary.peers.reply = STATUS
    assert await _poll_readable(replicas, RELAY) == {"orders-4"}
    primary.postgres.status.flushed_lsn += 9 * SEGMENT_SIZE
    assert await _poll_readable(replicas, RELAY) == {"orders-4"}, "treated like a direct replica that lags briefly"
    primary.peers.reply = {**STATUS, "lets_in": False}
    assert await _poll_readable(replicas, RELAY) == frozenset()


async def test_replica_is_dropped_when_relay_stream_address_or_epoch_changes(primary: Any) -> None:
    replicas = CascadedReplicas(primary)
    assert await _poll_readable(replicas, RELAY) == {"orders-4"}
    assert replicas.readable([]) == frozenset()
    assert await _poll_readable(replicas, RELAY) == {"orders-4"}
    primary.addresses["orders-4"] = "192.0.2.5"
    assert replicas.readable([RELAY]) == frozenset()
    assert await _poll_readable(replicas, RELAY) == {"orders-4"}
    primary.lease.epoch = 6
    assert await _poll_readable(replicas, RELAY) == frozenset()
    assert primary.primary.relayed_lsns == {}


async def test_silent_or_reconnecting_replica_stays_readable_until_report_expires(
    primary: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicas = CascadedReplicas(primary)
    assert await _poll_readable(replicas, RELAY) == {"orders-4"}
    for reply in (None, {**STATUS, "upstream": ""}):
        primary.peers.reply = reply
        assert await _poll_readable(replicas, RELAY) == {"orders-4"}
    monkeypatch.setattr(cascaded_replicas, "RESPONSE_TTL", 0)
    assert await _poll_readable(replicas, RELAY) == frozenset()
