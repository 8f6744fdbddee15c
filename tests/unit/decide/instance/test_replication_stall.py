"""A standby that gets no WAL although the primary serves: when it says so, who is told, and what is no such thing."""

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
    RENEWED_WITHIN,
    SECOND,
    STARVED_FOR,
    StallFacts,
    is_stalled,
    stall_start,
)
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

NOW = 1000 * SECOND
LEFT_OUT = StallFacts(NOW, waits=True, renewed=NOW - SECOND, holder_serves=True, has_readers=False)
A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, opened=True)


@pytest.mark.parametrize(
    ("seen", "left_out"),
    [
        pytest.param(LEFT_OUT, True, id="the network to the primary is broken"),
        pytest.param(replace(LEFT_OUT, waits=False), False, id="it streams, is copied, or replays what it has"),
        pytest.param(replace(LEFT_OUT, renewed=NOW - RENEWED_WITHIN - 1), False, id="the primary or the API is away"),
        pytest.param(replace(LEFT_OUT, holder_serves=False), False, id="a new primary that is not open yet"),
        pytest.param(replace(LEFT_OUT, has_readers=True), False, id="the primary starts again"),
    ],
)
def test_only_a_primary_that_serves_leaves_a_standby_out(seen: StallFacts, left_out: bool) -> None:
    assert stall_start(0, seen) == (NOW if left_out else 0)
    assert stall_start(7, seen) == (7 if left_out else 0)


def test_it_takes_a_minute() -> None:
    assert not is_stalled(0, NOW)
    assert not is_stalled(NOW, NOW + STARVED_FOR - 1)
    assert is_stalled(NOW, NOW + STARVED_FOR)


class _Standby:
    """orders-3, whose PostgreSQL runs; nothing comes from orders-1, neither WAL nor an answer."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **more: Any) -> None:
        self.now = NOW
        self.routes = {("rw", "orders-1"), ("ro", "orders-2")}
        monkeypatch.setattr(module, "boottime", lambda: self.now)

        async def away(*_: object, **__: object) -> Any:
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
            server=FakeServer(replay_status=away),
            peers=SimpleNamespace(post=away),
            kube=None,
            files=SimpleNamespace(repair_history=lambda: None),
            env=SimpleNamespace(instance="orders-3", node="n", pod_ip="192.0.2.3"),
        )
        instance.__dict__.update(more)
        self.instance = instance
        self.doctor = ReplicaRepair(instance, again=away, stop=away, clone=away)

    async def ready_after(self, seconds: int, *, renews: bool = True, streams: bool = False) -> bool:
        receiver = SimpleNamespace(status="streaming") if streams else None
        seen: Any = SimpleNamespace(
            position=WalPosition(1, 4096), received_lsn=4096, replayed_lsn=4096, receiver=receiver
        )
        for _ in range(seconds):
            self.now += SECOND
            if renews:
                self.instance.leases.renewal_seen = self.now
            await self.doctor.examine(seen)
        return is_ready(self.instance)


async def test_its_pod_is_not_ready_until_it_streams_again(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch)
    assert await standby.ready_after(60)
    assert not await standby.ready_after(3)
    assert standby.instance.standby.diagnosis is None, "there is nothing that it could mend"
    said = standby.instance.standby.stalled_since
    assert timedelta(seconds=59) < datetime.now(UTC) - said < timedelta(seconds=65)
    assert not await standby.ready_after(600)
    assert standby.instance.standby.stalled_since == said, "the status is not written anew each second"
    assert await standby.ready_after(1, streams=True)


async def test_without_a_primary_it_stays_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    assert await _Standby(monkeypatch).ready_after(600, renews=False)


async def test_while_the_primary_starts_again_it_stays_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch)
    standby.routes.add(("ro", "orders-3"))
    assert await standby.ready_after(600), "nobody has taken the readers away"


async def test_one_that_is_late_on_purpose_stays_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch, delay=60)
    assert await standby.ready_after(600)
    assert standby.instance.standby.stalled_since is not None, "and says it all the same"


async def test_in_a_replica_cluster_the_write_service_says_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    standby = _Standby(monkeypatch, lease=replace(LEASE, mode="follow", voters=(), k=0))
    standby.routes = {("ro", "orders-1"), ("ro", "orders-2")}
    assert not await standby.ready_after(63)
