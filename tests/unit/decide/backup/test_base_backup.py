"""When the backup after a restore is repeated."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.backup.base_backup import MAX_ATTEMPTS, Attempt, next_attempt

NOW = datetime(2026, 3, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("minutes_since_failure", "expected"),
    [
        ({}, 1),
        ({1: None}, None),
        ({1: 0}, None),
        ({1: 1}, 2),
        ({1: 9, 3: 3}, None),
        ({3: 4}, 4),
        ({MAX_ATTEMPTS: 9999}, None),
    ],
)
def test_next_attempt(minutes_since_failure: dict[int, int | None], expected: int | None) -> None:
    attempts = [
        Attempt(number=number, failed_at=None if minutes is None else NOW - timedelta(minutes=minutes))
        for number, minutes in minutes_since_failure.items()
    ]
    assert next_attempt(attempts, NOW) == expected


@pytest.mark.parametrize(
    ("minutes_since_backup", "expected"),
    [([0], None), ([1], 2), ([9, 1], None), ([9, 2], 3), ([9000] * 20, 21), ([300] * 12, None), ([400] * 12, 13)],
)
def test_a_backup_that_is_lost_again_is_replaced_at_a_limited_rate(minutes_since_backup, expected):
    attempts = [
        Attempt(number=number, failed_at=None, lost_since=NOW - timedelta(minutes=minutes))
        for number, minutes in enumerate(minutes_since_backup, 1)
    ]
    assert next_attempt(attempts, NOW) == expected


def test_earlier_losses_do_not_use_up_the_attempts():
    lost = Attempt(number=MAX_ATTEMPTS, failed_at=None, lost_since=NOW - timedelta(days=9))
    failed = Attempt(number=MAX_ATTEMPTS + 1, failed_at=NOW - timedelta(minutes=1))
    assert next_attempt([lost, failed], NOW) == MAX_ATTEMPTS + 2
