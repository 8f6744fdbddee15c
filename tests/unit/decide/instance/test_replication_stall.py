"""Detecting and reporting a standby that receives no WAL although the primary is serving."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.standby import replica_repair as module
from matriarch.agent.standby.replica_repair import ReplicaRepair
from matriarch.agent.state import PostgresState, StandbyState, VolumeState
from matriarch.agent.status import is_ready
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import Space
from matriarch.decide.instance.replication_stall import (
    MAX_RENEWAL_AGE,
    SECOND,
    STALL_TIMEOUT,
    StallFacts,
    is_stalled,
    stall_start,
)
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

NOW = 1000 * SECOND
STALLED = StallFacts(NOW, waits=True, renewed=NOW - SECOND, holder_serves=True, has_readers=False)
A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, opened=True)


@pytest.mark.parametrize(
    ("seen", "stalled"),
    [
        pytest.param(STALLED, True, id="the network to the primary is broken"),
        pytest.param(replace(STALLED, waits=False), False, id="streaming, cloning or replaying local WAL"),
        pytest.param(replace(STALLED, renewed=NOW - MAX_RENEWAL_AGE - 1), False, id="primary or API unavailable"),
        pytest.param(replace(STALLED, holder_serves=False), False, id="a new primary that is not open yet"),
        pytest.param(replace(STALLED, has_readers=True), False, id="primary is restarting"),
    ],
)
def test_stall_is_counted_only_while_the_primary_serves(seen: StallFacts, stalled: bool) -> None:
    assert stall_start(0, seen) == (NOW if stalled else 0)
    assert stall_start(7, seen) == (7 if stalled else 0)


def test_stall_is_reported_after_a_minute() -> None:
    assert not is_stalled(0, NOW)
    assert not is_stalled(NOW, NOW + STALL_TIMEOUT - 1)
    assert is_stalled(NOW, NOW + STALL_TIMEOUT)


class _Standby:
    """The standby orders-3, which is running but receives neither WAL nor responses from orders-1."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **more: Any) -> None:
        self.now = NOW
        self.routes = {("rw", "orders-1"), ("ro", "orders-2")}
        monkeypatch.setattr(module, "boottime", lambda: self.now)

        async def unavailable(*_: object, **__: object) -> Any:
            raise Unavailable("no answer")

        instance: Any = FakeInstance(
            lease=LEASE,
            me=C,
            server_role="standby",
            standby=StandbyState(following=(A, "192.0.2.1"), stalled_since=None, frozen_since=0, diagnosis=None),
            busy="",
            delay=0,
            config=None,
            is_upstream=False,
            is_holder=False,
            terminating=False,
            postgres=PostgresState(stopping=0, status=object(), crashes=[]),
            volume=VolumeState(space=Space()),
            leases=SimpleNamespace(renewal_seen=NOW),
            routing=SimpleNamespace(routes_to=lambda *to: to in self.routes),
            server=FakeServer(replay_status=unavailable),
            peers=SimpleNamespace(post=unavailable),
            kube=None,
            files=SimpleNamespace(repair_history=lambda: None),
            env=SimpleNamespace(instance="orders-3", node="n", pod_ip="192.0.2.3"),
        )
        instance.__dict__.update(more)
        self.instance = instance
        self.repair = ReplicaRepair(instance, again=unavailable, stop=unavailable, clone=unavailable)

    async def ready_after(self, seconds: int, *, renews: bool = True, streams: bool = False) -> bool:
        receiver = SimpleNamespace(status="streaming") if streams else None
        seen: Any = SimpleNamespace(
            position=WalPosition(1, 4096), received_lsn=4096, replayed_lsn=4096, receiver=receiver
        )
        for _ in range(seconds):
            self.now += SECOND
            if renews:
                self.instance.leases.renewal_seen = self.now
            await self.repair.examine(seen)
        return is_ready(self.instance)


async def test_stalled_standby_is_not_ready_until_it_streams_again(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch)
    assert await standby.ready_after(60)
    assert not await standby.ready_after(3)
    assert standby.instance.standby.diagnosis is None, "the standby has nothing to repair"
    since = standby.instance.standby.stalled_since
    assert timedelta(seconds=59) < datetime.now(UTC) - since < timedelta(seconds=65)
    assert not await standby.ready_after(600)
    assert standby.instance.standby.stalled_since == since, "the status must not change every second"
    assert await standby.ready_after(1, streams=True)


async def test_standby_stays_ready_without_a_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    assert await _Standby(monkeypatch).ready_after(600, renews=False)


async def test_standby_stays_ready_while_the_primary_restarts(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch)
    standby.routes.add(("ro", "orders-3"))
    assert await standby.ready_after(600), "reads are still routed to it"


async def test_delayed_replica_stays_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch, delay=60)
    assert await standby.ready_after(600)
    assert standby.instance.standby.stalled_since is not None, "the stall is still reported"


async def test_replica_cluster_detects_a_stall_without_a_write_service(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch, lease=replace(LEASE, mode="follow", voters=(), k=0))
    standby.routes = {("ro", "orders-1"), ("ro", "orders-2")}
    assert not await standby.ready_after(63)
