"""Times and cron expressions are accepted as people type them, and the controller can read what the API accepts."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from pydantic import ValidationError

from matriarch.api.backup.drill import Drill
from matriarch.api.backup.schedule import BackupScheduleSpec
from matriarch.api.model import refusals
from matriarch.api.restore import RecoveryTarget, RestoreStore
from matriarch.controller.schedule.cron import MACROS, run_times

NOW = datetime(2026, 3, 1, 14, 5, tzinfo=UTC)


@pytest.mark.parametrize(
    "text",
    ["2026-03-01T14:05:00Z", "2026-03-01 14:05:00+00", "2026-03-01 19:35:00.000+05:30", "2026-03-01 06:05:00-0800"],
)
def test_times_as_psql_prints_them(text: str) -> None:
    for accepted in (RecoveryTarget(time=text).time, RestoreStore(as_of=text).as_of):
        assert datetime.fromisoformat(accepted) == NOW


def test_a_time_needs_a_zone() -> None:
    with pytest.raises(ValidationError):
        RecoveryTarget(time="2026-03-01 14:05:00")


@pytest.mark.parametrize("macro", [*MACROS, "@Daily"])
def test_cron_macros(macro: str) -> None:
    assert refusals(BackupScheduleSpec(cluster="shop", cron=macro, drill=Drill(cron=macro))) == []
    assert run_times(macro, "UTC", NOW).next > NOW


def test_a_question_mark_is_named_as_the_fault() -> None:
    (refusal,) = refusals(BackupScheduleSpec(cluster="shop", cron="0 2 ? * *"))
    assert "?" in refusal
