"""Test that `BackgroundWriter` keeps order, bounds its queue and propagates errors."""

from __future__ import annotations

import threading

import pytest

from matriarch.backup.postgresql.dump import background_writer
from matriarch.backup.postgresql.dump.background_writer import BackgroundWriter


def test_all_items_are_processed_in_order() -> None:
    seen: list[int] = []
    writer = BackgroundWriter(seen.append, "test")
    for number in range(100):
        writer.put(number)
    writer.finish()
    assert seen == list(range(100))
    writer.end()


def test_unused_writer_starts_no_thread() -> None:
    before = threading.active_count()
    writer = BackgroundWriter(print, "test")
    assert threading.active_count() == before
    writer.finish()


def test_full_queue_blocks_the_producer() -> None:
    go = threading.Event()
    begun = threading.Event()
    fed: list[int] = []

    def slow(_: int) -> None:
        begun.set()
        assert go.wait(10)

    writer = BackgroundWriter(slow, "test")

    def feed() -> None:
        for number in range(100):
            writer.put(number)
            fed.append(number)

    feeder = threading.Thread(target=feed)
    feeder.start()
    assert begun.wait(10)
    feeder.join(0.2)
    assert feeder.is_alive()
    assert len(fed) <= background_writer._MAX_QUEUED_PIECES + 1
    go.set()
    feeder.join(10)
    writer.finish()
    assert len(fed) == 100


@pytest.mark.parametrize("at", [0, 50, 99])
def test_error_reaches_producer_without_blocking_it(at: int) -> None:
    def fail(number: int) -> None:
        if number == at:
            raise OSError("no space")

    writer = BackgroundWriter(fail, "test")

    def feed() -> None:
        for number in range(100):
            writer.put(number)
        writer.finish()

    with pytest.raises(OSError, match="no space"):
        feed()
    writer.end()
