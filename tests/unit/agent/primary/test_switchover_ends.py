"""However a switchover ends, the next one may begin: while one is said to run, every other is refused."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.primary import demotion, last_segment, poolers, switchover_routing
from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.state import ElectionState, PrimaryState
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.lease import CleanStop
from matriarch.resources.pod import GRACE
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import QUORUM, B


@pytest.fixture(autouse=True)
def heir_keeps_up(monkeypatch: pytest.MonkeyPatch) -> None:
    async def at_once(*_: object) -> None: ...

    monkeypatch.setattr(demotion, "await_replay", at_once)


@pytest.mark.parametrize(
    ("what", "raised"),
    [
        (KeyError("a bug"), KeyError),
        (Refused("no", reason="No"), Refused),
        (OSError("the volume"), Unavailable),
        (ValueError("the Lease"), Unavailable),
    ],
)
async def test_it_is_called_off_whatever_went_wrong(
    monkeypatch: pytest.MonkeyPatch, what: Exception, raised: type[Exception]
) -> None:
    async def checkpoint(**_: object) -> None:
        raise what

    async def resume(_: object) -> None: ...

    monkeypatch.setattr(poolers, "resume", resume)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=checkpoint),
        server_role="primary",
        wake_loop=lambda: None,
    )
    with pytest.raises(raised):
        await demotion.switchover(instance, B)
    assert instance.primary.switchover["state"] == "aborted"
    assert str(what) in instance.primary.switchover["message"]


@pytest.mark.parametrize("pod_ends", [True, False])
async def test_a_checkpoint_that_takes_long_ends_it_only_where_there_is_time(
    monkeypatch: pytest.MonkeyPatch, pod_ends: bool
) -> None:
    went_on: list[bool] = []

    async def checkpoint(*, timeout: float) -> None:
        assert (timeout + demotion.STOP_WAIT < GRACE - 40) is pod_ends
        raise Unavailable("no answer")

    async def rest(**_: object) -> None:
        went_on.append(True)
        raise Unavailable("that is enough for a test")

    async def resume(_: object) -> None: ...

    monkeypatch.setattr(poolers, "resume", resume)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=checkpoint),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=rest),
    )
    with pytest.raises(Unavailable):
        await demotion.switchover(instance, B, pod_ends=pod_ends)
    assert bool(went_on) is pod_ends


async def test_nothing_is_stopped_when_the_api_server_went_away_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody could take over, and this instance could not go on: it is fenced by then."""

    async def done(*_: object, **__: object) -> None: ...

    async def read(**_: object) -> None:
        raise Unavailable("the API server does not answer")

    async def stop(_: object) -> bool:
        raise AssertionError("PostgreSQL was stopped")

    for module, name in (
        (demotion, "disable_for_shutdown"),
        (last_segment, "prepare"),
        (demotion, "await_copies"),
        (poolers, "pause"),
        (poolers, "resume"),
        (switchover_routing, "route_to_target"),
        (demotion, "check_switchover_target"),
    ):
        monkeypatch.setattr(module, name, done)
    monkeypatch.setattr(demotion, "_names", lambda *_: "")
    monkeypatch.setattr(demotion, "_fast_stop", stop)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=done),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=done),
        leases=SimpleNamespace(read=read),
        control=asyncio.Lock(),
        is_holder=True,
        terminating=False,
    )
    with pytest.raises(Unavailable, match="API server"):
        await demotion.switchover(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


async def test_poolers_are_not_paused_by_one_that_leads_no_more(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would wait for the successor to leave."""

    async def done(*_: object, **__: object) -> None: ...

    async def checkpoint(**_: object) -> None:
        instance.lease = replace(QUORUM, epoch=99)
        instance.is_holder = False
        instance.server_role = "stopped"

    async def pause(_: object) -> None:
        raise AssertionError("the poolers were paused")

    for module, name in ((demotion, "disable_for_shutdown"), (last_segment, "prepare"), (demotion, "await_copies")):
        monkeypatch.setattr(module, name, done)
    monkeypatch.setattr(demotion, "_names", lambda *_: "")
    monkeypatch.setattr(poolers, "pause", pause)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=checkpoint),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=done),
        is_holder=True,
    )
    with pytest.raises(Unavailable, match="no longer the primary"):
        await demotion.switchover(instance, B, pod_ends=True)


async def test_nor_is_that_of_a_replica_cluster_left_running(monkeypatch: pytest.MonkeyPatch) -> None:
    async def change(*_: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(role_changes, "change", change)
    instance: Any = FakeInstance(primary=PrimaryState(switchover={}))
    with pytest.raises(KeyError):
        await role_changes.designate(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


@pytest.mark.parametrize("named", [True, False])
@pytest.mark.parametrize("needed", [True, False], ids=["of two", "of three"])
async def test_postgresql_exits_by_itself_once_the_heir_is_named_and_no_deadline_counts(
    monkeypatch: pytest.MonkeyPatch, *, named: bool, needed: bool
) -> None:
    """Its last things may take longer than the deadline leaves, and PID 1 would kill the agent with it."""
    order: list[str] = []

    def step(name: str, result: object = None) -> Any:
        async def done(*_: object, **__: object) -> object:
            if name:
                order.append(name)
            return result

        return done

    async def change(*_: object, **__: object) -> None:
        order.append("heir")
        if not named:
            raise Unavailable("no answer")

    async def ended(timeout: float) -> bool:
        order.append("exit")
        assert (timeout < 1) is needed, "the heir's door waits for this instance only where it is the only voter"
        instance.server_role = "stopped"
        return True

    @contextlib.contextmanager
    def wanted_stop() -> Iterator[None]:
        yield
        order.append("free")

    for module, name, fake in (
        (demotion, "disable_for_shutdown", step("")),
        (last_segment, "prepare", step("")),
        (demotion, "await_copies", step("")),
        (poolers, "pause", step("")),
        (poolers, "resume", step("")),
        (switchover_routing, "route_to_target", step("")),
        (demotion, "check_switchover_target", step("", B)),
        (demotion, "_fast_stop", step("stop", result=True)),
        (demotion, "_write_fence", step("", result=True)),
        (demotion, "_read_clean_stop", step("", CleanStop(1, 1))),
        (demotion, "_persist_fence", step("fence")),
        (demotion, "kill_postgres", step("killed", result=True)),
    ):
        monkeypatch.setattr(module, name, fake)
    monkeypatch.setattr(demotion, "_names", lambda *_: "")
    instance: Any = FakeInstance(
        lease=replace(QUORUM, voters=(B,)) if needed else QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=step(""), wait_until_exited=ended),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=step("")),
        disarm=step("disarm"),
        leases=SimpleNamespace(read=step(""), change=change),
        control=asyncio.Lock(),
        is_holder=True,
        intentional_stop=wanted_stop,
        election=ElectionState(quiet_since=0),
        terminating=False,
    )
    if named:
        await demotion.switchover(instance, B)
    else:
        with pytest.raises(Unavailable):
            await demotion.switchover(instance, B)
    assert order == ["stop", "fence", "heir", "disarm", "exit", "killed", "free"]
