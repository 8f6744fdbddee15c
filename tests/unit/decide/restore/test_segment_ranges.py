"""Ranges of segments behave like the dictionary that they replace, and no recovery passes a gap unnoticed."""

import random
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.restore.pitr import LATEST, Archive, Route, Target, route
from matriarch.decide.restore.recovery_window import BaseBackup, IdleRecord, timeline_at
from matriarch.decide.restore.segment_ranges import SegmentRanges
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name
from matriarch.postgres.timeline import Switch

SEGMENTS = st.lists(st.tuples(st.integers(1, 3), st.integers(0, 8)))


def hour(number):
    return datetime(2026, 3, 1, tzinfo=UTC) + timedelta(hours=number)


@given(SEGMENTS, SEGMENTS, st.integers(0, 8), st.integers(0, 8))
def test_ranges_equal_a_dictionary_in_any_order_of_listing(added, removed, second, third):
    ranges = SegmentRanges()
    expected = {}
    for count, key in enumerate(added):
        assert ranges.add(*key, hour(count)) == (key not in expected)
        expected.setdefault(key, hour(count))
    assert list(ranges.items()) == sorted(expected.items())
    assert ranges.without(removed) == {key: time for key, time in expected.items() if key not in removed}
    begins = [(1, 0), (2, second), (3, third)]
    assert set(ranges.select(ranges.along(begins, 0))) == {(t, n) for t, n in expected if t == timeline_at(begins, n)}


def test_latest_upload_of_any_part():
    chance = random.Random(1)
    times = [hour(chance.randrange(10**6)) for _ in range(1100)]
    ranges = SegmentRanges.of({(1, number): time for number, time in enumerate(times)})
    for _ in range(300):
        first, end = sorted(chance.sample(range(1101), 2))
        assert ranges.latest_upload(ranges.ranges[0].part(first, end)) == max(times[first:end])


BASE = BaseBackup(id="base", timeline=1, stop=2 * SEGMENT_SIZE + 100, finished=hour(1))
HISTORIES = {2: (Switch(2, 1, 6 * SEGMENT_SIZE + 100),)}
PATH = [(1, 2), (1, 3), (1, 4), (1, 5), (2, 6), (2, 7), (2, 8)]
TARGETS = [LATEST, Target("time", hour(8.5).isoformat()), Target("lsn", format_lsn(8 * SEGMENT_SIZE + 1))]


def name(segment):
    return segment_name(segment[0], segment[1] * SEGMENT_SIZE)


@pytest.mark.parametrize("gap", PATH)
@pytest.mark.parametrize("target", TARGETS)
def test_a_target_after_a_gap_is_refused_with_its_name(gap, target):
    segments = {key: hour(key[1]) for key in PATH if key != gap}
    archive = Archive(histories=HISTORIES, segments=segments, idle=IdleRecord(name((2, 9)), hour(9)))
    assert name(gap) in route(BASE, archive, target, torn=True).message
    assert route(BASE, archive, Target("name", "later")).lacks == name(gap)


@pytest.mark.parametrize("gap", PATH[:4])
def test_a_gap_is_found_before_the_new_timeline_has_any_wal(gap):
    archive = Archive(histories=HISTORIES, segments={key: hour(key[1]) for key in PATH[:4] if key != gap})
    assert name(gap) in route(BASE, archive, LATEST).message
    after_disaster = route(BASE, archive, LATEST, torn=True)
    assert name(gap) in (after_disaster.lacks if isinstance(after_disaster, Route) else after_disaster.message)
