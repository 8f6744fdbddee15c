"""A new primary opens its connection gate based on status read after the promotion, and before less urgent work."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election import voters
from matriarch.agent.primary import leadership as primary_leadership
from matriarch.agent.primary.leadership import Leadership
from matriarch.agent.state import (
    ConfigRead,
    FencingState,
    GateState,
    PostgresState,
    PrimaryState,
    StatusReport,
    VolumeState,
)
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.guard import Guard
from matriarch.decide.ha.lease import LeaseState, Promotion
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import Space, State
from matriarch.postgres.standby_names import render_names
from matriarch.topology import coordinator_sequences
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.mutants import mutated_module

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
CLAIM = 7  # the timeline that the new primary has claimed
FORK_LSN = 400
FIRST_RECORD_LSN = 500  # the first record that the primary wrote in its epoch
LEASE = LeaseState(
    epoch=9,
    holder=A,
    bootstrap="orders-1",
    mode="quorum",
    voters=(B, C),
    k=1,
    opened=True,
    promoting=Promotion(CLAIM, 6, 100),
)


@dataclass
class World:
    """A fake primary. PostgreSQL runs on `timeline`, and the agent last saw the timeline `observed`."""

    timeline: int
    observed: int
    calls: list[str] = field(default_factory=list)  # to the fake collaborators, in order
    rules: list[str] = field(default_factory=list)  # each value set for synchronous_standby_names
    confirms: int = 1  # how many voters have flushed the new timeline
    space: Space = field(default_factory=Space)
    settled: bool = True  # whether no earlier write to the Lease can still arrive
    slot_limit: int | None = None  # segments
    running: str = ""  # the synchronous_standby_names that PostgreSQL already has

    def leadership(self) -> Leadership:
        return Leadership(self.instance(), record=FIRST_RECORD_LSN)

    def instance(self) -> Any:
        """Build the fake Instance, which tests inspect as `primary`."""

        async def flushed_by(lsn: int, names: list[str], *, fork: int) -> list[str]:
            return names[: self.confirms]

        async def switch_segment() -> None:
            self.calls.append("switch segment")

        async def slot_limit_segments() -> int | None:
            return self.slot_limit

        async def poll(**_: object) -> Any:
            self.primary.postgres.status = SimpleNamespace(timeline=self.timeline)
            return self.primary.postgres.status

        async def arm() -> None:
            self.calls.append("arm")

        async def route_writes_here(epoch: int) -> None:
            self.calls.append("route writes")

        async def replication(**_: object) -> list[Any]:
            self.calls.append("poll replicas")
            return []

        async def narrow_standby_names(rule: str) -> None:
            self.rules.append(rule)

        async def standby_names() -> str:
            return self.running

        self.primary: Any = FakeInstance(
            lease=LEASE,
            config=SimpleNamespace(number=2, required=False, desired_quorum=None, is_coordinator=False),
            is_holder=True,
            primary=PrimaryState(confirmed=()),
            gate=GateState(state="closed", reason=""),
            fencing=FencingState(clock_jumped=False, enforced=True, guard_override=None),
            postgres=PostgresState(status=SimpleNamespace(timeline=self.observed)),
            server=FakeServer(
                flushed_by=flushed_by,
                replication=replication,
                switch_segment=switch_segment,
                slot_limit_segments=slot_limit_segments,
                narrow_standby_names=narrow_standby_names,
                standby_names=standby_names,
            ),
            volume=VolumeState(space=self.space),
            poll_postgres=poll,
            arm=arm,
            report=StatusReport(warnings={}, state="", reason=""),
            leases=SimpleNamespace(settled=self.settled),
            routing=SimpleNamespace(route_writes_here=route_writes_here, routes_to=lambda *_: True),
            env=SimpleNamespace(instance="orders-1", pod_ip="10.0.0.1"),
            addresses={},
            config_read=ConfigRead(task=None),
        )
        return self.primary


@pytest.fixture(autouse=True)
def _configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    async def apply_config(*_: object, **__: object) -> None: ...

    monkeypatch.setattr(primary_leadership, "apply_config", apply_config)
    for module in (primary_leadership, voters):
        monkeypatch.setattr(module, "standby_names", lambda *_: "")


async def test_status_from_before_promotion_does_not_keep_gate_closed() -> None:
    world = World(timeline=CLAIM, observed=CLAIM - 1)
    await world.leadership().try_open_gate()
    assert world.primary.gate.state == "open"


async def test_commits_wait_only_for_voters_with_the_whole_timeline() -> None:
    """PostgreSQL would also accept the acknowledgement of a streaming voter that has a WAL gap."""
    one_confirms = World(timeline=CLAIM, observed=CLAIM)
    both_confirm = World(timeline=CLAIM, observed=CLAIM, confirms=2)
    first = one_confirms.leadership()
    await first.try_open_gate()
    assert one_confirms.rules == [render_names(1, [str(B)])]
    assert first.voters.names is None, "the setting is unconfirmed until the next round"

    all_voters = render_names(1, [str(B), str(C)])
    leadership = both_confirm.leadership()
    leadership.voters.names = all_voters
    await leadership.try_open_gate()
    assert both_confirm.primary.gate.state == "open"
    assert both_confirm.rules == [], "the setting is already in effect"


@pytest.mark.parametrize(
    ("settled", "running", "guard", "rule"),
    [
        pytest.param(False, render_names(1, [str(B)]), Guard((B,), 1), render_names(1, [str(B)]), id="removal pending"),
        pytest.param(True, render_names(1, [str(B)]), None, render_names(1, [str(B), str(C)]), id="no write pending"),
        pytest.param(
            False,
            render_names(2, [str(B), str(C)]),
            Guard((B, C), 2),
            render_names(2, [str(B), str(C)]),
            id="higher k pending",
        ),
        pytest.param(False, "", None, render_names(1, [str(B), str(C)]), id="no standby names yet"),
    ],
)
async def test_voter_with_pending_removal_cannot_acknowledge_commits(
    settled: bool, running: str, guard: Guard | None, rule: str
) -> None:
    """The agent restarted while PostgreSQL kept running, and has not yet written to the API server."""
    world = World(timeline=CLAIM, observed=CLAIM, confirms=2, settled=settled, running=running)
    leadership = world.leadership()
    await leadership.voters.adopt()
    assert world.primary.fencing.guard_override == guard
    await leadership.try_open_gate()
    assert world.primary.gate.state == "open"
    assert world.rules == [rule]


async def test_gate_stays_closed_until_current_config_is_read() -> None:
    """An in-place Restore may have locked clients out while this member was unreachable."""
    world = World(timeline=CLAIM, observed=CLAIM)
    leadership = world.leadership()
    answer = asyncio.Event()
    world.primary.config_read.task = asyncio.create_task(answer.wait())
    await leadership.try_open_gate()
    assert (world.primary.gate.state, world.calls) == ("closed", [])
    answer.set()
    await world.primary.config_read.task
    await leadership.try_open_gate()
    assert world.primary.gate.state == "open"


async def test_gate_stays_closed_on_unclaimed_timeline() -> None:
    world = World(timeline=CLAIM + 1, observed=CLAIM - 1)
    await world.leadership().try_open_gate()
    assert world.primary.gate.state == "closed"
    assert world.primary.gate.reason == "PostgreSQL is on timeline 8, but timeline 7 was claimed"


async def test_opening_gate_routes_writes_and_defers_other_work() -> None:
    world = World(timeline=CLAIM, observed=CLAIM)
    leadership = world.leadership()
    await leadership.try_open_gate()
    assert world.calls == ["arm", "route writes"]
    pause = await leadership.tick()
    assert 0 < pause <= primary_leadership.CLIENTS_FIRST / SECOND
    assert world.calls == ["arm", "route writes"]


async def test_gate_opens_before_any_call_that_waits_for_api_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the API server hangs while a primary restarts, each call would delay clients."""

    async def hangs(*_: object) -> None:
        await asyncio.sleep(60)

    world = World(timeline=CLAIM, observed=CLAIM)
    leadership = world.leadership()
    monkeypatch.setattr(leadership, "_record_history", hangs)
    monkeypatch.setattr(leadership.voters, "reconcile", hangs)
    async with asyncio.timeout(1):
        await leadership.tick()
    assert world.primary.gate.state == "open"


