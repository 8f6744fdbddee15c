"""The byte rate limit is shared by all threads and adds no unnecessary delay."""

from __future__ import annotations

import threading
import time
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle

MIB = 1 << 20


class Clock:
    """A clock that `sleep` advances."""

    def __init__(self) -> None:
        self.now = 100.0
        self.slept = list[float]()

    def sleep(self, seconds: float) -> None:
        self.slept.append(seconds)
        self.now += seconds


@pytest.mark.parametrize(
    ("rate", "pieces", "seconds"),
    [
        pytest.param(MIB, [MIB] * 10, 9.0, id="no wait after the last piece"),
        pytest.param(MIB, [MIB // 8] * 80, 9.875, id="small pieces"),
        pytest.param(20 * MIB, [MIB] * 200, 9.95, id="faster"),
        pytest.param(MIB, [16 * MIB, 1], 16.0, id="a large piece delays the next"),
        pytest.param(MIB, [16 * MIB], 0.0, id="a single piece never waits"),
        pytest.param(MIB, [], 0.0, id="nothing"),
    ],
)
def test_total_delay_matches_rate(rate: int, pieces: list[int], seconds: float) -> None:
    clock = Clock()
    throttle = Throttle(rate, clock.sleep, lambda: clock.now)
    for piece in pieces:
        throttle(piece)
    assert clock.now - 100.0 == pytest.approx(seconds)


def test_pause_earns_at_most_one_second_of_burst() -> None:
    clock = Clock()
    throttle = Throttle(MIB, clock.sleep, lambda: clock.now)
    clock.now += 3600.0  # a server that waited for a lock
    for _ in range(10):
        throttle(MIB)
    assert clock.now - 3700.0 == pytest.approx(8.0)


@given(
    st.integers(MIB, 100 * MIB),
    st.lists(st.tuples(st.integers(0, 4 * MIB), st.floats(0, 3)), min_size=1, max_size=60),
)
def test_throughput_never_exceeds_rate_plus_one_second_burst(rate: int, steps: list[tuple[int, float]]) -> None:
    """This holds for any interval and any pauses. The last piece of an interval counts as still in flight."""
    clock = Clock()
    throttle = Throttle(rate, clock.sleep, lambda: clock.now)
    passed = [(clock.now, 0)]
    for size, pause in steps:
        throttle(size)
        passed.append((clock.now, passed[-1][1] + size))
        clock.now += pause
    for begin in range(len(passed)):
        for end in range(begin + 1, len(passed)):
            since, before = passed[begin]
            until, _ = passed[end]
            so_far = passed[end - 1][1]
            assert so_far - before <= rate * (until - since + 1.0) + 1
    assert all(b >= a for (a, _), (b, _) in pairwise(passed))


def test_threads_share_the_limit() -> None:
    throttle = Throttle(8 * MIB, time.sleep)
    began = time.monotonic()

    def work() -> None:
        for _ in range(16):
            throttle(MIB // 4)

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert 1.8 <= time.monotonic() - began < 4.0, "16 MiB at 8 MiB/s"


def test_stop_flag_interrupts_wait() -> None:
    stop = StopFlag()
    tracker = ProgressTracker(throttle=Throttle(MIB, stop.sleep))
    tracker.add(3600 * MIB)
    threading.Timer(0.2, stop.set).start()
    began = time.monotonic()
    with pytest.raises(Unavailable) as error:
        tracker.add(1)
    assert error.value.reason == Reason.CANCELLED
    assert time.monotonic() - began < 5.0


def test_tracker_throttles_and_reports_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    monkeypatch.setattr("matriarch.common.progress.time.monotonic", lambda: clock.now)
    tracker = ProgressTracker(throttle=Throttle(10 * MIB, clock.sleep, lambda: clock.now))
    tracker.step("Dumping", bytes_total=100 * MIB)
    tracker.read()
    for _ in range(41):
        tracker.add(MIB)
    progress = tracker.read()
    assert clock.now - 100.0 == pytest.approx(4.0)
    assert (progress.bytes_done, progress.percent, progress.eta_seconds) == (41 * MIB, 41, 5)
    assert progress.message == "41.0 MiB, 10.2 MiB/s (limit 10.0 MiB/s), 5 s left"
