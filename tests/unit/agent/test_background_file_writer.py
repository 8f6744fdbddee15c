"""The background writer stores the newest content without blocking its caller, and retries after disk errors."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any

import pytest

from matriarch.agent import member_files
from matriarch.agent.member_files import BackgroundFileWriter
from matriarch.common.errors import Unavailable


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_files, "FIRST_PAUSE", 0.02)
    monkeypatch.setattr(member_files, "MAX_PAUSE", 0.05)


def until(condition: Callable[[], bool]) -> bool:
    end = time.monotonic() + 20
    while not condition() and time.monotonic() < end:
        time.sleep(0.01)
    return condition()


@pytest.mark.parametrize("error", [OSError(28, "No space left on device"), Unavailable("the disk does not answer")])
def test_a_write_that_fails_is_tried_again(error: Exception) -> None:
    written: list[dict[str, Any]] = []
    failures = [error] * 4

    def write(content: dict[str, Any]) -> None:
        if failures:
            raise failures.pop()
        written.append(content)

    writer = BackgroundFileWriter("the Lease", write)
    writer.keep({"epoch": 1})
    assert until(lambda: written == [{"epoch": 1}])
    writer.keep({"epoch": 2})
    assert until(lambda: written == [{"epoch": 1}, {"epoch": 2}])


def test_superseded_content_is_skipped() -> None:
    written: list[int] = []
    disk = threading.Event()
    begun = threading.Event()

    def write(content: dict[str, Any]) -> None:
        begun.set()
        disk.wait(20)
        written.append(content["epoch"])

    writer = BackgroundFileWriter("the Lease", write)
    writer.keep({"epoch": 1})
    assert begun.wait(20)
    for epoch in range(2, 50):
        writer.keep({"epoch": epoch})  # does not block on the disk
    disk.set()
    assert until(lambda: written[-1:] == [49])
    assert written == [1, 49]