async def test_failing_bootstrap_runs_after_gate_opens_and_backs_off(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each attempt writes to the WAL and the catalogs."""
    world = World(timeline=CLAIM, observed=CLAIM, confirms=0)
    now = SECOND
    attempts = []
    monkeypatch.setattr(primary_leadership, "boottime", lambda: now)

    async def noop(*_: object, **__: object) -> None: ...

    async def fails() -> None:
        attempts.append(now)
        raise Unavailable("permission denied")

    # Disable all of the primary's duties except the bootstrap, which fails.
    leadership = world.leadership()
    leadership.voters.consumers = None
    for duty in (
        "_record_history",
        "_terminate_foreign_senders",
        "_slots",
        "_check_sync_commit_overrides",
        "_check_xid_ages",
    ):
        monkeypatch.setattr(leadership, duty, noop)
    for part in (leadership.voters, leadership.destinations):
        monkeypatch.setattr(part, "reconcile", noop)
    monkeypatch.setattr(primary_leadership, "maintain_site_slots", noop)
    monkeypatch.setattr(leadership, "_bootstrap", fails)
    world.primary.server.bootstrap.grant_connect = noop
    world.primary.routing.forget_labels = lambda: None

    # It is not attempted while the gate is closed.
    await leadership.tick()
    assert world.primary.gate.state == "closed"
    assert attempts == []

    # With the gate open, 60 ticks in 12 seconds make only a few attempts.
    world.confirms = 1
    await leadership.try_open_gate()
    for _ in range(60):
        now += SECOND // 5
        await leadership.tick()
        assert not attempts or world.primary.primary.failed_duties["bootstrap"] == "permission denied"
    assert 2 <= len(attempts) <= 3


@pytest.mark.parametrize(("state", "calls"), [("ok", ["switch segment"]), ("full", []), ("low", [])])
async def test_no_segment_switch_without_free_space(state: State, calls: list[str]) -> None:
    """A segment switch may wake a voter that the primary waits for, but crashes PostgreSQL on a full volume."""
    world = World(timeline=CLAIM, observed=CLAIM, confirms=0, space=Space(1 << 30, 19 << 20, state=state))
    leadership = world.leadership()
    leadership._begun -= 2 * SECOND
    await leadership.try_open_gate()
    assert world.calls == calls


@pytest.mark.parametrize(("slot_limit", "switches"), [(None, 8), (100, 8), (6, 3), (1, 1)])
async def test_segment_switches_leave_the_wal_of_late_voters(
    slot_limit: int | None, switches: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After hibernation, the replicas' Pods can start long after the primary's."""
    now = SECOND
    monkeypatch.setattr(primary_leadership, "boottime", lambda: now)
    world = World(timeline=CLAIM, observed=CLAIM, confirms=0, slot_limit=slot_limit)
    leadership = world.leadership()
    for _ in range(60):
        now += SECOND
        await leadership.try_open_gate()
    assert world.calls == ["switch segment"] * switches


async def test_empty_names_mutant_survives_opening_the_gate(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fault-injection histories use this mutant, and must detect the writes that it loses."""
    monkeypatch.setattr(voters.Voters, "wanted_names", mutated_module(voters, "empty-names").Voters.wanted_names)
    world = World(timeline=CLAIM, observed=CLAIM)
    both = render_names(1, [str(B), str(C)])
    await Leadership(world.instance(), record=FIRST_RECORD_LSN, fork=FORK_LSN, names=both).try_open_gate()
    assert world.rules == [""]


async def test_voters_are_asked_for_this_epochs_first_record_and_all_since_the_fork() -> None:
    world = World(timeline=CLAIM, observed=CLAIM)
    requests = []
    leadership = Leadership(world.instance(), record=FIRST_RECORD_LSN, fork=FORK_LSN)

    async def flushed_by(lsn: int, names: list[str], *, fork: int) -> list[str]:
        requests.append((lsn, fork))
        return names

    world.primary.server.quorum.flushed_by = flushed_by
    await leadership.try_open_gate()
    assert requests == [(FIRST_RECORD_LSN, FORK_LSN)]


async def test_gate_waits_for_lease_of_previous_primary() -> None:
    world = World(timeline=CLAIM, observed=CLAIM)
    leadership = world.leadership()
    leadership.gate_not_before = boottime() + 60 * SECOND
    await leadership.try_open_gate()
    assert world.primary.gate.state == "closed"
    assert world.primary.gate.reason == "the previous primary's lease has not expired yet"
    leadership.gate_not_before = 0
    await leadership.try_open_gate()
    assert world.primary.gate.state == "open"


@pytest.mark.parametrize(("clock_jumps", "gate"), [(False, "open"), (True, "closed")])
async def test_coordinator_checks_the_gate_again_after_advancing_its_sequences(monkeypatch, clock_jumps, gate) -> None:
    world = World(timeline=CLAIM, observed=CLAIM)
    leadership = world.leadership()
    vars(world.primary.config).update(is_coordinator=True, database="app", owner="app")
    world.primary.server.handle.sessions = SimpleNamespace(new=None)
    is_due = [True, False]

    async def advance(*_: object) -> bool:
        assert world.primary.gate.state == "closed"
        world.primary.fencing.clock_jumped = clock_jumps
        return is_due.pop(0)

    monkeypatch.setattr(coordinator_sequences, "advance_after_recovery", advance)
    await leadership.try_open_gate()
    assert world.primary.gate.state == "closed"
    await leadership.try_open_gate()
    assert world.primary.gate.state == gate
