"""A primary that has run out of connections after a failover does not turn a rewind into a full clone."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.postgres.facts import RewindResult
from matriarch.agent.replica_cluster.source_follower import SourceFollower
from matriarch.agent.standby import follow, rewinds
from matriarch.agent.standby.follow import Follower
from matriarch.agent.standby.rewinds import MAX_REFUSALS, RETRY_DELAY, SOON, Rewinds
from matriarch.agent.state import ElectionState
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.member import Member
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

HOLDER = Member("orders-1", "a")
REFUSED = RewindResult(done=False, refused=True, reason="too many clients already")


@pytest.fixture
def follower(monkeypatch: pytest.MonkeyPatch) -> Follower:
    now = 1000 * SECOND
    for module in (follow, rewinds):
        monkeypatch.setattr(module, "boottime", lambda: now)
    server = FakeServer(
        stop=AsyncMock(return_value=True),
        rewind=AsyncMock(return_value=REFUSED),
        rewind_blocker=AsyncMock(return_value=""),
    )
    instance: Any = FakeInstance(
        server=server,
        control=asyncio.Lock(),
        intentional_stop=nullcontext,
        lease=None,
        me=Member("orders-2", "b"),
        kube=None,
        copies_slots=True,
        env=SimpleNamespace(instance="orders-2", node="n", hostname=str),
    )
    return Follower(instance)


async def test_refused_connections_fail_rewind_only_after_limit(follower: Follower) -> None:
    rewinds = follower.repair.rewinds
    for _ in range(MAX_REFUSALS):
        assert await follower._rewind(HOLDER, "10.0.0.1"), "the standby starts again at once, and can vote"
        assert not rewinds.failed
        assert rewinds.pause(1000 * SECOND) == RETRY_DELAY / SECOND
    assert rewinds.pause(1000 * SECOND + RETRY_DELAY) == 0
    for _ in range(2):  # the refusals persist
        assert not rewinds.failed
        await follower._rewind(HOLDER, "10.0.0.1")
    assert rewinds.failed


async def test_server_keeps_running_between_rewind_attempts(
    follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    instance: Any = follower._instance
    instance.epoch_heard = instance.election.promised = 0
    instance.position = AsyncMock()
    instance.data_discard_blocker = lambda _: ""
    lease: Any = SimpleNamespace(epoch=5)
    monkeypatch.setattr(follow.attach, "verdict", lambda _: SimpleNamespace(kind="rewind", why="past the fork"))
    assert await follower._decide(lease, instance.me, HOLDER, "10.0.0.1") == 0
    assert await follower._decide(lease, instance.me, HOLDER, "10.0.0.1") == 1
    assert instance.server.cloning.rewind.await_count == instance.server.lifecycle.stop.await_count == 1
    assert instance.report.reason == "past the fork; too many clients already"


async def test_manually_paused_delayed_replica_is_not_rewound(
    follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A rewind after a failover would destroy the data that the pause preserves."""
    instance: Any = follower._instance
    instance.__dict__.update(
        delay=3600,
        addresses={"orders-1": "10.0.0.1"},
        config=None,
        lease=SimpleNamespace(holder=HOLDER, mode="quorum", promoting=None),
        poll_postgres=AsyncMock(return_value=SimpleNamespace(receiver=None)),
    )
    monkeypatch.setattr(follow, "apply_config", AsyncMock())
    monkeypatch.setattr(follow, "standby_gate_state", lambda _: "open")
    decide = AsyncMock(return_value=0.0)
    relay = SimpleNamespace(poll=lambda *_, **__: None, source=lambda *to: to)
    follower.__dict__.update(_decide=decide, _relay=relay)
    monkeypatch.setattr(follower.repair, "examine", AsyncMock(return_value=None))
    follower.repair._observation = replace(follower.repair._observation, held=True)
    await follower.step()
    assert not decide.await_count
    assert instance.report.reason == "replay was paused manually, so the replica is left unchanged"


