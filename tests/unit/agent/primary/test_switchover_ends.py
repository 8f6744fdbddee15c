"""Every switchover reaches a final state, because one that is reported as running blocks all others."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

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

# Seconds that must remain for the other steps of a switchover.
GRACE_MARGIN = 40
CONTROLLER_MARGIN = 120


async def noop(*_: object, **__: object) -> None: ...


@pytest.fixture(autouse=True)
def target_keeps_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demotion, "await_replay", noop)
    monkeypatch.setattr(poolers, "can_pause_last", AsyncMock(return_value=False))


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

    monkeypatch.setattr(poolers, "resume", noop)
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
        fits_grace_period = timeout + demotion.STOP_WAIT < GRACE - GRACE_MARGIN
        assert fits_grace_period is pod_ends
        raise Unavailable("no answer")

    async def wait_until_idle(**_: object) -> None:
        continued.append(True)
        raise Unavailable("that is enough for a test")

    monkeypatch.setattr(poolers, "resume", noop)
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

    monkeypatch.setattr(poolers, "resume", noop)
    monkeypatch.setattr(demotion, "STOP_WAIT", 0.001)
    instance: Any = FakeInstance(
        lease=QUORUM, server=FakeServer(checkpoint=checkpoint), server_role="primary", wake_loop=lambda: None
    )
    with pytest.raises(Unavailable, match="faster than the disk"):
        await demotion.switchover(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


def test_controller_waits_for_the_checkpoints_of_a_switchover() -> None:
    assert RUNNING_TIMEOUT.total_seconds() > demotion.FLUSH_WAIT + CONTROLLER_MARGIN


async def test_postgresql_is_not_stopped_if_api_server_becomes_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    """No replica could take over, and this instance could not resume because it would be fenced."""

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
        monkeypatch.setattr(module, name, noop)
    monkeypatch.setattr(demotion, "_names", lambda *_: "")
    monkeypatch.setattr(demotion, "_fast_stop", stop)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=noop),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=noop),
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

    async def checkpoint(**_: object) -> None:
        instance.lease = replace(QUORUM, epoch=99)
        instance.is_holder = False
        instance.server_role = "stopped"

    async def pause(_: object) -> None:
        raise AssertionError("the poolers were paused")

    for module, name in ((demotion, "disable_for_shutdown"), (last_segment, "prepare"), (demotion, "await_copies")):
        monkeypatch.setattr(module, name, noop)
    monkeypatch.setattr(demotion, "_names", lambda *_: "")
    monkeypatch.setattr(poolers, "pause", pause)
    instance: Any = FakeInstance(
        lease=QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=checkpoint),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=noop),
        is_holder=True,
    )
    with pytest.raises(Unavailable, match="no longer the primary"):
        await demotion.switchover(instance, B, pod_ends=True)


@pytest.mark.parametrize(
    ("pause_last", "pause_seconds", "expected"),
    [
        (True, 0.1, ["route", "read", "pause"]),
        (True, 3, ["route", "read", "pause", "route", "read"]),
        (False, 0.1, ["pause", "route", "read"]),
    ],
)
async def test_poolers_pause_last_where_they_can(
    monkeypatch: pytest.MonkeyPatch, *, pause_last: bool, pause_seconds: float, expected: list[str]
) -> None:
    order: list[str] = []

    def step(name: str) -> AsyncMock:
        return AsyncMock(side_effect=lambda *_, **__: order.append(name))

    monkeypatch.setattr(demotion, "boottime", lambda: int(pause_seconds * 1e9) * order.count("pause"))
    monkeypatch.setattr(poolers, "can_pause_last", AsyncMock(return_value=pause_last))
    monkeypatch.setattr(poolers, "pause", step("pause"))
    monkeypatch.setattr(switchover_routing, "route_to_target", step("route"))
    instance: Any = FakeInstance(server_role="primary", is_holder=True, leases=SimpleNamespace(read=step("read")))
    await demotion._hold_clients(instance, B, pod_ends=False)
    assert order == expected


async def test_error_aborts_switchover_of_replica_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    async def change(*_: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(role_changes, "change", change)
    instance: Any = FakeInstance(primary=PrimaryState(switchover={}))
    with pytest.raises(KeyError):
        await role_changes.designate(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


@pytest.mark.parametrize("lease_write_succeeds", [True, False])
@pytest.mark.parametrize("is_sole_voter", [True, False], ids=["of two", "of three"])
async def test_fence_is_disarmed_before_waiting_for_postgresql_to_exit(
    monkeypatch: pytest.MonkeyPatch, *, lease_write_succeeds: bool, is_sole_voter: bool
) -> None:
    """The end of the shutdown may outlast the fencing deadline, at which PID 1 would also kill the agent."""
    order: list[str] = []

    def step(name: str, result: object = None) -> Any:
        """Return a fake that records its call in `order`."""

        async def record(*_: object, **__: object) -> object:
            order.append(name)
            return result

        return record

    async def change(*_: object, **__: object) -> None:
        order.append("name target")
        if not lease_write_succeeds:
            raise Unavailable("no answer")

    async def wait_until_exited(timeout: float) -> bool:
        order.append("exit")
        assert (timeout < 1) is is_sole_voter, "the target's gate waits for this instance only if it is the sole voter"
        instance.server_role = "stopped"
        return True

    @contextlib.contextmanager
    def intentional_stop() -> Iterator[None]:
        yield
        order.append("end of intentional stop")

    for module, name, fake in (
        (demotion, "disable_for_shutdown", noop),
        (last_segment, "prepare", noop),
        (demotion, "await_copies", noop),
        (poolers, "pause", noop),
        (poolers, "resume", noop),
        (switchover_routing, "route_to_target", noop),
        (demotion, "check_switchover_target", AsyncMock(return_value=B)),
        (demotion, "_fast_stop", step("stop", result=True)),
        (demotion, "_write_fence", AsyncMock(return_value=True)),
        (demotion, "_read_clean_stop", AsyncMock(return_value=CleanStop(1, 1))),
        (demotion, "_persist_fence", step("fence")),
        (demotion, "kill_postgres", step("killed", result=True)),
    ):
        monkeypatch.setattr(module, name, fake)
    monkeypatch.setattr(demotion, "_names", lambda *_: "")
    instance: Any = FakeInstance(
        lease=replace(QUORUM, voters=(B,)) if is_sole_voter else QUORUM,
        primary=PrimaryState(switchover={}),
        server=FakeServer(checkpoint=noop, wait_until_exited=wait_until_exited),
        server_role="primary",
        wake_loop=lambda: None,
        routing=SimpleNamespace(wait_until_idle=noop),
        disarm=step("disarm"),
        leases=SimpleNamespace(read=noop, change=change),
        control=asyncio.Lock(),
        is_holder=True,
        intentional_stop=intentional_stop,
        election=ElectionState(quiet_since=0),
        terminating=False,
    )

    if lease_write_succeeds:
        await demotion.switchover(instance, B)
    else:
        with pytest.raises(Unavailable):
            await demotion.switchover(instance, B)
    assert order == ["stop", "fence", "name target", "disarm", "exit", "killed", "end of intentional stop"]
