"""The steps of a Restore that differ for SQLite."""

from __future__ import annotations

from datetime import timedelta

import pytest

from matriarch.decide.jobs import Phase
from matriarch.decide.restore.facts import Mode, SqliteRestoreFacts, Step
from matriarch.decide.restore.plan import plan_restore
from tests.unit.support.restore_world import NOW, facts

IN_USE = SqliteRestoreFacts(users=("web-1",))


@pytest.mark.parametrize(
    ("step", "sqlite", "more", "following"),
    [
        (Step.CHECK, SqliteRestoreFacts(), {"skip_safety": True}, Step.VERIFY),
        (Step.STOP_APPLICATION, SqliteRestoreFacts(free_bytes=100), {"size": 100}, Step.CLOSE),
        (Step.CLOSE, SqliteRestoreFacts(), {}, Step.SAFETY),
        (Step.CLOSE, IN_USE, {}, Step.CLOSE),
        (Step.CLOSE, IN_USE, {"skip_safety": True}, Step.CLOSE),
        (Step.OPEN, SqliteRestoreFacts(), {}, Step.START_APPLICATION),
    ],
)
def test_the_next_step(step: Step, sqlite: SqliteRestoreFacts, more: dict[str, object], following: Step) -> None:
    plan = plan_restore(facts(Mode.IN_PLACE, step, sqlite=sqlite, **more))
    assert (plan.phase, plan.step) == (Phase.RUNNING, following)


@pytest.mark.parametrize(
    ("step", "sqlite", "more", "reason"),
    [
        (Step.CHECK, SqliteRestoreFacts(unsupported="recoveryTarget"), {}, "UnsupportedByEngine"),
        (Step.STOP_APPLICATION, SqliteRestoreFacts(wrong_engine=True), {}, "WrongEngine"),
        (Step.STOP_APPLICATION, SqliteRestoreFacts(free_bytes=99), {"size": 100}, "NoRoom"),
        (Step.CLOSE, IN_USE, {"now": NOW + timedelta(minutes=6)}, "DatabaseInUse"),
        (Step.CLOSE, SqliteRestoreFacts(), {"target": None}, "TargetDeleted"),
    ],
)
def test_failures(step: Step, sqlite: SqliteRestoreFacts, more: dict[str, object], reason: str) -> None:
    plan = plan_restore(facts(Mode.IN_PLACE, step, sqlite=sqlite, **more))
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, reason)
