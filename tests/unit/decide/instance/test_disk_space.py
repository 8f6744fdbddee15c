"""A filling volume: when writes stop and resume, how the ballast is used, and which replica takes over."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance import disk_space
from matriarch.decide.instance.disk_space import GB, MB, Space, update_space
from matriarch.postgres.lsn import SEGMENT_SIZE

SIZES = st.integers(200 * MB, 20000 * GB)


@given(SIZES)
def test_thresholds_are_ordered_for_every_volume_size(total: int) -> None:
    assert 2 * SEGMENT_SIZE <= disk_space.ballast(total) <= max(total // 6, 2 * SEGMENT_SIZE)
    assert 2 * SEGMENT_SIZE <= disk_space.full_below(total) < disk_space.enough_above(total) < total // 2
    assert disk_space.ballast(total) <= 512 * MB


@given(SIZES, st.lists(st.floats(0, 1), min_size=1, max_size=30))
def test_writes_stop_when_full_and_resume_only_above_a_higher_threshold(total: int, shares: list[float]) -> None:
    space = Space()
    for share in shares:
        before = space
        space = update_space(space, total, int(total * share), disk_space.ballast(total))
        if space.free_bytes < disk_space.full_below(total):
            assert space.writes_stopped
        if space.free_bytes >= disk_space.enough_above(total):
            assert not space.writes_stopped
        if before.writes_stopped and not space.writes_stopped:
            assert space.free_bytes >= disk_space.enough_above(total)
        if space.writes_stopped and not before.writes_stopped:
            assert space.free_bytes < disk_space.full_below(total)


@given(SIZES, st.floats(0, 1), st.booleans())
def test_ballast_does_not_flap_between_created_and_released(total: int, share: float, ended: bool) -> None:
    without = update_space(Space(), total, int(total * share), 0)
    if disk_space.should_recreate_ballast(without):
        ballast = disk_space.ballast(total)
        with_ballast = update_space(without, total, without.free_bytes - ballast, ballast)
        assert not disk_space.should_release_ballast(with_ballast, ended=ended, leads=True)
        assert not with_ballast.writes_stopped
        assert not disk_space.should_recreate_ballast(with_ballast)


@given(SIZES, st.floats(0, 0.5))
def test_released_ballast_does_not_count_as_free_space_for_writes(total: int, share: float) -> None:
    """That space is reserved for starting PostgreSQL on a completely full volume."""
    ballast = disk_space.ballast(total)
    full = update_space(Space(), total, SEGMENT_SIZE - 1, ballast)
    assert full.writes_stopped
    free = SEGMENT_SIZE - 1 + ballast + int(total * share)
    assert update_space(full, total, free, 0).writes_stopped is (free - ballast < disk_space.enough_above(total))


@pytest.mark.parametrize(
    ("free", "ended", "leads", "released"),
    [
        (40, False, True, False),
        (40, True, True, False),
        (20, False, True, False),
        (20, True, False, True),
        (15, False, True, True),
        (15, False, False, False),
        (15, True, False, True),
    ],
)
def test_ballast_is_released_only_when_the_volume_is_nearly_full(
    free: int, ended: bool, leads: bool, released: bool
) -> None:
    space = update_space(Space(), 300 * MB, free * MB, 32 * MB)
    assert disk_space.should_release_ballast(space, ended=ended, leads=leads) is released
    assert not disk_space.should_release_ballast(
        update_space(Space(), 300 * MB, free * MB, 0), ended=ended, leads=leads
    )


@given(SIZES, st.floats(0, 1))
def test_standby_receives_wal_for_longer_than_a_primary_accepts_writes(total: int, share: float) -> None:
    space = update_space(Space(), total, int(total * share), 0)
    if not disk_space.should_receive_wal(True, space):
        assert space.writes_stopped
        assert not disk_space.should_receive_wal(False, space)
    if not space.writes_stopped:
        assert disk_space.should_receive_wal(True, space)
        assert disk_space.should_receive_wal(False, space)


@pytest.mark.parametrize(
    ("total", "free", "seconds"),
    [
        (236 * MB, 200 * MB, 1.0),
        (236 * MB, 100 * MB, 0.2),
        (236 * MB, 0, 0.2),
        (100 * GB, 50 * GB, 2.0),
        (100 * GB, 14 * GB, 1.5),
        (100 * GB, 8 * GB, 1.0),
        (100 * GB, 7 * GB, 0.2),
        (0, 0, 0.2),
    ],
)
def test_poll_interval_shrinks_as_the_volume_fills(total: int, free: int, seconds: float) -> None:
    assert disk_space.poll_interval(Space(total, free)) == seconds


def test_unmeasured_volume_triggers_nothing() -> None:
    assert not disk_space.should_release_ballast(Space(), ended=True, leads=True)
    assert disk_space.should_receive_wal(True, Space())
    assert disk_space.should_receive_wal(False, Space())
    assert not disk_space.should_recreate_ballast(Space())
    assert not Space().writes_stopped


def test_successor_is_the_replica_with_the_most_free_space_if_sufficient() -> None:
    full = update_space(Space(), 300 * MB, 20 * MB, 0)
    some = update_space(Space(), 300 * MB, 130 * MB, 32 * MB)
    more = update_space(Space(), 1000 * MB, 600 * MB, 0)
    assert disk_space.successor({"orders-2": full, "orders-3": None}) is None
    assert disk_space.successor({"orders-2": some, "orders-3": full}) == "orders-2"
    assert disk_space.successor({"orders-2": some, "orders-3": more}) == "orders-3"
    assert disk_space.successor({"orders-2": update_space(Space(), 300 * MB, 100 * MB, 0)}) is None, (
        "it would be full soon, too"
    )
    assert disk_space.successor({"orders-2": Space()}) is None
    assert disk_space.successor({}) is None


def test_released_ballast_does_not_make_a_replica_the_successor() -> None:
    assert disk_space.successor({"orders-2": Space(960 * MB, 150 * MB, ballast_bytes=48 * MB)}) == "orders-2"
    assert disk_space.successor({"orders-2": Space(960 * MB, 150 * MB, ballast_bytes=0)}) is None


def test_advice_reports_usage_and_the_fix() -> None:
    assert disk_space.advice(update_space(Space(), 300 * MB, 200 * MB, 0), leads=True) == ""
    stopped = disk_space.advice(update_space(Space(), 300 * MB, 20 * MB, 0), leads=True)
    assert "280 of 300 MiB" in stopped
    assert "spec.storage.size" in stopped
    assert "default_transaction_read_only" in stopped
    assert "default_transaction_read_only" not in disk_space.advice(
        update_space(Space(), 300 * MB, 20 * MB, 0), leads=False
    )
    assert "soon" in disk_space.advice(update_space(Space(), 300 * MB, 50 * MB, 32 * MB), leads=True)


@pytest.mark.parametrize(
    ("former", "total", "dropped"),
    [(0, GB, False), (4, GB, False), (5, GB, True), (3, GB // 4, False), (60, 100 * GB, False)],
)
def test_wal_of_old_timelines_is_dropped_above_a_sixteenth_of_the_volume(
    former: int, total: int, dropped: bool
) -> None:
    assert disk_space.should_drop_old_wal(former, total) is dropped


@given(SIZES, st.floats(0, 1), st.floats(0, 1), st.booleans())
def test_primary_waits_for_temporary_space_only_if_writes_would_resume(
    total: int, free: float, temporary: float, released: bool
) -> None:
    ballast = 0 if released else disk_space.ballast(total)
    space = Space(total, int(free * 2 * disk_space.ballast(total)), ballast, "ok", writes_stopped=True)
    freed = int(temporary * 2 * disk_space.enough_above(total))
    resumes = not update_space(space, total, space.free_bytes + freed, ballast).writes_stopped
    assert disk_space.recovers_by_itself(space, freed, 0.0) == resumes


def test_released_ballast_does_not_delay_the_switchover() -> None:
    total = 4 * GB
    space = update_space(
        update_space(Space(), total, 0, disk_space.ballast(total)), total, disk_space.ballast(total), 0
    )
    assert space.writes_stopped
    assert not disk_space.recovers_by_itself(space, 0, 0.0)


@given(SIZES, st.floats(0, 1), st.booleans())
def test_writes_are_reported_as_stopped_whenever_postgres_refuses_them(total, share, released):
    """This includes the first poll of a restarted agent, which finds the ballast released."""
    ballast = 0 if released else disk_space.ballast(total)
    free = int(share * (Space(total).reserved_bytes - ballast))
    assert update_space(Space(), total, free, ballast).writes_stopped


@given(SIZES)
def test_full_standby_resumes_streaming_with_its_ballast(total):
    full = update_space(Space(), total, 0, disk_space.ballast(total))
    assert disk_space.standby_needs_ballast(primary=full)
    released = update_space(full, total, full.ballast_bytes, 0)
    assert disk_space.should_receive_wal(False, released)


@given(SIZES)
def test_standby_keeps_its_ballast_while_the_primary_is_far_from_full(total):
    assert not disk_space.standby_needs_ballast(primary=Space(total, total // 2))


@given(SIZES)
def test_autovacuum_may_enter_the_reserve_but_stops_a_segment_before_queries_fail(total):
    at_reserve = update_space(Space(), total, Space(total).reserved_bytes - 1, 0)
    assert not disk_space.should_stop_autovacuum(at_reserve)
    assert disk_space.should_stop_autovacuum(update_space(at_reserve, total, 3 * SEGMENT_SIZE - 1, 0))


@pytest.mark.parametrize(("free", "stopped"), [(96, True), (112, False)])
def test_volume_that_was_full_between_two_polls_stops_writes_until_it_has_enough_space(free, stopped):
    before = update_space(Space(), 960 * MB, 100 * MB, 48 * MB)
    after = update_space(before, 960 * MB, free * MB, 0)
    assert after.writes_stopped is stopped
    assert update_space(after, 960 * MB, free * MB, 0).writes_stopped is stopped
