"""Every switchover reaches a final state, because one that is reported as running blocks all others."""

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
from matriarch.decide.cluster.switchover import RUNNING_TIMEOUT
from matriarch.decide.ha.lease import CleanStop
from matriarch.resources.pod import GRACE
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import QUORUM, B


@pytest.fixture(autouse=True)
def target_keeps_up(monkeypatch: pytest.MonkeyPatch) -> None:
    async def at_once(*_: object) -> None: ...

    monkeypatch.setattr(demotion, "await_replay", at_once)


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (KeyError("a bug"), KeyError),
        (Refused("no", reason="No"), Refused),
        (OSError("the volume"), Unavailable),
        (ValueError("the Lease"), Unavailable),
    ],
)
async def test_any_error_aborts_the_switchover(
    monkeypatch: pytest.MonkeyPatch, error: Exception, raised: type[Exception]
) -> None:
    async def checkpoint(**_: object) -> None:
        raise error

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
    assert str(error) in instance.primary.switchover["message"]


@pytest.mark.parametrize("pod_ends", [True, False])
async def test_slow_checkpoint_aborts_switchover_unless_pod_is_terminating(
    monkeypatch: pytest.MonkeyPatch, pod_ends: bool
) -> None:
    continued: list[bool] = []

    async def checkpoint(*, timeout: float, **_: object) -> None:
        assert (timeout + demotion.STOP_WAIT < GRACE - 40) is pod_ends
        raise Unavailable("no answer")

    async def wait_until_idle(**_: object) -> None:
        continued.append(True)
        raise Unavailable("that is enough for a test")

    async def resume(_: object) -> None: ...

    monkeypatch.setattr(poolers, "resume", resume)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=checkpoint),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=wait_until_idle),
    )
    with pytest.raises(Unavailable):
        await demotion.switchover(instance, B, pod_ends=pod_ends)
    assert bool(continued) is pod_ends


async def test_switchover_aborts_before_a_shutdown_that_would_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    async def checkpoint(**_: object) -> None:
        await asyncio.sleep(0.01)

    async def resume(_: object) -> None: ...

    monkeypatch.setattr(poolers, "resume", resume)
    monkeypatch.setattr(demotion, "STOP_WAIT", 0.001)
    instance: Any = FakeInstance(
        lease=QUORUM, server=FakeServer(checkpoint=checkpoint), server_role="primary", wake_loop=lambda: None
    )
    with pytest.raises(Unavailable, match="faster than the disk"):
        await demotion.switchover(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


def test_controller_waits_for_the_checkpoints_of_a_switchover() -> None:
    assert RUNNING_TIMEOUT.total_seconds() > demotion.FLUSH_WAIT + 120


async def test_postgresql_is_not_stopped_if_api_server_becomes_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    """No replica could take over, and this instance could not resume because it would be fenced."""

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


async def test_deposed_primary_does_not_pause_poolers(monkeypatch: pytest.MonkeyPatch) -> None:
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


async def test_error_aborts_switchover_of_replica_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    async def change(*_: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(role_changes, "change", change)
    instance: Any = FakeInstance(primary=PrimaryState(switchover={}))
    with pytest.raises(KeyError):
        await role_changes.designate(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


@pytest.mark.parametrize("named", [True, False])
@pytest.mark.parametrize("needed", [True, False], ids=["of two", "of three"])
async def test_fence_is_disarmed_before_waiting_for_postgresql_to_exit(
    monkeypatch: pytest.MonkeyPatch, *, named: bool, needed: bool
) -> None:
    """The end of the shutdown may outlast the fencing deadline, at which PID 1 would also kill the agent."""
    order: list[str] = []

    def step(name: str, result: object = None) -> Any:
        async def done(*_: object, **__: object) -> object:
            if name:
                order.append(name)
            return result

        return done

    async def change(*_: object, **__: object) -> None:
        order.append("target")
        if not named:
            raise Unavailable("no answer")

    async def ended(timeout: float) -> bool:
        order.append("exit")
        assert (timeout < 1) is needed, "the target's gate waits for this instance only if it is the sole voter"
        instance.server_role = "stopped"
        return True

    @contextlib.contextmanager
    def intentional_stop() -> Iterator[None]:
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
        intentional_stop=intentional_stop,
        election=ElectionState(quiet_since=0),
        terminating=False,
    )
    if named:
        await demotion.switchover(instance, B)
    else:
        with pytest.raises(Unavailable):
            await demotion.switchover(instance, B)
    assert order == ["stop", "fence", "target", "disarm", "exit", "killed", "free"]
