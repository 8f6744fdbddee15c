"""When store maintenance runs, and how a cluster reports the expiry of its WAL archive."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.store_maintenance import (
    DAILY,
    MAX_FROZEN_TIME,
    MAX_PAUSE,
    OVERDUE_AFTER,
    Expiry,
    LastRun,
    MaintenanceFacts,
    due,
    expiry_verdict,
)

NOW = datetime(2026, 11, 25, tzinfo=UTC)
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
RAN = LastRun(started=NOW - HOUR, finished=NOW - 50 * MINUTE)
DENIED = replace(RAN, finished=NOW - 2 * MINUTE, inaccessible=True)
FACTS = MaintenanceFacts(now=NOW, filled=True, newest_backup=NOW - 2 * HOUR, busy=False, last=RAN)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        pytest.param({}, False, id="nothing new"),
        pytest.param({"last": None}, True, id="never run"),
        pytest.param({"last": None, "filled": False}, False, id="empty store"),
        pytest.param({"last": None, "busy": True}, False, id="first backup is running"),
        pytest.param({"newest_backup": NOW - MINUTE}, True, id="after a backup"),
        pytest.param({"newest_backup": NOW - MINUTE, "busy": True}, False, id="not during another operation"),
        pytest.param({"asked": True}, True, id="requested manually"),
        pytest.param({"last": replace(RAN, again=NOW + MINUTE)}, False, id="marked files still wait"),
        pytest.param({"last": replace(RAN, again=NOW)}, True, id="marked files are due"),
        pytest.param({"last": replace(RAN, started=NOW - DAILY)}, True, id="daily"),
        pytest.param({"last": replace(RAN, finished=None), "newest_backup": NOW}, False, id="already running"),
        pytest.param({"last": replace(RAN, failures=1), "newest_backup": NOW}, True, id="failed a while ago"),
        pytest.param({"last": replace(RAN, failures=9), "newest_backup": NOW}, False, id="repeated failures back off"),
        pytest.param({"last": replace(DENIED, failures=1)}, True, id="a short denial is checked again soon"),
        pytest.param({"last": replace(DENIED, failures=4)}, False, id="a long denial backs off"),
        pytest.param({"last": replace(RAN, failures=999, finished=NOW - MAX_PAUSE)}, True, id="backoff is bounded"),
        pytest.param({"last": replace(RAN, started=NOW + 9 * DAILY)}, True, id="clock was corrected"),
        pytest.param(
            {"busy": True, "last": replace(RAN, started=NOW - 9 * DAILY, finished=NOW - OVERDUE_AFTER)},
            True,
            id="starved",
        ),
    ],
)
def test_maintenance_runs_only_when_due(change: dict[str, Any], expected: bool) -> None:
    assert due(replace(FACTS, **change)) is expected


@given(
    st.builds(
        LastRun,
        started=st.integers(0, 4 * 365 * 86400).map(lambda seconds: NOW + timedelta(seconds=seconds)),
        finished=st.none() | st.just(NOW),
        again=st.none(),
        failures=st.integers(0, 10**6),
    ),
    st.booleans(),
)
def test_finished_run_is_followed_by_another_within_two_and_a_half_days(last: LastRun, busy: bool) -> None:
    later = max(last.started, NOW) + OVERDUE_AFTER + MAX_PAUSE
    facts = replace(FACTS, now=later, last=replace(last, finished=max(last.started, NOW)), busy=busy)
    assert due(facts)
    assert not due(replace(facts, last=replace(last, finished=None)))


EXPIRY = Expiry(now=NOW, automatic=True, ran=True, outcome="3 files stay.")


@pytest.mark.parametrize(
    ("change", "status", "reason"),
    [
        ({}, "True", "Expiring"),
        ({"ran": False}, "Unknown", "NotYetRun"),
        ({"automatic": False}, "True", "ByHand"),
        ({"frozen": "No.", "frozen_since": NOW - HOUR}, "True", "Waiting"),
        ({"frozen": "No.", "frozen_since": NOW - MAX_FROZEN_TIME}, "False", "Frozen"),
        ({"frozen": "No."}, "True", "Waiting"),
        ({"failures": 1, "error": "away"}, "True", "Expiring"),
        ({"failures": 3, "error": "away"}, "False", "ExpiryFailed"),
        ({"failures": 1, "error": "away", "ran": False}, "False", "ExpiryFailed"),
    ],
)
def test_expiry_status_and_reason(change: dict[str, Any], status: str, reason: str) -> None:
    found = expiry_verdict(replace(EXPIRY, **change))
    assert found[:2] == (status, reason)
    assert found[2]
