"""With `durability: preferred`, a new primary whose only voter is missing continues alone after a timeout."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import MILLISECOND, boottime
from matriarch.agent.election.candidate import ElectionResult
from matriarch.agent.instance import Instance
from matriarch.agent.primary import demotion, promotion
from matriarch.agent.primary.leadership import Leadership
from matriarch.agent.primary.promotion import Holder
from matriarch.decide.ha import voters
from matriarch.decide.ha.lease import CleanStop, Promotion
from matriarch.decide.ha.lease_changes import set_switchover_target
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition
from tests.unit.agent.primary.cluster_fakes import TWO, Cluster
from tests.unit.agent.primary.mode_fakes import NAMES, QUORUM, A, B, C, Stage
from tests.unit.support.agent_fakes import FakeServer
from tests.unit.support.herd import Postgres

WAIT = 300 * MILLISECOND


async def no_voters(*_: object, **__: object) -> list[str]:
    return []


async def promoted_stage(monkeypatch: pytest.MonkeyPatch, **config: Any) -> Stage:
    """Two instances; orders-1 has just been promoted, and orders-2 is its only voter."""
    monkeypatch.setattr(voters, "DEGRADE_AFTER", WAIT)
    monkeypatch.setattr("matriarch.agent.election.voters.DEGRADE_AFTER", WAIT, raising=False)
    stage = Stage(replace(QUORUM, voters=(B,)), asynchronous=False, instances=2)
    assert stage.instance.config is not None
    stage.instance.config = replace(stage.instance.config, **config)
    stage.postgres.flushed_by = no_voters  # type: ignore[attr-defined]
    await stage.begin()
    return stage


async def mode_after(
    stage: Stage, leadership: Leadership, departed: Member | None = None, seconds: float = 2 * WAIT / 1e9
) -> str:
    """Return the Lease's mode after `open_gate_promptly` and one reconcile."""
    leadership.voters.consumers = None
    await leadership.open_gate_promptly(departed_primary=departed, seconds=seconds)
    await leadership.voters.reconcile([])
    return stage.api.state.mode


async def test_primary_continues_alone_after_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = await promoted_stage(monkeypatch, required=False)
    begun = boottime()
    assert await mode_after(stage, Leadership(stage.instance, 1), seconds=60) == "alone"
    assert WAIT <= boottime() - begun < 100 * WAIT


async def test_primary_does_not_wait_for_terminating_predecessor(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = await promoted_stage(monkeypatch, required=False)
    for module in ("agent.election", "decide.ha"):  # longer than `open_gate_promptly` waits
        monkeypatch.setattr(f"matriarch.{module}.voters.DEGRADE_AFTER", 100 * WAIT)
    assert await mode_after(stage, Leadership(stage.instance, 1), B) == "alone"


async def test_primary_continues_with_the_available_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """Commits needed both replicas, and B's Pod is terminating."""
    stage = await promoted_stage(monkeypatch, required=False, number=2, instances=NAMES)
    await stage.instance.leases.change(lambda s: replace(s, voters=(B, C), k=2))
    leadership = Leadership(stage.instance, 1)
    leadership.voters.consumers = None
    await leadership.open_gate_promptly(departed_primary=B, seconds=2 * WAIT / 1e9)
    await leadership.voters.reconcile([])
    assert stage.api.state.k == 2, "C may still connect"
    await leadership.voters.reconcile([s for s in stage.senders() if s.application_name == str(C)])
    assert (stage.api.state.mode, stage.api.state.voters, stage.api.state.k) == ("quorum", (B, C), 1)
    assert stage.postgres.names[-1] == f'ANY 1 ("{C}")'


async def test_required_durability_waits_for_terminating_predecessor(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = await promoted_stage(monkeypatch, required=True)
    assert await mode_after(stage, Leadership(stage.instance, 1), B) == "quorum"


@pytest.mark.parametrize(("terminating_epoch", "departed"), [(5, A), (4, None), (0, None)])
async def test_termination_notice_counts_only_for_the_inherited_epoch(
    monkeypatch: pytest.MonkeyPatch, terminating_epoch: int, departed: Member | None
) -> None:
    """A notice from before a reclaim refers to a Pod that has since been replaced."""
    lease = set_switchover_target(replace(TWO, promoting=None), B, CleanStop(1, 100))
    cluster = Cluster(monkeypatch, lease, "stopped")
    target = cluster.members["2"]
    target.standby.terminating_epoch = terminating_epoch

    async def done(*_: object, **__: object) -> Any:
        return True

    monkeypatch.setattr(demotion, "target_has_replayed", done)
    monkeypatch.setattr(promotion, "persist_promise", done)
    monkeypatch.setattr(Instance, "position", lambda _: position())
    target.server = FakeServer(cut_stream=done)  # type: ignore[assignment]
    holder = Holder(target)
    await holder.inherit()
    assert target.is_holder
    assert holder.won is not None
    assert holder.won.departed_primary == departed


async def position() -> WalPosition:
    return WalPosition(1, 101)


@pytest.mark.parametrize(
    "config",
    [
        pytest.param({"required": True}, id="required: commits wait"),
        pytest.param({"required": False, "instances": ("orders-1", "orders-3")}, id="a leaving voter gets more time"),
    ],
)
async def test_primary_keeps_waiting_for_required_or_leaving_voter(
    monkeypatch: pytest.MonkeyPatch, config: dict[str, Any]
) -> None:
    stage = await promoted_stage(monkeypatch, **config)
    assert await mode_after(stage, Leadership(stage.instance, 1)) == "quorum"


@pytest.mark.parametrize(("lsn", "takes_over"), [(100, False), (101, True)])
async def test_switchover_target_takes_over_only_with_last_record(
    monkeypatch: pytest.MonkeyPatch, lsn: int, takes_over: bool
) -> None:
    """The target's stream may have broken during the shutdown. Commits confirmed only by others would be lost."""
    lease = set_switchover_target(replace(TWO, promoting=None), B, CleanStop(1, 100))
    target = Cluster(monkeypatch, lease, "stopped").members["2"]
    target.server = Postgres(lsn)  # type: ignore[assignment]

    async def done(*_: object) -> None: ...

    monkeypatch.setattr(promotion, "persist_promise", done)
    await Holder(target).inherit()
    assert target.is_holder is takes_over


async def test_promotion_passes_fork_and_earliest_gate_time_to_leadership(monkeypatch: pytest.MonkeyPatch) -> None:
    a: Any = Cluster(monkeypatch, replace(QUORUM, promoting=Promotion(2, 1, 100)), "standby").a
    begun: list[Any] = []

    async def done(*_: object, **__: object) -> Any:
        return SimpleNamespace(timeline=2, switch_lsn=100)

    def leadership(*given: object) -> Any:
        begun.append(given)
        return SimpleNamespace(open_gate_promptly=done)

    calls = ("promote", "set_standby_names", "ensure_slots", "end_client_sessions", "write_record", "summarizer_failed")
    a.server, a.routing = FakeServer(**dict.fromkeys(calls, done)), SimpleNamespace(route_writes_here=done)
    monkeypatch.setattr(promotion, "apply_config", done)
    monkeypatch.setattr(promotion, "Leadership", leadership)
    holder = Holder(a)
    holder.won = ElectionResult(5, 77)
    await holder.promote()
    assert begun[0][2:4] == (77, 100)
