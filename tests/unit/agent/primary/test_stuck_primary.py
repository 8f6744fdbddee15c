"""A holder whose PostgreSQL does not come up: it beats, so nobody suspects it, and yet others must get to lead."""

from __future__ import annotations

import asyncio
import threading
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent import settings
from matriarch.agent.clock import SECOND
from matriarch.agent.config import ClusterConfig
from matriarch.agent.election.candidate import should_start_election
from matriarch.agent.instance import Instance, ServerRole
from matriarch.agent.loop import Loop
from matriarch.agent.primary import demotion, promotion
from matriarch.agent.primary.promotion import Holder
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.guard import RESTART
from matriarch.decide.ha.lease import LeaseState, Promotion
from matriarch.decide.ha.lease_changes import suspended
from matriarch.decide.ha.member import Member
from tests.unit.agent.primary.cluster_fakes import TWO, Cluster
from tests.unit.support.agent_fakes import FakeServer
from tests.unit.support.herd import QUORUM, A, B, Postgres


@pytest.mark.parametrize("lease", [pytest.param(QUORUM, id="three instances"), pytest.param(TWO, id="two instances")])
@pytest.mark.parametrize("role", ["stopped", "starting", "standby"])
async def test_a_holder_that_does_not_come_up_leaves_the_lead_to_others(
    monkeypatch: pytest.MonkeyPatch, lease: LeaseState, role: ServerRole
) -> None:
    """pg_control can't be read; the start hangs or takes long; the winner of an election hangs before its promotion."""
    cluster = Cluster(monkeypatch, lease, role)
    await cluster.live(RESTART / SECOND - 1)
    assert not should_start_election(cluster.members["2"]).yes, "a start may take a while"
    await cluster.live(4)
    assert should_start_election(cluster.members["2"]).yes


async def test_where_nobody_else_is_elected_it_leads_again(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, QUORUM, "starting")
    await cluster.live(RESTART / SECOND + 3)
    cluster.a.server_role = "primary"  # the recovery ended
    await cluster.live(2)
    assert not should_start_election(cluster.members["2"]).yes
    assert cluster.a.responsive_voters(SECOND) == 2


async def test_a_winner_that_replays_what_it_received_keeps_the_lead(monkeypatch: pytest.MonkeyPatch) -> None:
    """The others have as much to do, and whoever is elected in its place begins with the same."""
    cluster = Cluster(monkeypatch, QUORUM, "standby")
    replayed = iter(range(10**6))

    async def status(**_: object) -> Any:
        return SimpleNamespace(replayed_lsn=next(replayed))

    monkeypatch.setattr(cluster.a.server, "status", status)
    await cluster.live(3 * RESTART / SECOND)
    assert not should_start_election(cluster.members["2"]).yes


async def test_who_stands_still_for_a_restore_goes_on_at_once_after_it(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, suspended(QUORUM, "r1"), "stopped")
    await cluster.live(1.5 * RESTART / SECOND)
    cluster.a.leases.state = QUORUM
    assert not cluster.a.yields_leadership


