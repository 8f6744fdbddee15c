"""Work behind the feeder: in order, bounded, and never silent about a failure."""

from __future__ import annotations

import threading

import pytest

from matriarch.backup.postgresql.dump import background_writer
from matriarch.backup.postgresql.dump.background_writer import BackgroundWriter


def test_all_in_order_and_done_at_the_end() -> None:
    seen: list[int] = []
    work = BackgroundWriter(seen.append, "test")
    for number in range(100):
        work.put(number)
    work.finish()
    assert seen == list(range(100))
    work.end()


def test_what_was_never_fed_has_no_thread() -> None:
    before = threading.active_count()
    work = BackgroundWriter(print, "test")
    assert threading.active_count() == before
    work.finish()


def test_it_holds_no_more_than_its_bound() -> None:
    go = threading.Event()
    begun = threading.Event()
    fed: list[int] = []

    def slow(_: int) -> None:
        begun.set()
        assert go.wait(10)

    work = BackgroundWriter(slow, "test")

    def feed() -> None:
        for number in range(100):
            work.put(number)
            fed.append(number)

    feeder = threading.Thread(target=feed)
    feeder.start()
    assert begun.wait(10)
    feeder.join(0.2)
    assert feeder.is_alive()
    assert len(fed) <= background_writer._PIECES + 1
    go.set()
    feeder.join(10)
    work.finish()
    assert len(fed) == 100


@pytest.mark.parametrize("at", [0, 50, 99])
def test_a_failure_reaches_whoever_feeds_and_holds_up_nobody(at: int) -> None:
    def fail(number: int) -> None:
        if number == at:
            raise OSError("no space")

    work = BackgroundWriter(fail, "test")

    def feed() -> None:
        for number in range(100):
            work.put(number)
        work.finish()

    with pytest.raises(OSError, match="no space"):
        feed()
    work.end()
