"""A hung primary is given up within a bound; a slow one, or one on a starving machine, is not."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.agent.primary import demotion
from matriarch.agent.primary.canary import Canary
from matriarch.agent.state import GateState, PostgresState, PrimaryState, StatusReport
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.canary import CLOSED_GATE_DELAY, DEADLINE, EVERY, CanaryFacts, verdict
from tests.unit.support.agent_fakes import FakeInstance

S = 1_000_000_000
NOW = 100 * S


@pytest.mark.parametrize(
    ("seen", "expected"),
    [
        (CanaryFacts(NOW, NOW - S // 10, (NOW - S // 20,)), "good"),
        (CanaryFacts(NOW, NOW - S, (NOW - S // 2,)), "good"),
        # nothing for the whole deadline, and two that had most of it
        (CanaryFacts(NOW, NOW - 2 * S, (NOW - 2 * S, NOW - 3 * S // 2, NOW - S)), "hung"),
        (CanaryFacts(NOW, NOW - 3 * S, (NOW - S, NOW - S // 2), failed=2), "hung"),
        (CanaryFacts(NOW, NOW - 3 * S, (NOW - 2 * S,), failed=1), "hung"),
        # one attempt alone may have met anything
        (CanaryFacts(NOW, NOW - 3 * S, (NOW - 2 * S, NOW - S)), "late"),
        (CanaryFacts(NOW, NOW - 3 * S, (), failed=1), "late"),
        # the agent itself did not get its turns
        (CanaryFacts(NOW, NOW - 5 * S, (NOW - 2 * S, NOW - 2 * S), failed=3, starved=NOW - S), "late"),
        (CanaryFacts(NOW, NOW - 9 * S, (NOW - 2 * S, NOW - 2 * S), failed=3, starved=NOW - 2 * S), "hung"),
    ],
)
def test_verdict(seen: CanaryFacts, expected: str) -> None:
    assert verdict(seen) == expected


@pytest.mark.parametrize(
    ("instance", "watched"),
    [
        ({}, "from the start"),
        ({"gate": GateState("closed")}, "later"),
        ({"gate": GateState("closed"), "postgres": PostgresState(stopping=1)}, "never"),
        ({"server_role": "standby"}, "never"),
        ({"is_holder": False}, "never"),
    ],
)
def test_who_is_tried_and_from_when_on(instance: dict[str, Any], watched: str) -> None:
    """A winner that hangs before its door opens would keep the lead for ever, and nobody would get in."""
    made = FakeInstance(
        server_role="standby", is_holder=True, gate=GateState(state="open"), postgres=PostgresState(stopping=0)
    )
    canary = Canary(made)  # type: ignore[arg-type]
    assert not canary._is_watched(NOW)
    vars(made).update({"server_role": "primary"} | instance)
    assert canary._is_watched(NOW + 1) == (watched == "from the start")
    assert canary._is_watched(NOW + CLOSED_GATE_DELAY) == (watched != "never")


async def test_a_hang_that_nobody_can_take_over_from_is_told_until_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demotion, "enough_voters", lambda _: False)
    instance = FakeInstance(report=StatusReport(warnings={}), primary=PrimaryState(stuck_reason=""))
    canary = Canary(instance)  # type: ignore[arg-type]
    now = canary._succeeded + 3 * S
    canary._failed = 2
    await canary._act(now)
    assert "does not complete commits" in instance.primary.stuck_reason
    assert list(instance.report.warnings) == ["canary"]

    for out_of_ids, told in ((True, "PostgreSQL is out of transaction IDs"), (False, "")):
        canary._attempts = {Mock(outcome=lambda: True, out_of_ids=out_of_ids): now}
        canary._collect(now)
        await canary._act(now)
        assert (instance.primary.stuck_reason, instance.report.warnings) == (told, {})


@pytest.mark.parametrize(("mode", "does"), [("quorum", "fence"), ("async", "restart")])
async def test_who_hangs_in_mode_async_is_started_again(monkeypatch: pytest.MonkeyPatch, mode: str, does: str) -> None:
    """The word "fenced" would elect at once a replica that may lack acknowledged writes; here they all are."""
    done: list[str] = []

    async def fence(*_: object) -> None:
        done.append("fence")

    async def postgres_ended(*_: object) -> None:
        done.append("restart")

    monkeypatch.setattr(demotion, "enough_voters", lambda _: True)
    monkeypatch.setattr(demotion, "fence", fence)
    monkeypatch.setattr(demotion, "handle_postgres_exit", postgres_ended)
    canary = Canary(
        FakeInstance(
            report=StatusReport(warnings={}), primary=PrimaryState(stuck_reason=""), lease=SimpleNamespace(mode=mode)
        )
    )  # type: ignore[arg-type]
    for _ in range(2):
        canary._failed = 2
        await canary._act(canary._succeeded + 3 * S)
    assert done == [does, "fence"], "a start that did not help is no remedy"


async def test_a_disk_that_hangs_lets_the_lease_run_out(monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[str] = []

    async def fall_silent(*_: object) -> None:
        done.append("silent")

    async def postgres_ended(*_: object) -> None:
        raise Unavailable("its processes wait for the disk")

    monkeypatch.setattr(demotion, "enough_voters", lambda _: True)
    monkeypatch.setattr(demotion, "stop_heartbeats", fall_silent)
    monkeypatch.setattr(demotion, "handle_postgres_exit", postgres_ended)
    canary = Canary(
        FakeInstance(
            report=StatusReport(warnings={}), primary=PrimaryState(stuck_reason=""), lease=SimpleNamespace(mode="async")
        )
    )  # type: ignore[arg-type]
    canary._failed = 2
    await canary._act(canary._succeeded + 3 * S)
    assert done == ["silent"]


def test_a_hang_is_found_within_the_deadline_and_one_beat() -> None:
    """Attempts begin every half second, the last good one ended just before the next was due."""
    hang = NOW
    begun = range(hang, hang + 10 * S, EVERY)
    for now in range(hang, hang + 10 * S, S // 10):
        waiting = tuple(b for b in begun if now - DEADLINE < b <= now)
        seen = CanaryFacts(now, hang, waiting, failed=sum(b <= now - DEADLINE for b in begun))
        if verdict(seen) == "hung":
            break
    assert now - hang <= DEADLINE + EVERY


@given(
    age=st.integers(0, 2 * DEADLINE), waiting=st.lists(st.integers(0, DEADLINE), max_size=8), failed=st.integers(0, 9)
)
def test_a_commit_within_the_deadline_keeps_the_primary(age: int, waiting: list[int], failed: int) -> None:
    seen = CanaryFacts(NOW, NOW - age, tuple(NOW - w for w in waiting), failed)
    assert (verdict(seen) == "hung") <= (age >= DEADLINE)
