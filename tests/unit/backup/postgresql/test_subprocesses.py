"""A reader of pg_dump lets more come before it reads, and never for long."""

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
def naps(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Callable[[], object]]]:
    """What happens in each nap; what is left over at the end was not needed."""
    planned: list[Callable[[], object]] = []
    monkeypatch.setattr("matriarch.backup.postgresql.subprocesses.time.sleep", lambda _: planned.pop(0)())
    yield planned
    assert planned == []


def test_until_there_is_enough(pipe: tuple[int, int], naps: list[Callable[[], object]]) -> None:
    reads, writes = pipe
    fcntl.fcntl(writes, fcntl.F_SETPIPE_SZ, 1 << 20)
    os.write(writes, b"x" * 1000)
    naps += [lambda: os.write(writes, b"x" * 1000), lambda: os.write(writes, b"x" * subprocesses._GATHER)]
    subprocesses._gather(reads)


def test_no_longer_than_more_comes(pipe: tuple[int, int], naps: list[Callable[[], object]]) -> None:
    """A pipe of 64 KiB is never fuller than that: the limit of a user's pipes."""
    reads, writes = pipe
    os.write(writes, b"x" * (64 << 10))
    naps.append(lambda: None)
    subprocesses._gather(reads)


def test_not_at_the_end(pipe: tuple[int, int], naps: list[Callable[[], object]]) -> None:
    subprocesses._gather(pipe[0])


def test_a_writer_of_drops_does_not_hold_it_up(pipe: tuple[int, int], naps: list[Callable[[], object]]) -> None:
    reads, writes = pipe
    os.write(writes, b"x")
    naps += subprocesses._NAPS * [lambda: os.write(writes, b"x")]
    subprocesses._gather(reads)
