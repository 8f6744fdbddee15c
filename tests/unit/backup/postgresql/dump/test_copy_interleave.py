"""Test that concurrently dumped tables yield complete COPY blocks that psql can read, in any arrival order."""

from __future__ import annotations

import re
import threading
from collections import defaultdict
from itertools import chain

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.dump import copy_interleave
from matriarch.backup.postgresql.dump.copy_interleave import InterleavedWriter, TableRows

_PIECE = re.compile(rb"COPY (\w+) FROM stdin;\n((?:[^\\\n]*\n)*)\\\.\n\n\n")


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copy_interleave, "BUFFER_BYTES", 20)


def read(text: bytes) -> dict[str, bytes]:
    """Parse the dump as psql would. It must be a sequence of complete COPY blocks."""
    found: defaultdict[str, bytes] = defaultdict(bytes)
    at = 0
    while at < len(text):
        piece = _PIECE.match(text, at)
        assert piece is not None, text[at : at + 80]
        found[piece[1].decode()] += piece[2]
        at = piece.end()
    return dict(found)


def write(rows_by_table: dict[str, list[bytes]]) -> tuple[bytes, InterleavedWriter]:
    """Write each table from its own thread, in the given chunks."""
    output: list[bytes] = []
    text = InterleavedWriter(lambda piece: output.append(bytes(piece)))
    begin = threading.Barrier(len(rows_by_table))

    def write_table(name: str, pieces: list[bytes]) -> None:
        begin.wait(10)
        with TableRows(text, name) as rows:
            for piece in pieces:
                rows.take(memoryview(piece))
            rows.finish()

    threads = [threading.Thread(target=write_table, args=item) for item in rows_by_table.items()]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(10)
        assert not thread.is_alive()
    return b"".join(output), text


# A row that exceeds the buffer arrives in several chunks, and only the last ends with a newline.
_ROWS = st.lists(st.binary(max_size=30).map(lambda b: b.hex().encode() + b"\n"), min_size=1, max_size=4).map(b"".join)
_LARGE = st.lists(st.binary(min_size=20, max_size=40).map(lambda b: b.hex().encode()), min_size=1, max_size=3).map(
    lambda parts: [*parts, b"end\n"]
)
_TABLE = st.lists(_ROWS.map(lambda rows: [rows]) | _LARGE, max_size=6).map(
    lambda pieces: list(chain.from_iterable(pieces))
)


@given(st.lists(_TABLE, min_size=1, max_size=3))
def test_each_table_is_written_completely(tables: list[list[bytes]]) -> None:
    rows_by_table = {f"t{number}": pieces for number, pieces in enumerate(tables)}
    text, written = write(rows_by_table)
    assert read(text) == {name: b"".join(pieces) for name, pieces in rows_by_table.items()}
    assert len(text) == written.size + sum(len(piece) for pieces in tables for piece in pieces)


def test_empty_table_gets_a_copy_block() -> None:
    assert write({"t": []})[0] == b"COPY t FROM stdin;\n\\.\n\n\n"


def test_failure_inside_large_row_releases_the_lock() -> None:
    text = InterleavedWriter(lambda piece: None)

    def begin() -> None:
        with TableRows(text, "t") as rows:
            rows.take(memoryview(b"x" * 30))
            assert text.lock.locked()
            raise ConnectionError

    with pytest.raises(ConnectionError):
        begin()
    assert not text.lock.locked()


def test_unterminated_row_releases_the_lock() -> None:
    output: list[bytes] = []
    text = InterleavedWriter(lambda piece: output.append(bytes(piece)))
    with TableRows(text, "t") as rows:
        rows.take(memoryview(b"x" * 30))
        rows.finish()
    assert not text.lock.locked()
    assert output[-1] == b"\\.\n\n\n"
