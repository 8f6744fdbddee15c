"""A former primary's Pod delays its exit, so that late clients are refused instead of timing out."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.agent import main
from matriarch.agent.clock import boottime
from matriarch.agent.main import Agent
from matriarch.agent.primary import shutdown
from matriarch.decide.instance import routing
from matriarch.decide.instance.routing import EXIT_AFTER_MOVE, MAX_EXIT_DELAY, SECOND, ShutdownFacts, should_delay_exit
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

T = 1000 * SECOND


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (ShutdownFacts(now=T, ended=T, last_routed_here=T, others=2), True),  # clients are still routed here
        (ShutdownFacts(now=T + SECOND, ended=T, last_routed_here=T + SECOND, others=2), True),
        # The Service has moved, but a kube-proxy may lag.
        (
            ShutdownFacts(now=T + EXIT_AFTER_MOVE - 1, ended=T, last_routed_here=T, others=2),
            True,
        ),
        (ShutdownFacts(now=T + EXIT_AFTER_MOVE, ended=T, last_routed_here=T, others=2), False),
        (ShutdownFacts(now=T, ended=T, last_routed_here=0, others=2), False),  # it was never the primary
        (ShutdownFacts(now=T, ended=T, last_routed_here=T - EXIT_AFTER_MOVE, others=2), False),
        # No successor.
        (ShutdownFacts(now=T + MAX_EXIT_DELAY, ended=T, last_routed_here=T + MAX_EXIT_DELAY, others=2), False),
        # The successor waits for this pod's next start.
        (
            ShutdownFacts(now=T, ended=T, last_routed_here=T, others=1),
            False,
        ),
        (ShutdownFacts(now=T, ended=T, last_routed_here=T, others=0), False),
    ],
)
def test_exit_is_delayed_while_clients_may_still_arrive(facts: ShutdownFacts, expected: bool) -> None:
    assert should_delay_exit(facts) is expected


@given(st.integers(0, 20 * SECOND), st.integers(0, 20 * SECOND), st.integers(0, 5))
def test_exit_delay_is_bounded(since: int, routed_at: int, others: int) -> None:
    if should_delay_exit(ShutdownFacts(now=T + since, ended=T, last_routed_here=T + routed_at, others=others)):
        assert since < MAX_EXIT_DELAY


def _instance(routed_here: Any) -> Any:
    return FakeInstance(routing=SimpleNamespace(last_routed_here=routed_here))


async def test_former_primary_exits_after_the_service_has_moved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routing, "EXIT_AFTER_MOVE", SECOND // 10)
    moved = asyncio.Event()
    left = 0

    def routed_here(now: int) -> int:
        return left if moved.is_set() else now

    leaving = asyncio.create_task(shutdown.drain_clients(_instance(routed_here), 2))
    await asyncio.sleep(0.3)
    assert not leaving.done()
    left = boottime()
    moved.set()
    async with asyncio.timeout(5):
        await leaving
    assert boottime() >= left + SECOND // 10


async def test_replica_exits_immediately() -> None:
    async with asyncio.timeout(1):
        await shutdown.drain_clients(_instance(lambda now: 0), 2)


@pytest.mark.parametrize(
    ("lease", "successors"),
    [
        (None, 0),
        (SimpleNamespace(voters=(1, 2), filling=None), 2),
        (SimpleNamespace(voters=(1, 2), filling="a Restore replaces the data"), 0),  # no election is possible
    ],
)
def test_voters_count_as_successors_except_during_a_restore(lease: Any, successors: int) -> None:
    instance = _instance(lambda now: now)
    instance.lease = lease
    assert shutdown.count_successors(instance) == successors


async def test_clients_are_drained_after_stepping_down_and_before_the_watches_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Without the EndpointSlice watch, the agent would not see the Service move."""
    calls: list[str] = []
    ended = asyncio.Event()

    async def watch(*_: Any) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            calls.append("watches end")

    async def nothing(*_: Any) -> None:
        return

    async def forever(*_: Any) -> None:
        await asyncio.Event().wait()

    part = SimpleNamespace(run=forever, watch=forever, close=nothing, start=nothing)
    part.source_archive = part
    for name in (
        "Canary",
        "DiskSpaceMonitor",
        "ArchivedWalCleanup",
        "ReplacedData",
        "OldTimelineCleanup",
        "Summarizer",
        "ArchiverProcess",
        "EventReporter",
        "Ballast",
    ):
        monkeypatch.setattr(main, name, lambda *_: part)
    for name in ("watch_lease", "watch_config", "poll_lease", "keep_renewing", "watch_clock"):
        monkeypatch.setattr(main, name, forever)
    monkeypatch.setattr(main, "watch_slices", watch)
    monkeypatch.setattr(main.role_changes, "keep_designated", forever)
    agent = object.__new__(Agent)
    lease = SimpleNamespace(voters=(1, 2), filling=None)

    async def kept() -> tuple[str, ...]:
        return ()

    agent.instance = FakeInstance(  # type: ignore[assignment]
        terminating=False, peers=part, kube=part, lease=lease, config=None, server=FakeServer(replaced=kept)
    )
    agent.loop = agent.api = part  # type: ignore[assignment]
    agent.work = set()

    async def step_down() -> None:
        calls.append("hand over")
        lease.voters = (1,)  # the successor's voters

    async def drain_clients(others: int) -> None:
        calls.append(f"drain, {others} others")

    async def events() -> None:
        await ended.wait()

    monkeypatch.setattr(Agent, "_announce", forever)
    monkeypatch.setattr(Agent, "_candidacy", forever)
    monkeypatch.setattr(Agent, "_guard", forever)
    monkeypatch.setattr(Agent, "_certificates", forever)
    monkeypatch.setattr(Agent, "_events", lambda _: events())
    monkeypatch.setattr(shutdown, "step_down", lambda _: step_down())
    monkeypatch.setattr(shutdown, "drain_clients", lambda _, others: drain_clients(others))
    running = asyncio.create_task(agent.run())
    await asyncio.sleep(0.05)
    ended.set()
    async with asyncio.timeout(5):
        await running
    assert calls == ["hand over", "drain, 2 others", "watches end"]
