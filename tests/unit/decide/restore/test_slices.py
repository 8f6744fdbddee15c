"""How far slices extend a recovery, and what they show about gaps."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.wal_archive.names import SliceName, parse_slice
from matriarch.decide.restore.pitr import LATEST, Archive, Route, Target, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.restore.segment_ranges import SegmentRanges
from matriarch.decide.restore.slices import Slice, join_slices
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch

START = datetime(2027, 1, 1, tzinfo=UTC)
BASE = BaseBackup(id="base", timeline=1, stop=2 * SEGMENT_SIZE + 200, finished=START)
OPEN = 4 * SEGMENT_SIZE


def at(seconds):
    return START + timedelta(seconds=seconds)


def part(start, end, seconds):
    return Slice(1, OPEN + start, OPEN + end, at(seconds))


CHAIN = [part(0, 104, 15), part(104, 304, 30), part(304, 304, 66)]


def archive(slices, numbers=(2, 3), histories=None):
    segments = SegmentRanges.of({(1, number): at(1) for number in numbers})
    segments.slices = list(slices)
    return Archive(histories=histories or {}, segments=segments)


def test_recovery_reaches_the_time_of_the_last_slice():
    target = Target("time", at(66).isoformat())
    found = route(BASE, archive(CHAIN), target)
    assert (found.end, found.until, found.lacks) == (OPEN + 304, at(66), "")
    assert found.is_complete_at(target)
    assert found.has_wal_after(OPEN + 104)
    assert route(BASE, archive(CHAIN), Target("time", at(67).isoformat())).reason == "TargetTooLate"


@pytest.mark.parametrize("middle", [[], [replace(CHAIN[1], is_damaged=True)]])
def test_lost_slice_ends_the_recovery_until_it_is_stored_again(middle):
    slices = [CHAIN[0], *middle, CHAIN[2]]
    assert route(BASE, archive(slices), LATEST, torn=True).reason == "WalMissing"
    assert route(BASE, archive(slices), Target("time", at(15).isoformat())).end == OPEN + 104
    assert route(BASE, archive([*slices, part(104, 400, 70)]), LATEST).end == OPEN + 400


def test_slices_never_bridge_a_gap():
    assert route(BASE, archive(CHAIN, numbers=[2]), LATEST, torn=True).reason == "WalMissing"
    before_gap = route(BASE, archive(CHAIN, numbers=[2, 3, 5]), LATEST, torn=True)
    assert before_gap.end == OPEN + 304
    assert before_gap.lacks == "000000010000000000000004"


@pytest.mark.parametrize(("fork", "end", "seconds"), [(400, 304, 66), (304, 304, 66), (200, 200, 15), (0, 0, 1)])
def test_new_timeline_without_wal_has_the_slices_before_its_fork(fork, end, seconds):
    history = (Switch(timeline=2, parent=1, lsn=OPEN + fork),)
    found = route(BASE, archive(CHAIN, histories={2: history}), LATEST)
    assert isinstance(found, Route)
    assert (found.timeline, found.end, found.until) == (2, OPEN + end, at(seconds))


@given(st.lists(st.tuples(st.integers(0, 12), st.integers(0, 6), st.booleans()), max_size=10), st.integers(0, 20))
def test_joined_slices_cover_exactly_what_the_intact_ones_reach(drawn, fork):
    slices = [replace(part(start, start + size, start + size), is_damaged=is_bad) for start, size, is_bad in drawn]
    found = join_slices(slices, 1, 4, [Switch(timeline=2, parent=1, lsn=OPEN + fork)])

    def covered(by):
        lsns = {lsn for each in by if not each.is_damaged for lsn in range(each.start, each.end)}
        return next(lsn for lsn in range(OPEN, OPEN + 21) if lsn not in lsns or lsn == OPEN + fork)

    assert found.end == covered(slices) == covered(found.slices)
    assert found.until is None or found.until <= at(found.end - OPEN)


def test_name_has_the_whole_slice():
    each = replace(CHAIN[1], until=at(30.000001))
    name = SliceName.of(each)
    assert name.key(encrypted=True) == (
        "open/00000001/000000010000000000000004.000068-000130-20270101T000030.000001Z.zst.enc"
    )
    assert parse_slice(name.text).part == each
    assert parse_slice(name.text.replace("0101T", "0199T")) is None
