"""When a new primary lets clients in: by what is newer than its promotion, and before anything else that can wait."""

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
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.mutants import mutated

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
CLAIM = 7
LEASE = LeaseState(
    epoch=9, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True,
    promoting=Promotion(CLAIM, 6, 100),
)  # fmt: skip


@dataclass
class World:
    """PostgreSQL runs on `runs`; what the agent saw of it last is `seen`."""

    runs: int
    seen: int
    did: list[str] = field(default_factory=list)
    rules: list[str] = field(default_factory=list)
    confirms: int = 1
    space: Space = field(default_factory=Space)
    settled: bool = True
    running: str = ""

    def leadership(self) -> Leadership:
        return Leadership(self.instance(), record=500)

    def instance(self) -> Any:
        async def flushed_by(lsn: int, names: list[str], *, fork: int) -> list[str]:
            return names[: self.confirms]

        async def pass_segment() -> None:
            self.did.append("segment")

        async def look(**_: object) -> Any:
            self.made.postgres.status = SimpleNamespace(timeline=self.runs)
            return self.made.postgres.status

        async def arm() -> None:
            self.did.append("arm")

        async def lead_here(epoch: int) -> None:
            self.did.append("rw")

        async def replication(**_: object) -> list[Any]:
            self.did.append("round")
            return []

        async def narrow_standby_names(rule: str) -> None:
            self.rules.append(rule)

        async def standby_names() -> str:
            return self.running

        self.made: Any = FakeInstance(
            lease=LEASE,
            config=SimpleNamespace(number=2, required=False, desired_quorum=None),
            is_holder=True,
            primary=PrimaryState(confirmed=()),
            gate=GateState(state="closed", reason=""),
            fencing=FencingState(clock_jumped=False, enforced=True, guard_override=None),
            postgres=PostgresState(status=SimpleNamespace(timeline=self.seen)),
            server=FakeServer(
                flushed_by=flushed_by,
                replication=replication,
                switch_segment=pass_segment,
                narrow_standby_names=narrow_standby_names,
                standby_names=standby_names,
            ),
            volume=VolumeState(space=self.space),
            poll_postgres=look,
            arm=arm,
            report=StatusReport(warnings={}, state="", reason=""),
            leases=SimpleNamespace(settled=self.settled),
            routing=SimpleNamespace(route_writes_here=lead_here, routes_to=lambda *_: True),
            env=SimpleNamespace(instance="orders-1", pod_ip="10.0.0.1"),
            addresses={},
            config_read=ConfigRead(task=None),
        )
        return self.made


@pytest.fixture(autouse=True)
def _configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    async def apply_config(*_: object, **__: object) -> None: ...

    monkeypatch.setattr(primary_leadership, "apply_config", apply_config)
    for module in (primary_leadership, voters):
        monkeypatch.setattr(module, "standby_names", lambda *_: "")


async def test_what_was_seen_before_the_promotion_does_not_keep_the_door_shut() -> None:
    world = World(runs=CLAIM, seen=CLAIM - 1)
    await world.leadership().try_open_gate()
    assert world.made.gate.state == "open"


async def test_commits_wait_for_those_alone_who_have_the_timeline_from_its_beginning() -> None:
    """PostgreSQL would take the word of a voter with a gap, too, once such a one streams."""
    one = World(runs=CLAIM, seen=CLAIM)
    both = World(runs=CLAIM, seen=CLAIM, confirms=2)
    first = one.leadership()
    await first.try_open_gate()
    assert one.rules == [render_names(1, [str(B)])]
    assert first.voters.names is None, "it was told and not waited for: the next round makes sure"
    everybody = render_names(1, [str(B), str(C)])
    leadership = both.leadership()
    leadership.voters.names = everybody
    await leadership.try_open_gate()
    assert (both.made.gate.state, both.rules) == ("open", []), "it runs with that already"


@pytest.mark.parametrize(
    ("settled", "running", "rule"),
    [
        (False, render_names(1, [str(B)]), render_names(1, [str(B)])),
        (True, render_names(1, [str(B)]), render_names(1, [str(B), str(C)])),
        (False, render_names(2, [str(B), str(C)]), render_names(2, [str(B), str(C)])),
        (False, "", render_names(1, [str(B), str(C)])),
    ],
)
async def test_a_voter_whose_removal_may_still_land_acknowledges_nothing(
    settled: bool, running: str, rule: str
) -> None:
    """The agent was started again beside its PostgreSQL, and the API server takes no write of its own yet."""
    world = World(runs=CLAIM, seen=CLAIM, confirms=2, settled=settled, running=running)
    leadership = world.leadership()
    await leadership.voters.adopt()
    guard = None if settled or not running else Guard((B, C), 2) if "ANY 2" in running else Guard((B,), 1)
    assert world.made.fencing.guard_override == guard
    await leadership.try_open_gate()
    assert world.made.gate.state == "open"
    assert world.rules == [rule]


async def test_a_winner_lets_nobody_in_before_it_knows_the_configuration_of_now() -> None:
    """A Restore in place may have had clients sent away while this member was silent."""
    world = World(runs=CLAIM, seen=CLAIM)
    leadership = world.leadership()
    answer = asyncio.Event()
    world.made.config_read.task = asyncio.create_task(answer.wait())
    await leadership.try_open_gate()
    assert (world.made.gate.state, world.did) == ("closed", [])
    answer.set()
    await world.made.config_read.task
    await leadership.try_open_gate()
    assert world.made.gate.state == "open"


