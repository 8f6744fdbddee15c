"""To whom a primary hands over when its Pod ends."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, Literal

import pytest

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.primary import demotion, shutdown
from matriarch.agent.primary.canary import Canary
from matriarch.agent.state import GateState, PostgresState, PrimaryState
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.election import REPLAYED_ALIKE
from matriarch.decide.ha.member import Member
from matriarch.postgres.conninfo import STREAM_ROLE
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import QUORUM, B, C

START = datetime(2026, 1, 1, tzinfo=UTC)
FLUSHED = 4 * REPLAYED_ALIKE


def sender(member: Member, to_replay: int) -> WalSender:
    replayed = FLUSHED - to_replay
    return WalSender(1, STREAM_ROLE, str(member), "10.0.0.1", "streaming", FLUSHED, FLUSHED, replayed, None, START)


@pytest.mark.parametrize(
    ("priorities", "to_replay", "refused", "heir"),
    [
        pytest.param({}, {}, (), B, id="all alike: the lower number"),
        pytest.param({"orders-3": 200}, {}, (), C, id="the one that is wanted more"),
        pytest.param({"orders-2": 50}, {}, (), C, id="not the one that is wanted less"),
        pytest.param({}, {B: REPLAYED_ALIKE + 1}, (), C, id="who replays late would keep clients waiting"),
        pytest.param({"orders-3": 200}, {C: REPLAYED_ALIKE + 1}, (), B, id="also one that is wanted more"),
        pytest.param({"orders-3": 200}, {C: REPLAYED_ALIKE}, (), C, id="a little is replayed in a moment"),
        pytest.param({"orders-3": 200}, {}, (C,), B, id="the next one where the best can't"),
        pytest.param({"orders-3": 200}, None, (), C, id="by priority where PostgreSQL does not answer"),
    ],
)
async def test_a_pod_that_ends_hands_over_to_the_best(
    monkeypatch: pytest.MonkeyPatch, priorities: dict[str, int], to_replay: dict[Member, int] | None,
    refused: tuple[Member, ...], heir: Member,
) -> None:  # fmt: skip
    chosen: list[Member] = []

    async def replication() -> list[WalSender]:
        if to_replay is None:
            raise Unavailable("no answer")
        return [sender(m, to_replay.get(m, 0)) for m in (B, C)]

    async def check_heir(_: object, to: str) -> Member:
        found = next(v for v in QUORUM.voters if v.instance == to)
        if found in refused:
            raise Refused("it does not stream", reason="NotStreaming")
        return found

    async def switchover(_: object, to: Member, *, pod_ends: bool) -> None:
        assert pod_ends
        chosen.append(to)

    async def short_grace(_: object) -> bool:
        return False

    monkeypatch.setattr(demotion, "check_switchover_target", check_heir)
    monkeypatch.setattr(demotion, "switchover", switchover)
    monkeypatch.setattr(shutdown, "_short_grace", short_grace)
    instance: Any = FakeInstance(
        lease=QUORUM,
        server_role="primary",
        is_holder=True,
        config=SimpleNamespace(priorities=priorities),
        server=FakeServer(replication=replication),
        primary=PrimaryState(switchover={}),
    )
    await shutdown.step_down(instance)
    assert chosen == [heir]


@pytest.mark.parametrize("stopped", [True, False])
@pytest.mark.parametrize("streams", ["streaming", "catchup", None, "no answer"])
@pytest.mark.parametrize("short", [True, False])
async def test_an_async_primary_says_nothing_before_its_replicas_have_all(
    monkeypatch: pytest.MonkeyPatch, *, short: bool, streams: str | None, stopped: bool
) -> None:
    """Its word lets them elect at once. Where it could not end in order they wait for its Lease, and it may be back.
    Where nobody streams it ends in order at once, and nobody has the rest.

    The canary would say it, too: PostgreSQL commits nothing while it ends.
    """
    said: list[str] = []
    watched: list[bool] = []

    async def fence(_: object, why: str) -> None:
        said.append(why)

    async def short_grace(_: object) -> bool:
        return short

    async def heirs(*_: object) -> list[Member]:
        return []

    async def stop(_: str, *, timeout: float) -> bool:
        watched.append(Canary(instance)._is_watched(boottime() + 60 * SECOND))
        return stopped

    async def replication() -> list[WalSender]:
        if streams == "no answer":
            raise Unavailable(streams)
        return [replace(sender(B, 0), state=streams)] if streams is not None else []

    monkeypatch.setattr(demotion, "fence", fence)
    monkeypatch.setattr(demotion, "switchover_candidates", heirs)
    monkeypatch.setattr(shutdown, "_short_grace", short_grace)
    instance: Any = FakeInstance(
        lease=replace(QUORUM, mode="async", k=0),
        server_role="primary",
        is_holder=True,
        intentional_stop=nullcontext,
        server=FakeServer(stop=stop, replication=replication),
        gate=GateState(state="open"),
        postgres=PostgresState(stopping=0),
        primary=PrimaryState(switchover={}),
    )
    await shutdown.step_down(instance)
    watched.append(Canary(instance)._is_watched(boottime() + 60 * SECOND))  # while clients are seen off
    assert len(said) == int(short and stopped and streams == "streaming")
    assert watched == [False, False]


@pytest.mark.parametrize("mode", ["quorum", "async"])
async def test_a_hand_over_that_fails_still_ends_postgresql_in_order(
    monkeypatch: pytest.MonkeyPatch, mode: Literal["quorum", "async"]
) -> None:
    """PID 1 would kill it: in mode async with writes that no replica has, in mode quorum with a recovery to follow."""
    done: list[str] = []

    async def switchover(*_: object, **__: object) -> None:
        done.append("switchover")
        raise Unavailable("the API server does not answer")

    async def check_heir(_: object, to: str) -> Member:
        return next(v for v in QUORUM.voters if v.instance == to)

    async def fence(*_: object) -> None:
        done.append("fence")

    async def short_grace(_: object) -> bool:
        return False

    async def stop(*_: object, **__: object) -> bool:
        done.append("stop")
        return True

    async def replication() -> list[WalSender]:
        return [sender(m, 0) for m in (B, C)]

    monkeypatch.setattr(demotion, "switchover", switchover)
    monkeypatch.setattr(demotion, "check_switchover_target", check_heir)
    monkeypatch.setattr(demotion, "fence", fence)
    monkeypatch.setattr(shutdown, "_short_grace", short_grace)
    instance: Any = FakeInstance(
        lease=replace(QUORUM, mode=mode),
        server_role="primary",
        is_holder=True,
        intentional_stop=nullcontext,
        config=None,
        server=FakeServer(stop=stop, replication=replication),
        gate=GateState(state="open"),
        postgres=PostgresState(stopping=0),
        primary=PrimaryState(switchover={}),
    )
    await shutdown.step_down(instance)
    assert done == ["switchover", "stop", *(["fence"] if mode == "quorum" else [])]


def ending(done: list[str], **state: object) -> Any:
    """An instance whose PostgreSQL stops when it is told to."""

    async def stop(*_: object, **__: object) -> bool:
        done.append("stop")
        return True

    async def replication() -> list[WalSender]:
        return []

    async def disarm() -> None:
        done.append("disarm")

    server = FakeServer(stop=stop, replication=replication)
    usual = {"lease": QUORUM, "is_holder": True, "config": None}
    return FakeInstance(**{**usual, **state}, server=server, disarm=disarm)


async def test_a_switchover_that_runs_is_not_begun_a_second_time(monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[str] = []
    instance = ending(done, server_role="primary", primary=PrimaryState(switchover={"state": "running"}))

    async def short_grace(_: object) -> bool:
        return False

    async def heirs(*_: object) -> list[Member]:
        raise AssertionError("another heir is looked for")

    def over() -> None:
        instance.server_role = "stopped"
        instance.is_holder = False
        instance.primary.switchover["state"] = "done"

    monkeypatch.setattr(shutdown, "_short_grace", short_grace)
    monkeypatch.setattr(demotion, "switchover_candidates", heirs)
    asyncio.get_running_loop().call_later(0.05, over)
    await shutdown.step_down(instance)
    assert instance.primary.switchover["state"] == "done"


@pytest.mark.parametrize(
    ("state", "silent"),
    [
        pytest.param({"server_role": "standby"}, True, id="elected, and not promoted yet"),
        pytest.param({"server_role": "starting"}, True, id="started again in place"),
        pytest.param({"server_role": "standby", "is_holder": False}, False, id="a voter still answers"),
        pytest.param({"server_role": "starting", "lease": replace(QUORUM, mode="async", k=0)}, False, id="async"),
    ],
)
async def test_a_holder_that_has_nothing_to_hand_over_falls_silent(state: dict[str, object], *, silent: bool) -> None:
    """Voters that hear its beats would not elect until its Pod is gone."""
    done: list[str] = []
    instance = ending(done, **state)
    await shutdown.step_down(instance)
    assert (instance.fencing.heartbeats_stopped, done) == (silent, ["stop", "disarm"] if silent else ["stop"])
