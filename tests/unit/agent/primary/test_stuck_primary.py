"""A primary whose PostgreSQL is stuck still sends heartbeats, but must let another instance take over."""

from __future__ import annotations

import asyncio
import threading
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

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
from matriarch.decide.ha.guard import RESTART_TIMEOUT
from matriarch.decide.ha.lease import LeaseState, Promotion
from matriarch.decide.ha.lease_changes import suspended
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import GB, MB, Space
from tests.unit.agent.primary.cluster_fakes import TWO, Cluster
from tests.unit.support.agent_fakes import FakeServer
from tests.unit.support.herd import QUORUM, A, B, Postgres

RESTART_SECONDS = RESTART_TIMEOUT / SECOND


@pytest.mark.parametrize("lease", [pytest.param(QUORUM, id="three instances"), pytest.param(TWO, id="two instances")])
@pytest.mark.parametrize("role", ["stopped", "starting", "standby"])
async def test_primary_that_does_not_start_allows_an_election(
    monkeypatch: pytest.MonkeyPatch, lease: LeaseState, role: ServerRole
) -> None:
    """Covers an unreadable pg_control, a hung or slow start, and a winner that hangs before its promotion."""
    cluster = Cluster(monkeypatch, lease, role)
    await cluster.live(RESTART_SECONDS - 1)
    assert not should_start_election(cluster.members["2"]).yes, "a start may take a while"
    await cluster.live(4)
    assert should_start_election(cluster.members["2"]).yes


async def test_primary_resumes_if_no_other_instance_was_elected(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, QUORUM, "starting")
    await cluster.live(RESTART_SECONDS + 3)
    cluster.a.server_role = "primary"  # the recovery ended
    await cluster.live(2)
    assert not should_start_election(cluster.members["2"]).yes
    assert cluster.a.responsive_voters(SECOND) == 2


async def test_winner_keeps_leadership_while_replay_advances(monkeypatch: pytest.MonkeyPatch) -> None:
    """Any other winner would have as much WAL to replay."""
    cluster = Cluster(monkeypatch, QUORUM, "standby")
    replayed = iter(range(10**6))

    async def status(**_: object) -> Any:
        return SimpleNamespace(replayed_lsn=next(replayed))

    monkeypatch.setattr(cluster.a.server, "status", status)
    await cluster.live(3 * RESTART_SECONDS)
    assert not should_start_election(cluster.members["2"]).yes


async def test_primary_suspended_for_restore_resumes_immediately(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, suspended(QUORUM, "r1"), "stopped")
    await cluster.live(1.5 * RESTART_SECONDS)
    cluster.a.leases.state = QUORUM
    assert not cluster.a.yields_leadership


async def test_restarted_agent_stops_heartbeats_if_server_hangs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The heartbeat process keeps the previous agent's state until the new agent replaces it."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    await cluster.live(1)

    # The new agent knows nothing about the server, and has sent no state yet.
    cluster.a.server_role = "starting"
    cluster.a.postgres.status = None
    cluster.a._sent = None
    await cluster.live(RESTART_SECONDS - 1)
    assert not should_start_election(cluster.members["2"]).yes
    await cluster.live(4)
    assert should_start_election(cluster.members["2"]).yes


class CrashedPostgres(Postgres):
    """The data of a primary, and no process."""

    def postmaster(self) -> None: ...

    async def control_data(self) -> Any:
        return SimpleNamespace(system_identifier="", timeline=1, minimum_recovery_timeline=0, checkpoint=100)

    async def kind(self) -> str:
        return "primary"

    async def staged(self) -> tuple[str, ...]:
        return ()