async def test_it_stays_shut_on_another_timeline_than_was_claimed() -> None:
    world = World(runs=CLAIM + 1, seen=CLAIM - 1)
    await world.leadership().try_open_gate()
    assert (world.made.gate.state, world.made.gate.reason) == (
        "closed",
        "PostgreSQL is on timeline 8, but timeline 7 was claimed",
    )


async def test_with_the_door_the_write_service_is_led_here_and_the_rest_waits_for_the_clients() -> None:
    world = World(runs=CLAIM, seen=CLAIM)
    leadership = world.leadership()
    await leadership.try_open_gate()
    assert world.did == ["arm", "rw"]
    pause = await leadership.tick()
    assert 0 < pause <= primary_leadership.CLIENTS_FIRST / SECOND
    assert world.did == ["arm", "rw"]


async def test_it_opens_before_anything_that_waits_for_the_api_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """A primary that starts again while the API server hangs: each of its answers is waited for."""

    async def hangs(*_: object) -> None:
        await asyncio.sleep(60)

    world = World(runs=CLAIM, seen=CLAIM)
    leadership = world.leadership()
    monkeypatch.setattr(leadership, "_record_history", hangs)
    monkeypatch.setattr(leadership.voters, "reconcile", hangs)
    async with asyncio.timeout(1):
        await leadership.tick()
    assert world.made.gate.state == "open"


async def test_a_bootstrap_that_fails_waits_for_the_clients_and_then_between_its_tries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each writes to WAL and catalogs."""
    world = World(runs=CLAIM, seen=CLAIM, confirms=0)
    now = SECOND
    tries = []
    monkeypatch.setattr(primary_leadership, "boottime", lambda: now)

    async def nothing(*_: object, **__: object) -> None: ...

    async def fails() -> None:
        tries.append(now)
        raise Unavailable("permission denied")

    leadership = world.leadership()
    leadership.voters.consumers = None
    for duty in (
        "_record_history",
        "_terminate_foreign_senders",
        "_slots",
        "_check_sync_commit_overrides",
        "_check_xid_ages",
    ):
        monkeypatch.setattr(leadership, duty, nothing)
    for part in (leadership.voters, leadership.destinations):
        monkeypatch.setattr(part, "reconcile", nothing)
    monkeypatch.setattr(primary_leadership, "maintain_site_slots", nothing)
    monkeypatch.setattr(leadership, "_bootstrap", fails)
    world.made.server.bootstrap.grant_connect = nothing
    world.made.routing.forget_labels = lambda: None
    await leadership.tick()
    assert (world.made.gate.state, tries) == ("closed", [])
    world.confirms = 1
    await leadership.try_open_gate()
    for _ in range(60):
        now += SECOND // 5
        await leadership.tick()
        assert not tries or world.made.report.warnings["bootstrap"] == "permission denied"
    assert 2 <= len(tries) <= 3


@pytest.mark.parametrize(("state", "did"), [("ok", ["segment"]), ("full", []), ("low", [])])
async def test_a_volume_without_room_gets_no_new_segment(state: State, did: list[str]) -> None:
    """Who waits for a voter goes on in the next one, which may wake that up; without room PostgreSQL ends by it."""
    world = World(runs=CLAIM, seen=CLAIM, confirms=0, space=Space(1 << 30, 19 << 20, state=state))
    leadership = world.leadership()
    leadership._begun -= 2 * SECOND
    await leadership.try_open_gate()
    assert world.did == did


async def test_the_bug_of_empty_names_outlasts_the_door(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is built in for the histories under faults, which have to find its lost writes."""
    monkeypatch.setattr(voters.Voters, "wanted_names", mutated(voters, "empty-names").Voters.wanted_names)
    world = World(runs=CLAIM, seen=CLAIM)
    both = render_names(1, [str(B), str(C)])
    await Leadership(world.instance(), record=500, fork=400, names=both).try_open_gate()
    assert world.rules == [""]


async def test_voters_are_asked_for_this_epochs_first_record_and_all_since_the_fork() -> None:
    world = World(runs=CLAIM, seen=CLAIM)
    asked = []
    leadership = Leadership(world.instance(), record=500, fork=400)

    async def flushed_by(lsn: int, names: list[str], *, fork: int) -> list[str]:
        asked.append((lsn, fork))
        return names

    world.made.server.quorum.flushed_by = flushed_by
    await leadership.try_open_gate()
    assert asked == [(500, 400)]


async def test_it_waits_until_its_predecessor_can_serve_no_reads() -> None:
    world = World(runs=CLAIM, seen=CLAIM)
    leadership = world.leadership()
    leadership.gate_not_before = boottime() + 60 * SECOND
    await leadership.try_open_gate()
    assert (world.made.gate.state, world.made.gate.reason) == (
        "closed",
        "the previous primary's lease has not expired yet",
    )
    leadership.gate_not_before = 0
    await leadership.try_open_gate()
    assert world.made.gate.state == "open"
