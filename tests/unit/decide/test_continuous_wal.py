from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.continuous_wal import Coverage, WalSample, is_base_due, retained_wal_limit, slot_position
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.postgres.lsn import SEGMENT_SIZE

NOW = datetime(2027, 1, 2, tzinfo=UTC)


def sample(second: int, snapshot: str, segment: int, offset: int = 1000) -> WalSample:
    lsn = segment * SEGMENT_SIZE + offset
    return WalSample(NOW + timedelta(seconds=second), snapshot, lsn, lsn)


def coverage_of(first: WalSample, *later: WalSample) -> Coverage:
    coverage = Coverage(first)
    for each in later:
        coverage.add(each)
    return coverage


def test_open_segment_may_have_commits_from_before_the_first_sample():
    coverage = coverage_of(sample(0, "a", 1), sample(1, "a", 1))
    assert coverage.complete_until(SEGMENT_SIZE) is None
    assert coverage.has_open_commits(SEGMENT_SIZE)


def test_empty_open_segment_has_no_commits():
    coverage = coverage_of(sample(0, "a", 1, offset=40))
    assert coverage.complete_until(SEGMENT_SIZE) == NOW
    assert not coverage.has_open_commits(SEGMENT_SIZE)


@pytest.mark.parametrize(("snapshot", "second", "has_commits"), [("b", 9, False), ("c", 1, True)])
def test_time_advances_until_a_transaction_ends(snapshot, second, has_commits):
    coverage = coverage_of(sample(0, "a", 1), sample(1, "b", 1), sample(9, snapshot, 2))
    assert coverage.complete_until(2 * SEGMENT_SIZE) == NOW + timedelta(seconds=second)
    assert coverage.has_open_commits(2 * SEGMENT_SIZE) == has_commits


@given(st.lists(st.tuples(st.booleans(), st.integers(48, SEGMENT_SIZE)), min_size=1), st.integers(0, 20))
def test_complete_time_never_passes_a_commit_that_is_not_archived(steps, archived_segments):
    archived = archived_segments * SEGMENT_SIZE
    coverage = Coverage(WalSample(NOW, "0", 1000, 1000))
    lsn = 1000
    commits = []
    for second, (is_commit, length) in enumerate(steps, 1):
        lsn += length + (48 if (lsn + length) % SEGMENT_SIZE <= 40 else 0)  # No record ends in a segment's header.
        time = NOW + timedelta(seconds=second)
        commits += [(time, lsn)] if is_commit else []
        coverage.add(WalSample(time, str(len(commits)), lsn, lsn))
    until = coverage.complete_until(archived)
    assert until is None or all(end <= archived for time, end in commits if time <= until)


@pytest.mark.parametrize(("flushed", "held_from"), [(10, 10), (14, 10), (15, 15), (500, 500)])
def test_slot_is_given_up_beyond_the_limit(flushed, held_from):
    position = slot_position(10 * SEGMENT_SIZE, flushed * SEGMENT_SIZE, limit=4 * SEGMENT_SIZE)
    assert position == held_from * SEGMENT_SIZE


@pytest.mark.parametrize(
    ("hours_old", "connected_from", "archived", "is_due"),
    [
        ([], 0, 0, True),
        ([0.5], 10, 12, False),
        ([0.5], 11, 12, True),  # a gap
        ([0.1, 0.2, 0.9], 11, 12, False),  # a gap after several others
        ([0.1, 0.2, 1.1], 11, 12, True),
        ([23], 10, 9000, False),
        ([25], 10, 9000, True),
        ([167], 10, 12, False),
        ([169], 10, 12, True),
    ],
)
def test_base_backup_is_due(hours_old, connected_from, archived, is_due):
    stop = 10 * SEGMENT_SIZE + 100
    bases = [BaseBackup(id="b", timeline=1, stop=stop, finished=NOW - timedelta(hours=age)) for age in hours_old]
    assert is_base_due(bases, connected_from * SEGMENT_SIZE, archived * SEGMENT_SIZE, NOW) == is_due


@pytest.mark.parametrize(("free", "limit"), [(None, 1024), (4096, 1024), (300, 300), (0, 64)])
def test_wal_that_waits_for_a_full_store_is_limited_by_its_free_space(free, limit):
    assert retained_wal_limit(1024 << 20, free and free << 20) == limit << 20