async def test_primary_restarts_after_crash_during_api_server_outage(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """No election is possible, so fencing would stop all writes until the API server returns."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    primary = cluster.a
    calls = []
    primary.postgres.started_as_primary = True
    primary.election.promised = QUORUM.epoch
    primary.server = CrashedPostgres(100)  # type: ignore[assignment]

    async def kill_others(_: float) -> bool:
        return True

    async def disarm() -> None: ...

    primary.supervisor = SimpleNamespace(kill_others=kill_others, disarm=disarm)  # type: ignore[assignment]
    await cluster.live(12)

    # PostgreSQL crashes during the outage, and the agent does not fence itself.
    cluster.api.down = True
    await demotion.handle_postgres_exit(primary, 9)
    assert (primary.server_role, primary.fencing.fenced_epoch) == ("stopped", 0)

    # Its next step restarts the primary.
    await cluster.live(1)
    agent = Loop(primary)

    async def start_primary() -> float:
        calls.append("start-primary")
        return 0.0

    monkeypatch.setattr(agent.holder, "start_primary", start_primary)
    await agent._run_step()
    assert calls == ["start-primary"]


@pytest.mark.parametrize(("desired", "single"), [(A, True), (B, False)])
async def test_leaving_instance_is_not_treated_as_single(
    monkeypatch: pytest.MonkeyPatch, desired: Member, single: bool
) -> None:
    """It would start from its local copy of the Lease, although the remaining instance may have been elected."""
    primary = Cluster(monkeypatch, replace(QUORUM, mode="alone", voters=(), k=0), "stopped").a
    primary.server = CrashedPostgres(100)  # type: ignore[assignment]
    primary.config = ClusterConfig(1, (desired.instance,), 0, required=True)
    assert (await Loop(primary)._facts()).single == single


@pytest.mark.parametrize("transition", ["start", "promotion"])
async def test_heartbeats_resume_when_postgresql_becomes_primary_again(
    monkeypatch: pytest.MonkeyPatch, transition: str
) -> None:
    """Writing the fence timed out and no election followed. Without heartbeat replies the gate could never open."""
    lease = replace(QUORUM, promoting=Promotion(2, 1, 100))
    cluster = Cluster(monkeypatch, lease, "stopped" if transition == "start" else "standby")
    primary = cluster.a
    holder = Holder(cluster.a)
    primary.fencing.heartbeats_stopped = True

    async def succeed(*_: object, **__: object) -> Any:
        return SimpleNamespace(timeline=2, switch_lsn=100)

    primary.server = FakeServer(  # type: ignore[assignment]
        start_primary=succeed,
        promote=succeed,
        summarizer_failed=succeed,
        set_standby_names=succeed,
        ensure_slots=succeed,
        end_client_sessions=succeed,
        write_record=succeed,
    )
    primary.routing = SimpleNamespace(route_writes_here=succeed)  # type: ignore[assignment]
    monkeypatch.setattr(settings, "apply_config", succeed)
    monkeypatch.setattr(promotion, "apply_config", succeed)
    monkeypatch.setattr(promotion, "Leadership", lambda *_: SimpleNamespace(open_gate_promptly=succeed))
    monkeypatch.setattr(holder, "lead", succeed)

    await (holder.start_primary() if transition == "start" else holder.promote())
    assert primary.server_role == "primary"
    await cluster.live(1)
    assert primary.responsive_voters(SECOND) == 2


async def test_winner_without_space_for_a_segment_stays_a_standby(monkeypatch: pytest.MonkeyPatch) -> None:
    winner = Cluster(monkeypatch, replace(QUORUM, promoting=Promotion(2, 1, 100)), "standby").a
    winner.volume.space = Space(total_bytes=GB, free_bytes=7 * MB, state="full", writes_stopped=True)
    promote = AsyncMock()
    winner.server = FakeServer(promote=promote, status=AsyncMock(return_value=None))  # type: ignore[assignment]
    assert await Holder(winner).promote() > 0
    assert (winner.server_role, promote.await_count) == ("standby", 0)


async def test_change_of_role_clears_the_former_roles_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    instance = Cluster(monkeypatch, QUORUM, "primary").a
    loop = Loop(instance)
    monkeypatch.setattr(loop, "_facts", AsyncMock(side_effect=MatriarchError("the step ends here")))
    instance.server = FakeServer(postmaster=lambda: 1)  # type: ignore[assignment]
    instance.standby.diagnosis = {"ailment": "VolumeFull"}
    instance.primary.failed_duties["slots"] = "the query failed"
    with pytest.raises(MatriarchError):
        await loop._run_step()
    assert (instance.standby.diagnosis, list(instance.primary.failed_duties)) == (None, ["slots"])

    instance.leases.state = replace(QUORUM, holder=B)
    instance.server_role = "standby"
    with pytest.raises(MatriarchError):
        await loop._run_step()
    assert instance.primary.failed_duties == {}


async def test_heartbeats_stop_before_processes_exit_on_hung_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """The processes exit only when the disk responds, and no election starts while heartbeats continue."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    primary = cluster.a
    disk_responds = threading.Event()
    processes_exited = asyncio.Event()

    async def kill_others(_: float) -> bool:
        await processes_exited.wait()
        return False

    primary.supervisor = SimpleNamespace(kill_others=kill_others)  # type: ignore[assignment]
    primary.files = SimpleNamespace(write_fenced=lambda _: disk_responds.wait(30))  # type: ignore[assignment]
    await cluster.live(1)
    synced = asyncio.Event()
    real_sync = Instance.sync_heartbeat

    async def sync_beats(instance: Instance) -> int:
        synced.set()
        return await real_sync(instance)

    monkeypatch.setattr(Instance, "sync_heartbeat", sync_beats)

    # Heartbeats stop while the fencing is still blocked.
    fencing = asyncio.create_task(demotion.fence(primary, "PostgreSQL does not commit any more"))
    try:
        await asyncio.wait_for(synced.wait(), 10)
        assert primary._heartbeat_role() == "none"
        assert not fencing.done()
    finally:
        disk_responds.set()
        processes_exited.set()

    # The fencing fails, and is not announced.
    with pytest.raises(MatriarchError, match="cannot write the fence"):
        await fencing
    assert primary.fencing.fenced_epoch == 0


async def test_restarted_agent_fences_when_adopted_primary_exits(monkeypatch: pytest.MonkeyPatch) -> None:
    """An election must follow even though this agent did not start PostgreSQL."""
    cluster = Cluster(monkeypatch, QUORUM, "primary")
    primary = cluster.a
    holder = Holder(cluster.a)
    reasons = []

    async def noop(*_: object, **__: object) -> Any:
        return []

    async def fence(_: Instance, reason: str) -> None:
        reasons.append(reason)

    primary.server = FakeServer(write_record=noop, history=noop)  # type: ignore[assignment]
    monkeypatch.setattr(Instance, "poll_postgres", noop)
    monkeypatch.setattr(
        promotion, "Leadership", lambda *_: SimpleNamespace(tick=noop, voters=SimpleNamespace(adopt=noop))
    )
    monkeypatch.setattr(demotion, "fence", fence)

    await cluster.live(1)
    await holder.lead()
    await demotion.handle_postgres_exit(primary, 9)
    assert reasons == ["PostgreSQL exited with status 9"]


async def test_fencing_is_not_announced_while_processes_remain(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new primary would accept clients immediately, while old sessions could still read."""
    primary = Cluster(monkeypatch, QUORUM, "primary").a

    async def kill_others(_: float) -> bool:
        return False

    primary.supervisor = SimpleNamespace(kill_others=kill_others)  # type: ignore[assignment]
    primary.files = SimpleNamespace(write_fenced=lambda _: None)  # type: ignore[assignment]
    with pytest.raises(MatriarchError, match="PostgreSQL cannot be killed"):
        await demotion.fence(primary, "it hangs")
    assert primary.fencing.fenced_epoch == 0
    assert primary._heartbeat_role() == "none"