@pytest.mark.parametrize(("unusable", "tries"), [(False, 2), (True, 1)])
async def test_local_errors_fail_the_rewind(follower: Follower, unusable: bool, tries: int) -> None:
    follower._instance.server.cloning.rewind = AsyncMock(  # type: ignore[method-assign]
        return_value=RewindResult(done=False, unusable=unusable)
    )
    for _ in range(tries):
        assert not follower.repair.rewinds.failed
        await follower._rewind(HOLDER, "10.0.0.1")
    assert follower.repair.rewinds.failed


@pytest.mark.parametrize(("promised", "attached"), [(5, 1), (6, 0)])
async def test_concurrent_promise_prevents_attaching_to_old_primary(
    follower: Follower, monkeypatch: pytest.MonkeyPatch, promised: int, attached: int
) -> None:
    instance: Any = follower._instance
    lease: Any = SimpleNamespace(epoch=5, holder=HOLDER, mode="quorum", promoting=None, lineage=())
    instance.__dict__.update(lease=lease, election=ElectionState(promised=5), addresses={"orders-1": "10.0.0.1"})
    instance.server.following.attach = AsyncMock()
    monkeypatch.setattr(follow, "log_transition", lambda *_: None)
    async with instance.control:  # an election holds this lock
        attaching = asyncio.create_task(follower._attach(lease, HOLDER, "10.0.0.1", ready=True))
        await asyncio.sleep(0)
        instance.election.promised = promised
    await attaching
    assert instance.server.following.attach.await_count == attached
    follower._copied_from = HOLDER
    assert (follower.first_upstream(lease) is not None) == bool(attached)


async def test_the_server_runs_until_its_source_has_made_its_first_checkpoint(follower: Follower) -> None:
    server: Any = follower._instance.server
    server.rewind_blocker.return_value = "too early"
    for _ in range(2 * MAX_REFUSALS):
        assert await follower._rewind(HOLDER, "10.0.0.1")
    assert not follower.repair.rewinds.failed
    assert server.stop.await_count == server.rewind.await_count == 0
    assert follower.repair.rewinds.pause(1000 * SECOND) == SOON / SECOND


async def test_server_is_not_stopped_for_unreachable_source(follower: Follower) -> None:
    server: Any = follower._instance.server
    server.rewind_blocker.side_effect = Unavailable("orders-1 takes no connection")
    for _ in range(MAX_REFUSALS):
        assert await follower._rewind(HOLDER, "10.0.0.1")
    assert server.stop.await_count == server.rewind.await_count == 0
    assert not follower.repair.rewinds.failed
    for _ in range(2):  # the source stays unreachable
        await follower._rewind(HOLDER, "10.0.0.1")
    assert follower.repair.rewinds.failed


@pytest.mark.parametrize(("holder", "promised"), [("orders-1", 6), ("orders-3", 5)])
async def test_concurrent_election_cancels_rewind(follower: Follower, holder: str, promised: int) -> None:
    instance: Any = follower._instance
    instance.lease = SimpleNamespace(holder=Member(holder, "a"), epoch=5, mode="quorum")
    instance.election.promised = promised
    assert await follower._rewind(HOLDER, "10.0.0.1")
    assert instance.server.lifecycle.stop.await_count == instance.server.cloning.rewind.await_count == 0
    assert instance.busy == ""


async def test_old_promise_does_not_block_rewind_in_replica_cluster(follower: Follower) -> None:
    instance: Any = follower._instance
    instance.lease = SimpleNamespace(holder=HOLDER, epoch=5, mode="follow")
    instance.election.promised = 6
    await follower._rewind(HOLDER, "10.0.0.1")
    assert instance.server.cloning.rewind.await_count == 1


async def test_designated_primary_reclones_if_source_keeps_refusing_rewind() -> None:
    """The source belongs to another site, which allows streaming but not the rewind's connection."""
    server = FakeServer(rewind_blocker=AsyncMock(side_effect=Unavailable("no connection")), rewind=AsyncMock())
    follower = SourceFollower.__new__(SourceFollower)
    parts: Any = {
        "_instance": FakeInstance(server=server),
        "_rewinds": Rewinds(refusals=MAX_REFUSALS),
        "upstream": lambda: None,
        "clone": AsyncMock(),
    }
    follower.__dict__.update(parts)
    await follower._rewind()
    assert parts["clone"].await_count == 0
    await follower._rewind()
    assert parts["clone"].await_count == 1
    assert server.rewind.await_count == 0
