"""RPO and RTO objectives, compared with the current exposure to data loss and with drill measurements."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.api.cluster.objectives import Objectives, seconds
from matriarch.decide.backup.objectives import DrillMeasurement, ObjectiveFacts, check_objectives, exposure

NOW = datetime(2026, 3, 10, 12, tzinfo=UTC)
GOOD = DrillMeasurement(schedule="nightly", finished=NOW, passed=True, rto=100.0, rpo=60.0)


def facts(**given: Any) -> ObjectiveFacts:
    base: dict[str, Any] = {
        "now": NOW,
        "rpo": 300,
        "rto": 900,
        "covered_until": NOW - timedelta(hours=10),
        "archive": True,
        "archive_works": True,
        "archive_waits": 0,
        "drills": (GOOD,),
    }
    return ObjectiveFacts(**{**base, **given})


@pytest.mark.parametrize(
    ("given", "status", "reason"),
    [
        pytest.param({}, "True", "Met", id="met"),
        pytest.param({"archive_waits": 400}, "False", "RpoMissed", id="archive backlog"),
        pytest.param({"archive_works": False}, "False", "RpoMissed", id="the archive does not work"),
        pytest.param({"archive": False}, "False", "RpoMissed", id="backups alone, ten hours old"),
        pytest.param({"archive": False, "covered_until": None}, "False", "RpoMissed", id="no backup"),
        pytest.param({"archive": False, "covered_until": NOW - timedelta(minutes=4)}, "True", "Met", id="a new backup"),
        pytest.param({"rpo": 30}, "False", "RpoMissed", id="RPO below what archiving can achieve"),
        pytest.param({"rpo": None, "archive": False, "covered_until": None}, "True", "Met", id="only an RTO"),
        pytest.param({"drills": ()}, "Unknown", "NotDrilled", id="nothing measured"),
        pytest.param(
            {"drills": (DrillMeasurement(schedule="n", finished=NOW, passed=False),)},
            "False",
            "DrillFailed",
            id="the only drill failed",
        ),
        pytest.param({"rto": 60}, "False", "RtoMissed", id="too slow"),
        pytest.param(
            {
                "rto": 60,
                "rpo": None,
                "drills": (
                    GOOD,
                    DrillMeasurement(schedule="files", finished=NOW - timedelta(days=1), passed=True, rto=20.0),
                ),
            },
            "True",
            "Met",
            id="another schedule restores faster",
        ),
        pytest.param(
            {"drills": (DrillMeasurement(schedule="n", finished=NOW, passed=True, rto=1.0, rpo=4000.0),)},
            "False",
            "RpoMissed",
            id="drill restored stale data",
        ),
    ],
)
def test_objectives_status_and_reason(given: dict[str, Any], status: str, reason: str) -> None:
    found = check_objectives(facts(**given))
    assert (found.status, found.reason) == (status, reason)


@given(st.integers(0, 10**6), st.integers(0, 10**6), st.booleans(), st.booleans())
def test_exposure_is_at_least_the_archive_backlog_or_the_backup_age(
    age: int, waits: int, archive: bool, works: bool
) -> None:
    created_at = NOW - timedelta(seconds=age)
    lost = exposure(facts(covered_until=created_at, archive=archive, archive_works=works, archive_waits=waits))
    assert lost is not None
    assert lost >= (waits if archive and works else age)


@given(st.integers(0, 10**5), st.integers(1, 10**5))
def test_messages_do_not_change_with_the_clock(age: int, later: int) -> None:
    overdue = facts(archive=False, covered_until=NOW - timedelta(days=30))
    two = facts(archive=False, covered_until=NOW - timedelta(days=30), now=NOW + timedelta(seconds=age + later))
    assert check_objectives(overdue).message == check_objectives(two).message, (
        "the status would be written all the time"
    )


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("critical", 900),
        ("important", 3600),
        ("non-critical", 14_400),
        ("user-data", 300),
        ("project-data", 900),
        ("analytics", 3600),
        ("90s", 90),
        ("30m", 1800),
        ("4h", 14_400),
        ("2d", 172_800),
    ],
)
def test_presets_and_durations_convert_to_seconds(text: str, value: int) -> None:
    assert seconds(text) == value


@pytest.mark.parametrize("text", ["", "soon", "0m", "-5m", "5", "5w", "m", "1.5h", "critical "])
def test_invalid_objective_is_rejected(text: str) -> None:
    for field in ("rpo", "rto"):
        with pytest.raises(ValueError, match=field):
            Objectives.model_validate({field: text})


@pytest.mark.parametrize("missing", [{"drills": ()}, {"archive": False, "covered_until": None}])
def test_the_advice_names_a_schedule_that_already_exists(missing: dict[str, Any]) -> None:
    result = check_objectives(facts(**missing, schedule="hourly", drill_schedule="hourly"))
    assert "hourly" in result.message
    assert result.reason == check_objectives(facts(**missing)).reason
