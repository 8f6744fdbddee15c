"""The allowance that bounds the memory of parallel readers."""

from __future__ import annotations

import threading
from collections.abc import Generator
from contextlib import ExitStack, closing
from operator import call

import pytest

from matriarch.repository.stores import read_ahead as module
from matriarch.repository.stores.read_ahead import PER_PROCESS, read_ahead

DATA = bytes(range(20))


def reader(requested: list[int]) -> Generator[bytes]:
    def fetch(offset: int) -> bytes:
        requested.append(offset)
        return DATA[offset : offset + 1]

    return read_ahead(range(len(DATA)), fetch, call)


def test_many_readers_share_the_allowance() -> None:
    requested: list[int] = []
    with ExitStack() as stack:
        readers = [stack.enter_context(closing(reader(requested))) for _ in range(20)]
        for offset in range(len(DATA)):
            assert {next(pieces) for pieces in readers} == {bytes([offset])}
            assert len(requested) <= len(readers) * (offset + 1) + PER_PROCESS
    assert len(requested) == len(readers) * len(DATA)


def test_a_reader_without_allowance_continues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_allowance", threading.BoundedSemaphore(0))
    assert b"".join(reader([])) == DATA


def test_abandoned_and_failed_reads_return_their_allowance(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_allowance", allowance := threading.BoundedSemaphore(3))
    with closing(reader([])) as pieces:
        next(pieces)
    with pytest.raises(KeyError):
        list(read_ahead(range(9), {0: b""}.__getitem__, call))
    assert [allowance.acquire(blocking=False) for _ in range(4)] == [True, True, True, False]
