"""The stated time and the choice of `latest` come from the same ranges."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.recovery.ranges import Method, Range, Rollback, choose_latest, passed_over, stated_time


def at(minute):
    return datetime(2026, 3, 1, tzinfo=UTC) + timedelta(minutes=minute)


def until(minute, method=Method.LOGICAL, **more):
    return Range(method=method, store="disk", last=at(minute), **more)


TIMES = st.integers(0, 20).map(at)
FAULTS = st.sampled_from(["", "", "It is damaged."])
RANGES = st.builds(
    Range, method=st.sampled_from(Method), store=st.sampled_from(["disk", "s3"]), last=TIMES, defect=FAULTS, gap=FAULTS
)
INVENTORIES = st.lists(RANGES, max_size=6)


@pytest.mark.parametrize(
    ("ranges", "method"),
    [
        ([until(1), until(2, Method.PHYSICAL)], Method.PHYSICAL),
        ([until(3), until(2, Method.STREAM)], Method.LOGICAL),
        ([until(3, defect="It failed a drill."), until(2, Method.STREAM)], Method.STREAM),
        ([until(2), until(2, Method.STREAM)], Method.STREAM),
    ],
)
def test_the_method_that_reaches_furthest_wins(ranges, method):
    assert choose_latest(ranges).method is method


@settings(max_examples=1000, derandomize=True)
@given(INVENTORIES)
def test_latest_reaches_the_stated_time_and_nothing_usable_is_later(ranges):
    chosen = choose_latest(ranges)
    usable = [each.last for each in ranges if not each.defect]
    assert stated_time(ranges) == max(usable, default=None)
    if usable:
        assert (chosen.last, chosen.defect) == (max(usable), "")
        assert passed_over(ranges, chosen) == [each for each in ranges if each.last > chosen.last]


@settings(max_examples=1000, derandomize=True)
@given(INVENTORIES, TIMES)
def test_a_writer_is_believed_only_while_the_stores_show_no_gap(ranges, written):
    stored = stated_time(ranges)
    stated = stated_time(ranges, written_until=written)
    if stored is None or any(each.gap for each in ranges):
        assert stated == stored
    else:
        assert stated == max(stored, written)


@settings(max_examples=1000, derandomize=True)
@given(INVENTORIES, TIMES, TIMES)
def test_no_time_that_a_rollback_has_left_is_stated(ranges, to, rolled_back_at):
    stated = stated_time(ranges, rollback=Rollback(to, rolled_back_at))
    assert stated in (None, stated_time(ranges))
    if (usual := stated_time(ranges)) is not None:
        assert (stated is None) == (to < usual < rolled_back_at)
