"""A volume that fills: when writes stop and go on, what the ballast does, and who takes over."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance import disk_space
from matriarch.decide.instance.disk_space import GB, MB, Space, update_space
from matriarch.postgres.lsn import SEGMENT_SIZE

SIZES = st.integers(200 * MB, 20000 * GB)


@given(SIZES)
def test_the_limits_leave_each_other_room_on_every_volume(total: int) -> None:
    assert 2 * SEGMENT_SIZE <= disk_space.ballast(total) <= max(total // 6, 2 * SEGMENT_SIZE)
    assert 2 * SEGMENT_SIZE <= disk_space.full_below(total) < disk_space.enough_above(total) < total // 2
    assert disk_space.ballast(total) <= 512 * MB


@given(SIZES, st.lists(st.floats(0, 1), min_size=1, max_size=30))
def test_writes_stop_when_full_and_go_on_only_with_room_to_spare(total: int, shares: list[float]) -> None:
    now = Space()
    for share in shares:
        before = now
        now = update_space(now, total, int(total * share), disk_space.ballast(total))
        if now.free_bytes < disk_space.full_below(total):
            assert now.writes_stopped
        if now.free_bytes >= disk_space.enough_above(total):
            assert not now.writes_stopped
        if before.writes_stopped and not now.writes_stopped:
            assert now.free_bytes >= disk_space.enough_above(total)
        if now.writes_stopped and not before.writes_stopped:
            assert now.free_bytes < disk_space.full_below(total)


@given(SIZES, st.floats(0, 1), st.booleans())
def test_the_ballast_is_not_made_and_released_in_turn(total: int, share: float, ended: bool) -> None:
    without = update_space(Space(), total, int(total * share), 0)
    if disk_space.should_recreate_ballast(without):
        wanted = disk_space.ballast(total)
        made = update_space(without, total, without.free_bytes - wanted, wanted)
        assert not disk_space.should_release_ballast(made, ended=ended, leads=True)
        assert not made.writes_stopped
        assert not disk_space.should_recreate_ballast(made)


@given(SIZES, st.floats(0, 0.5))
def test_a_released_ballast_is_no_room_to_write(total: int, share: float) -> None:
    """It is what PostgreSQL starts by when the volume is full to the last byte."""
    wanted = disk_space.ballast(total)
    full = update_space(Space(), total, SEGMENT_SIZE - 1, wanted)
    assert full.writes_stopped
    free = SEGMENT_SIZE - 1 + wanted + int(total * share)
    assert update_space(full, total, free, 0).writes_stopped is (free - wanted < disk_space.enough_above(total))


@pytest.mark.parametrize(
    ("free", "ended", "leads", "gone"),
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
def test_when_the_ballast_goes(free: int, ended: bool, leads: bool, gone: bool) -> None:
    now = update_space(Space(), 300 * MB, free * MB, 32 * MB)
    assert disk_space.should_release_ballast(now, ended=ended, leads=leads) is gone
    assert not disk_space.should_release_ballast(
        update_space(Space(), 300 * MB, free * MB, 0), ended=ended, leads=leads
    )


@given(SIZES, st.floats(0, 1))
def test_a_standby_goes_on_for_longer_than_a_primary_writes(total: int, share: float) -> None:
    now = update_space(Space(), total, int(total * share), 0)
    if not disk_space.should_receive_wal(True, now):
        assert now.writes_stopped
        assert not disk_space.should_receive_wal(False, now)
    if not now.writes_stopped:
        assert disk_space.should_receive_wal(True, now)
        assert disk_space.should_receive_wal(False, now)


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
def test_a_volume_that_gets_full_is_looked_at_more_often(total: int, free: int, seconds: float) -> None:
    assert disk_space.poll_interval(Space(total, free)) == seconds


def test_an_unseen_volume_changes_nothing() -> None:
    assert not disk_space.should_release_ballast(Space(), ended=True, leads=True)
    assert disk_space.should_receive_wal(True, Space())
    assert disk_space.should_receive_wal(False, Space())
    assert not disk_space.should_recreate_ballast(Space())
    assert not Space().writes_stopped


def test_the_replica_with_the_most_room_takes_over_if_that_is_enough() -> None:
    full = update_space(Space(), 300 * MB, 20 * MB, 0)
    some = update_space(Space(), 300 * MB, 130 * MB, 0)
    more = update_space(Space(), 1000 * MB, 600 * MB, 0)
    assert disk_space.successor({"orders-2": full, "orders-3": None}) is None
    assert disk_space.successor({"orders-2": some, "orders-3": full}) == "orders-2"
    assert disk_space.successor({"orders-2": some, "orders-3": more}) == "orders-3"
    assert disk_space.successor({"orders-2": update_space(Space(), 300 * MB, 100 * MB, 0)}) is None, (
        "it would be full soon, too"
    )
    assert disk_space.successor({"orders-2": Space()}) is None
    assert disk_space.successor({}) is None


def test_people_are_told_what_to_do() -> None:
    assert disk_space.advice(update_space(Space(), 300 * MB, 200 * MB, 0), leads=True) == ""
    stopped = disk_space.advice(update_space(Space(), 300 * MB, 20 * MB, 0), leads=True)
    assert "280 of 300 MiB" in stopped
    assert "spec.storage.size" in stopped
    assert "default_transaction_read_only" in stopped
    assert "default_transaction_read_only" not in disk_space.advice(
        update_space(Space(), 300 * MB, 20 * MB, 0), leads=False
    )
    assert "soon" in disk_space.advice(update_space(Space(), 300 * MB, 50 * MB, 0), leads=True)


@pytest.mark.parametrize(
    ("former", "total", "sheds"),
    [(0, GB, False), (4, GB, False), (5, GB, True), (3, GB // 4, False), (60, 100 * GB, False)],
)
def test_wal_of_former_timelines_goes_where_it_takes_a_sixteenth_of_the_volume(
    former: int, total: int, sheds: bool
) -> None:
    assert disk_space.should_drop_old_wal(former, total) is sheds


@given(SIZES, st.floats(0, 1), st.floats(0, 1), st.booleans())
def test_a_primary_waits_only_for_room_with_which_writes_would_go_on(
    total: int, free: float, temporary: float, released: bool
) -> None:
    kept = 0 if released else disk_space.ballast(total)
    now = Space(total, int(free * 2 * disk_space.ballast(total)), kept, "ok", writes_stopped=True)
    gone = int(temporary * 2 * disk_space.enough_above(total))
    goes_on = not update_space(now, total, now.free_bytes + gone, kept).writes_stopped
    assert disk_space.recovers_by_itself(now, gone, 0.0) == goes_on


def test_the_room_of_a_released_ballast_does_not_put_off_the_hand_over() -> None:
    total = 4 * GB
    now = update_space(update_space(Space(), total, 0, disk_space.ballast(total)), total, disk_space.ballast(total), 0)
    assert now.writes_stopped
    assert not disk_space.recovers_by_itself(now, 0, 0.0)
