"""A stalled primary is fenced after the timeout. A slow one is only reported."""

import time
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.primary import canary as task
from matriarch.agent.primary import demotion
from matriarch.agent.state import GateState, PostgresState
from matriarch.common.errors import Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.canary import CLOSED_GATE_DELAY, QUIET_SECONDS, CanaryPoll, waiting_for
from matriarch.decide.ha.election import LeaderLiveness
from matriarch.decide.ha.failover_cause import election_cause
from matriarch.decide.ha.lease import LeaseState, Stall
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.timeouts import FailoverTimeouts
from tests.unit.support.agent_fakes import FakeInstance


class Primary:
    def __init__(self, monkeypatch):
        self.instance = FakeInstance(
            env=SimpleNamespace(instance="orders-1"),
            lease=LeaseState(3, Member("orders-1", "a"), "orders-1", mode="quorum"),
            leases=self,
            timeouts=FailoverTimeouts(),
        )
        self.calls = AsyncMock()
        self.successor = AsyncMock(return_value=True)
        monkeypatch.setattr(task, "successor_exists", self.successor)
        monkeypatch.setattr(task, "boottime", lambda: 0)
        for name in ("fence", "handle_postgres_exit", "stop_heartbeats"):
            monkeypatch.setattr(demotion, name, getattr(self.calls, name))
        self.canary = task.Canary(self.instance)

    async def change(self, derive):
        self.instance.lease = lease_codec.decode(lease_codec.encode(derive(self.instance.lease)))
        return self.instance.lease

    async def run(self, seconds=300, **observed):
        """Repeat one observation, and return the seconds until PostgreSQL is stopped, or None."""
        before = len(self.calls.mock_calls)
        for polls in range(1, int(seconds * 2) + 1):
            await self.canary.react(CanaryPoll(elapsed=SECOND // 2, **observed))
            if len(self.calls.mock_calls) > before:
                return polls / 2
        return None


@pytest.fixture
def primary(monkeypatch):
    return Primary(monkeypatch)


@pytest.mark.parametrize(
    ("postmaster", "own", "others", "wait"),
    [
        ("S", "R", "RRD", "cpu"),
        ("R", "D", "RRD", "disk"),
        ("S", "S", "SSD", "disk"),
        ("S", "S", "SRR", "other"),
        ("S", "S", "R" * 80, "cpu"),
        ("S", "S", "R" * 80 + "T", "other"),
        ("S", "", "R" * 80, "other"),  # the postmaster has not forked, and does not want a CPU
        ("T", "", "SRD", "other"),
        ("D", "D", "DDD", "other"),  # a frozen cgroup
    ],
)
def test_process_states_show_the_wait(postmaster, own, others, wait):
    assert waiting_for(postmaster=postmaster, own=own, others=others) == wait


@pytest.mark.parametrize(
    ("observed", "cause"),
    [
        ({"commit": "cpu", "login": "cpu"}, "cpu"),
        ({"login": "cpu"}, "cpu"),
        ({"commit": "disk", "login": "disk", "disk_wrote": True}, "disk"),
        ({"commit": "other", "wal_flushed": True}, "other"),
    ],
)
async def test_a_slow_primary_is_reported_until_it_recovers(primary, observed, cause):
    assert await primary.run(**observed) is None
    assert (primary.instance.primary.slow_cause, primary.instance.primary.stuck_reason) == (cause, "")
    await primary.run(30)
    assert primary.instance.primary.slow_cause is None


@pytest.mark.parametrize(
    ("observed", "cause"),
    [
        ({"commit": "disk"}, "disk"),
        ({"commit": "other", "disk_wrote": True}, "commits"),
        ({"login": "other", "wal_flushed": True}, "connections"),
    ],
)
async def test_a_stall_is_fenced_after_the_timeout(primary, observed, cause):
    assert await primary.run(14.5, **observed) is None
    await primary.run(0.5)  # a late success is progress
    assert await primary.run(**observed) == 15
    liveness = LeaderLiveness(0, 0, fenced=4)
    assert election_cause(primary.instance.lease, liveness) == cause
    assert election_cause(replace(primary.instance.lease, epoch=4), liveness) == "fenced"


async def test_repeated_stalls_lengthen_the_wait_until_a_quiet_period(primary):
    assert [await primary.run(commit="disk") for _ in range(6)] == [15, 30, 60, 120, 240, 240]
    await primary.change(lambda s: replace(s, stall=Stall(2, int(time.time()) - QUIET_SECONDS - 20, 6, "disk")))
    assert await primary.run(commit="disk") == 15


async def test_a_pause_of_the_machine_is_no_stall(primary):
    await primary.canary.react(CanaryPoll(elapsed=600 * SECOND, commit="other"))
    assert await primary.run(10, commit="other") is None


async def test_a_stall_without_a_healthy_successor_is_only_reported(primary):
    primary.successor.return_value = False
    assert await primary.run(commit="disk") is None
    assert primary.instance.primary.stuck_reason
    primary.successor.return_value = True  # shared storage recovers, on the replicas first
    assert await primary.run(1.5, commit="disk") is None
    assert await primary.run(1) is None
    assert not primary.instance.primary.stuck_reason


async def test_a_stall_is_not_fenced_while_the_lease_cannot_be_written(primary):
    primary.change = AsyncMock(side_effect=Unavailable("no response"))
    assert await primary.run(commit="disk") is None


async def test_exhausted_transaction_ids_are_reported(primary):
    await primary.canary.react(CanaryPoll(elapsed=SECOND), out_of_ids=True)
    assert "transaction IDs" in primary.instance.primary.stuck_reason


@pytest.mark.parametrize("killable", [True, False])
async def test_mode_async_restarts_in_place_before_it_risks_an_election(primary, killable):
    await primary.change(lambda s: replace(s, mode="async"))
    primary.calls.handle_postgres_exit.side_effect = None if killable else Unavailable("blocked on the disk")
    for _ in range(2):
        await primary.run(commit="other")
    names = [call[0] for call in primary.calls.mock_calls]
    assert names == ["handle_postgres_exit", *([] if killable else ["stop_heartbeats"]), "fence"]


@pytest.mark.parametrize(
    ("changes", "watched"),
    [
        ({}, "at once"),
        ({"gate": GateState("closed")}, "later"),
        ({"gate": GateState("closed"), "postgres": PostgresState(stopping=1)}, "never"),
        ({"server_role": "standby"}, "never"),
        ({"is_holder": False}, "never"),
    ],
)
def test_a_primary_is_probed_even_before_its_gate_opens(changes, watched):
    instance = FakeInstance(server_role="standby", is_holder=True, gate=GateState(state="open"))
    canary = task.Canary(instance)
    assert not canary._is_watched(0)
    vars(instance).update({"server_role": "primary"} | changes)
    assert canary._is_watched(1) == (watched == "at once")
    assert canary._is_watched(CLOSED_GATE_DELAY) == (watched != "never")
