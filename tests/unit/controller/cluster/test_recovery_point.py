"""The value of `status.recoverableUntil`, and when it causes a status write."""

import pytest

from matriarch.controller.cluster.status import has_changed
from matriarch.decide.backup import recovery_point
from matriarch.decide.backup.recovery_point import MAX_LINK_LAG
from matriarch.decide.objects import parse_time

EARLY = "2026-03-01T01:00:00Z"
BACKUP = "2026-03-01T02:00:00Z"
LATE = "2026-03-01T03:00:00Z"
LATEST = "2026-03-01T04:00:00Z"
BACKED_UP = {"backup": {"coveredUntil": BACKUP}}


@pytest.mark.parametrize(
    ("status", "continuous", "expected"),
    [
        ({}, None, None),
        ({}, LATE, LATE),
        (BACKED_UP, None, BACKUP),
        (BACKED_UP, EARLY, BACKUP),
        (BACKED_UP, LATE, LATE),
    ],
)
def test_later_of_backup_and_continuous_changes_counts(status, continuous, expected):
    assert recovery_point.of_cluster(status, continuous) == expected
    assert recovery_point.of_shards({**status, "restorePoints": {"coveredUntil": continuous}}) == expected


def test_writer_that_is_furthest_behind_counts():
    writers = [{"recoverableUntil": LATE}, {"recoverableUntil": LATEST}]
    assert parse_time(recovery_point.of_writers(BACKED_UP, writers)) == parse_time(LATE) - MAX_LINK_LAG
    assert recovery_point.of_writers(BACKED_UP, [*writers, {}]) == BACKUP


def test_advancing_archive_causes_no_extra_write():
    before, after = ({"recoverableUntil": time, "recoveryWindow": {"until": time}} for time in (LATE, LATEST))
    assert not has_changed(before, after)


def test_new_backup_without_an_archive_is_written_at_once():
    assert has_changed({"recoverableUntil": EARLY}, {"recoverableUntil": BACKUP})
