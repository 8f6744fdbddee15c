"""Test that the reader of pg_dump's pipe waits briefly for more data before each read."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator

import pytest

from matriarch.backup.postgresql import subprocesses


@pytest.fixture
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    yield ends
    for end in ends:
        os.close(end)


@pytest.fixture
def sleeps(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Callable[[], object]]]:
    """Yield a list of actions, one for each expected sleep. All must have run when the test ends."""
    planned: list[Callable[[], object]] = []
    monkeypatch.setattr("matriarch.backup.postgresql.subprocesses.time.sleep", lambda _: planned.pop(0)())
    yield planned
    assert planned == []


def test_reader_waits_until_enough_data_is_buffered(pipe: tuple[int, int], sleeps: list[Callable[[], object]]) -> None:
    read_end, write_end = pipe
    fcntl.fcntl(write_end, fcntl.F_SETPIPE_SZ, 1 << 20)
    os.write(write_end, b"x" * 1000)
    sleeps += [
        lambda: os.write(write_end, b"x" * 1000),
        lambda: os.write(write_end, b"x" * subprocesses._MIN_READ_BYTES),
    ]
    subprocesses._gather(read_end)


def test_reader_stops_waiting_when_no_more_data_arrives(
    pipe: tuple[int, int], sleeps: list[Callable[[], object]]
) -> None:
    """The per-user pipe limit can cap a pipe at 64 KiB."""
    read_end, write_end = pipe
    os.write(write_end, b"x" * (64 << 10))
    sleeps.append(lambda: None)
    subprocesses._gather(read_end)


def test_reader_does_not_wait_on_empty_pipe(pipe: tuple[int, int], sleeps: list[Callable[[], object]]) -> None:
    subprocesses._gather(pipe[0])


def test_wait_for_slow_writer_is_bounded(pipe: tuple[int, int], sleeps: list[Callable[[], object]]) -> None:
    read_end, write_end = pipe
    os.write(write_end, b"x")
    sleeps += subprocesses._MAX_READ_DELAYS * [lambda: os.write(write_end, b"x")]
    subprocesses._gather(read_end)
