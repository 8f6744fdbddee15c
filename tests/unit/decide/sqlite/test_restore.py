"""The steps of a Restore that differ for SQLite."""

from __future__ import annotations

from datetime import timedelta

import pytest

from matriarch.decide.jobs import Phase
from matriarch.decide.restore.facts import Mode, RestoreStep, SqliteRestoreFacts
from matriarch.decide.restore.plan import plan_restore
from tests.unit.support.restore_world import NOW, facts

IN_USE = SqliteRestoreFacts(users=("web-1",))


@pytest.mark.parametrize(
    ("step", "sqlite", "more", "following"),
    [
        (RestoreStep.CHECK, SqliteRestoreFacts(), {"skip_safety": True}, RestoreStep.VERIFY),
        (RestoreStep.STOP_APPLICATION, SqliteRestoreFacts(free_bytes=100), {"size": 100}, RestoreStep.CLOSE),
        (RestoreStep.CLOSE, SqliteRestoreFacts(), {}, RestoreStep.SAFETY),
        (RestoreStep.CLOSE, IN_USE, {}, RestoreStep.CLOSE),
        (RestoreStep.CLOSE, IN_USE, {"skip_safety": True}, RestoreStep.CLOSE),
        (RestoreStep.OPEN, SqliteRestoreFacts(), {}, RestoreStep.START_APPLICATION),
    ],
)
def test_the_next_step(
    step: RestoreStep, sqlite: SqliteRestoreFacts, more: dict[str, object], following: RestoreStep
) -> None:
    plan = plan_restore(facts(Mode.IN_PLACE, step, sqlite=sqlite, **more))
    assert (plan.phase, plan.step) == (Phase.RUNNING, following)


@pytest.mark.parametrize(
    ("step", "sqlite", "more", "reason"),
    [
        (RestoreStep.CHECK, SqliteRestoreFacts(unsupported="recoveryTarget"), {}, "UnsupportedByEngine"),
        (RestoreStep.STOP_APPLICATION, SqliteRestoreFacts(wrong_engine=True), {}, "WrongEngine"),
        (RestoreStep.STOP_APPLICATION, SqliteRestoreFacts(free_bytes=99), {"size": 100}, "NoRoom"),
        (RestoreStep.CLOSE, IN_USE, {"now": NOW + timedelta(minutes=6)}, "DatabaseInUse"),
        (RestoreStep.CLOSE, SqliteRestoreFacts(), {"target": None}, "TargetDeleted"),
    ],
)
def test_failures(step: RestoreStep, sqlite: SqliteRestoreFacts, more: dict[str, object], reason: str) -> None:
    plan = plan_restore(facts(Mode.IN_PLACE, step, sqlite=sqlite, **more))
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, reason)