async def test_an_agent_that_restarted_beside_a_server_that_hangs_does_not_beat_for_ever(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its heartbeat goes on with what the former agent said, until this one knows better."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    await cluster.live(1)
    cluster.a.server_role = "starting"
    cluster.a.postgres.status = None
    cluster.a._sent = None
    await cluster.live(RESTART / SECOND - 1)
    assert not should_start_election(cluster.members["2"]).yes
    await cluster.live(4)
    assert should_start_election(cluster.members["2"]).yes


class Crashed(Postgres):
    """The data of a primary, and no process."""

    def postmaster(self) -> None: ...

    async def control_data(self) -> Any:
        return SimpleNamespace(system_identifier="", timeline=1, minimum_recovery_timeline=0, checkpoint=100)

    async def kind(self) -> str:
        return "primary"

    async def staged(self) -> tuple[str, ...]:
        return ()


async def test_a_primary_that_crashes_while_the_api_server_is_away_starts_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Nobody can be elected, so "fenced" would end all writes until the API server is back."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    a = cluster.a
    done = []
    a.postgres.started_as_primary, a.election.promised, a.server = True, 5, Crashed(100)  # type: ignore[assignment]

    async def end_others(_: float) -> bool:
        return True

    async def disarm() -> None: ...

    a.supervisor = SimpleNamespace(kill_others=end_others, disarm=disarm)  # type: ignore[assignment]
    await cluster.live(12)
    cluster.api.down = True
    await demotion.handle_postgres_exit(a, 9)
    assert (a.server_role, a.fencing.fenced_epoch) == ("stopped", 0)
    await cluster.live(1)
    agent = Loop(a)

    async def start_primary() -> float:
        done.append("start-primary")
        return 0.0

    monkeypatch.setattr(agent.holder, "start_primary", start_primary)
    await agent._run_step()
    assert done == ["start-primary"]


@pytest.mark.parametrize(("wanted", "single"), [(A, True), (B, False)])
async def test_who_is_to_leave_is_no_single_instance(
    monkeypatch: pytest.MonkeyPatch, wanted: Member, single: bool
) -> None:
    """It would start by its own copy of the Lease, while the one that stays may have been elected."""
    a = Cluster(monkeypatch, replace(QUORUM, mode="alone", voters=(), k=0), "stopped").a
    a.server = Crashed(100)  # type: ignore[assignment]
    a.config = ClusterConfig(1, (wanted.instance,), 0, required=True)
    assert (await Loop(a)._facts()).single == single


@pytest.mark.parametrize("way", ["start", "promotion"])
async def test_a_holder_that_fell_silent_is_heard_again_once_postgresql_leads_anew(
    monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    """The fence took the disk too long, and nobody was elected: without answers its door could never open."""
    lease = replace(QUORUM, promoting=Promotion(2, 1, 100))
    cluster = Cluster(monkeypatch, lease, "stopped" if way == "start" else "standby")
    a = cluster.a
    holder = Holder(cluster.a)
    a.fencing.heartbeats_stopped = True

    async def done(*_: object, **__: object) -> Any:
        return SimpleNamespace(timeline=2, switch_lsn=100)

    a.server = FakeServer(  # type: ignore[assignment]
        start_primary=done,
        promote=done,
        summarizer_failed=done,
        set_standby_names=done,
        ensure_slots=done,
        end_client_sessions=done,
        write_record=done,
    )
    a.routing = SimpleNamespace(route_writes_here=done)  # type: ignore[assignment]
    monkeypatch.setattr(settings, "apply_config", done)
    monkeypatch.setattr(promotion, "apply_config", done)
    monkeypatch.setattr(promotion, "Leadership", lambda *_: SimpleNamespace(open_gate_promptly=done))
    monkeypatch.setattr(holder, "lead", done)
    await (holder.start_primary() if way == "start" else holder.promote())
    assert a.server_role == "primary"
    await cluster.live(1)
    assert a.responsive_voters(SECOND) == 2


async def test_on_a_disk_that_hangs_it_falls_silent_before_its_processes_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """They end when the disk answers again; until a holder is silent nobody else is elected."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    a = cluster.a
    disk = threading.Event()
    ended = asyncio.Event()

    async def end_others(_: float) -> bool:
        await ended.wait()
        return False

    a.supervisor = SimpleNamespace(kill_others=end_others)  # type: ignore[assignment]
    a.files = SimpleNamespace(write_fenced=lambda _: disk.wait(30))  # type: ignore[assignment]
    await cluster.live(1)
    told = asyncio.Event()
    tell = Instance.sync_heartbeat

    async def sync_beats(of: Instance) -> int:
        told.set()
        return await tell(of)

    monkeypatch.setattr(Instance, "sync_heartbeat", sync_beats)
    fencing = asyncio.create_task(demotion.fence(a, "PostgreSQL does not commit any more"))
    try:
        await asyncio.wait_for(told.wait(), 10)
        assert a._heartbeat_role() == "none"
        assert not fencing.done()
    finally:
        disk.set()
        ended.set()
    with pytest.raises(MatriarchError, match="cannot write the fence"):
        await fencing
    assert a.fencing.fenced_epoch == 0


async def test_a_primary_that_ends_beside_a_new_agent_is_a_primary_that_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """The agent was restarted, and did not start this PostgreSQL itself: there is an election all the same."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    a = cluster.a
    holder = Holder(cluster.a)
    why = []

    async def nothing(*_: object, **__: object) -> Any:
        return []

    async def fence(_: Instance, reason: str) -> None:
        why.append(reason)

    a.server = FakeServer(write_record=nothing, history=nothing)  # type: ignore[assignment]
    monkeypatch.setattr(Instance, "poll_postgres", nothing)
    monkeypatch.setattr(
        promotion, "Leadership", lambda *_: SimpleNamespace(tick=nothing, voters=SimpleNamespace(adopt=nothing))
    )
    monkeypatch.setattr(demotion, "fence", fence)
    await cluster.live(1)
    await holder.lead()
    await demotion.handle_postgres_exit(a, 9)
    assert why == ["PostgreSQL exited with status 9"]


async def test_while_processes_are_left_nobody_hears_that_it_is_fenced(monkeypatch: pytest.MonkeyPatch) -> None:
    """Others would elect and open at once, beside sessions that still read."""
    a = Cluster(monkeypatch, QUORUM, "primary").a

    async def end_others(_: float) -> bool:
        return False

    a.supervisor = SimpleNamespace(kill_others=end_others)  # type: ignore[assignment]
    a.files = SimpleNamespace(write_fenced=lambda _: None)  # type: ignore[assignment]
    with pytest.raises(MatriarchError, match="PostgreSQL cannot be killed"):
        await demotion.fence(a, "it hangs")
    assert (a.fencing.fenced_epoch, a._heartbeat_role()) == (0, "none")
