"""The server's messages during COPY, cut anywhere: the rows come out whole, in order, and once."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import cast

import asyncpg
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.backup.postgresql.dump import copy_reader
from matriarch.backup.postgresql.logical.native import LONG, NATIVE
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum, plain
from matriarch.common.errors import Unavailable
from matriarch.sql.server import Session

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there was no compiler")

TAG = b"COPY 3\0"
READY = b"T"


def message(kind: bytes, content: bytes = b"") -> bytes:
    return kind + struct.pack(">I", len(content) + 4) + content


def answer(rows: Sequence[bytes]) -> bytes:  # TAG does not fit: what compares it is `copy`
    """As the server sends it, with what may come in between."""
    begin = message(b"H", b"\0\0\1\0\0") + message(b"S", b"TimeZone\0UTC\0")
    told = message(b"N", b"SNOTICE\0C00000\0Mbeware\0\0")
    copied = [message(b"d", row) + (told if n == 1 else b"") for n, row in enumerate(rows)]
    return begin + b"".join(copied) + message(b"c") + message(b"C", TAG) + message(b"Z", READY)


def read(raw: bytes, cuts: Sequence[int], take: Callable[[bytes], None], found: RowChecksum | None = None) -> str:
    """Feed a reader with pieces that end at `cuts`; the tag. `found` gets the sum of the rows."""

    async def run() -> str:
        reader = copy_reader._Reader(found or RowChecksum(), lambda text: take(bytes(text)))
        edges = sorted({*(c % (len(raw) + 1) for c in cuts), len(raw)})
        start = 0
        for edge in edges:
            while start < edge:  # as a transport does: no more at a time than there is room for
                room = reader.get_buffer(-1)
                some = raw[start : min(edge, start + len(room))]
                assert some, "no room for what is still to come"
                room[: len(some)] = some
                reader.buffer_updated(len(some))
                start += len(some)
        return await asyncio.wait_for(reader.tag, 1)

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def awake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copy_reader, "_NAP", 0)


def is_summed(found: RowChecksum, rows: Sequence[bytes]) -> bool:
    return (found.rows, found.digest()) == (len(rows), plain([row[:-1] for row in rows]))


ROWS = st.lists(st.binary(max_size=300).map(lambda b: b.replace(b"\n", b"\\n") + b"\n"), max_size=30)


@settings(max_examples=300, deadline=None)
@given(rows=ROWS, cuts=st.lists(st.integers(0, 10_000), max_size=40))
def test_cut_anywhere(rows: list[bytes], cuts: list[int]) -> None:
    taken: list[bytes] = []
    found = RowChecksum()
    assert read(answer(rows), cuts, taken.append, found) == "COPY 3"
    assert b"".join(taken) == b"".join(rows)
    assert is_summed(found, rows)


def test_every_single_cut() -> None:
    raw = answer([b"1\tone\n", b"\n", b"2\t\\N\n"])
    for cut in range(len(raw)):
        taken: list[bytes] = []
        read(raw, [cut], taken.append)
        assert b"".join(taken) == b"1\tone\n\n2\t\\N\n"


def test_a_row_may_be_longer_than_the_buffer() -> None:
    rows = [b"a\n", b"x" * (3 * copy_reader._BUFFER + 17) + b"\n", b"b\n"]
    taken: list[bytes] = []
    found = RowChecksum()
    read(answer(rows), [], taken.append, found)
    assert b"".join(taken) == b"".join(rows)
    assert max(map(len, taken)) <= copy_reader._BUFFER
    assert is_summed(found, rows)


@pytest.mark.parametrize(
    "size", [LONG - 1, LONG, LONG + 1, copy_reader._LARGE - 5, copy_reader._LARGE, copy_reader._BUFFER]
)
def test_rows_of_every_size_are_summed_up(size: int) -> None:
    rows = [b"a\n", *[b"x" * (size - 1) + b"\n"] * 5, b"\n"]
    found = RowChecksum()
    taken: list[bytes] = []
    read(answer(rows), [size, 3 * size + 7], taken.append, found)
    assert b"".join(taken) == b"".join(rows)
    assert is_summed(found, rows)


def test_rows_are_rows_whatever_they_look_like() -> None:
    """The end of rows, the beginning of others."""
    rows = [b"\\.\n", b"COPY public.t (a, b) FROM stdin;\n", b"1\t2\n"]
    found = RowChecksum()
    read(answer(rows), [20], lambda _: None, found)
    assert is_summed(found, rows)


@pytest.mark.parametrize("row", [b"no end", b"two\nlines\n", b"x" * copy_reader._BUFFER])
def test_a_row_that_is_no_line_ends_it(row: bytes) -> None:
    with pytest.raises(ConnectionError, match="a row without a final newline"):
        read(answer([b"a\n", row, b"b\n"]), [], lambda _: None)


def test_a_row_of_nothing_and_the_longest_of_messages_without_rows() -> None:
    raw = message(b"H") + message(b"d") + message(b"N", b"x" * (copy_reader._BUFFER // 2)) + message(b"d", b"r\n")
    taken: list[bytes] = []
    read(raw + message(b"C", TAG) + message(b"Z", READY), [], taken.append)
    assert taken == [b"r\n"]


def test_what_the_server_refuses_is_raised_as_that() -> None:
    refused = message(b"E", b"SERROR\0C42501\0Mpermission denied for table t\0\0") + message(b"Z", b"E")
    with pytest.raises(asyncpg.InsufficientPrivilegeError, match="permission denied for table t"):
        read(refused, [], lambda _: None)


def test_the_server_says_why_it_ends_the_connection() -> None:
    """After FATAL it sends nothing more."""
    raw = message(b"H") + message(b"d", b"r\n") + message(b"E", b"SFATAL\0C57P01\0Mterminating connection\0\0")

    async def run() -> None:
        reader = copy_reader._Reader(RowChecksum(), lambda _: None)
        reader.get_buffer(-1)[: len(raw)] = raw
        reader.buffer_updated(len(raw))
        reader.eof_received()
        await reader.tag

    with pytest.raises(asyncpg.AdminShutdownError):
        asyncio.run(run())


class Wire:
    """A transport beneath `copy` that answers with `raw`."""

    def __init__(self, raw: bytes, *, closing: bool = False) -> None:
        self._raw = raw
        self._closing = closing
        self.protocol: copy_reader._Reader | None = None

    def is_closing(self) -> bool:
        return self._closing

    def get_protocol(self) -> None:
        return None

    def set_protocol(self, protocol: copy_reader._Reader | None) -> None:
        self.protocol = protocol

    def write(self, query: bytes) -> None:
        assert query == message(b"Q", b"COPY t TO STDOUT\0")
        assert self.protocol is not None
        self.protocol.get_buffer(-1)[: len(self._raw)] = self._raw
        self.protocol.buffer_updated(len(self._raw))


def copied(wire: Wire) -> int:
    session = cast("Session", SimpleNamespace(transport=wire))

    async def run() -> int:
        rows = RowChecksum()
        await copy_reader.copy(session, "COPY t TO STDOUT", rows, lambda _: None, lambda: None)
        return rows.rows

    return asyncio.run(run())


def test_as_many_rows_as_the_server_says() -> None:
    rows = [b"1\n", b"2\n", b"3\n"]
    wire = Wire(answer(rows))
    assert copied(wire) == 3
    assert wire.protocol is None  # asyncpg's again
    with pytest.raises(Unavailable, match="2 rows of a table, but the server reported 'COPY 3'") as error:
        copied(Wire(answer(rows[:2])))
    assert error.value.reason == "DumpFailed"
    with pytest.raises(Unavailable):
        copied(Wire(message(b"Z", READY)))


def test_a_session_that_ended_before_is_not_waited_for() -> None:
    with pytest.raises(ConnectionError, match="closed the connection"):
        copied(Wire(b"", closing=True))


@pytest.mark.parametrize("raw", [b"d\0\0\0\3", b"Q\0\0\0\3abcd", b"X\x7f\xff\xff\xff"])
def test_what_is_no_message_ends_it(raw: bytes) -> None:
    with pytest.raises(ConnectionError, match="during COPY"):
        read(message(b"d", b"r\n") + raw, [], lambda _: None)


def test_what_fails_where_the_rows_go_is_what_fails() -> None:
    def full(_: bytes) -> None:
        raise OSError("no space")

    with pytest.raises(OSError, match="no space"):
        read(answer([b"r\n"]), [], full)


@pytest.mark.parametrize("error", [None, ConnectionResetError("reset")])
def test_a_connection_that_ends_is_no_end_of_rows(error: Exception | None) -> None:
    async def run() -> None:
        reader = copy_reader._Reader(RowChecksum(), lambda _: None)
        reader.connection_lost(error)
        await reader.tag

    with pytest.raises(ConnectionError):
        asyncio.run(run())
