"""Test that the COPY reader yields each row once, complete and in order, however the server's messages are split."""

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

pytestmark = pytest.mark.skipif(NATIVE is None, reason="needs a C compiler")

TAG = b"COPY 3\0"
READY = b"T"


def message(kind: bytes, content: bytes = b"") -> bytes:
    return kind + struct.pack(">I", len(content) + 4) + content


def copy_response(rows: Sequence[bytes]) -> bytes:  # TAG may not match the row count; only `copy` checks it
    """Build the server's response to COPY, including asynchronous messages."""
    begin = message(b"H", b"\0\0\1\0\0") + message(b"S", b"TimeZone\0UTC\0")
    notice = message(b"N", b"SNOTICE\0C00000\0Mbeware\0\0")
    copied = [message(b"d", row) + (notice if n == 1 else b"") for n, row in enumerate(rows)]
    return begin + b"".join(copied) + message(b"c") + message(b"C", TAG) + message(b"Z", READY)


def read(raw: bytes, cuts: Sequence[int], take: Callable[[bytes], None], checksum: RowChecksum | None = None) -> str:
    """Feed a reader chunks that end at `cuts`, and return the command tag. `checksum` accumulates the rows."""

    async def run() -> str:
        reader = copy_reader._Reader([checksum or RowChecksum()], lambda text: take(bytes(text)))
        edges = sorted({*(c % (len(raw) + 1) for c in cuts), len(raw)})
        start = 0
        for edge in edges:
            while start < edge:  # like a transport, pass no more than the buffer can hold
                buffer = reader.get_buffer(-1)
                chunk = raw[start : min(edge, start + len(buffer))]
                assert chunk, "the reader offers no buffer space"
                buffer[: len(chunk)] = chunk
                reader.buffer_updated(len(chunk))
                start += len(chunk)
        (tag,) = await asyncio.wait_for(reader.tags, 1)
        return tag

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def no_sleep(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copy_reader, "_READ_DELAY", 0)


def checksum_matches(checksum: RowChecksum, rows: Sequence[bytes]) -> bool:
    return (checksum.rows, checksum.digest()) == (len(rows), plain([row[:-1] for row in rows]))


ROWS = st.lists(st.binary(max_size=300).map(lambda b: b.replace(b"\n", b"\\n") + b"\n"), max_size=30)


@settings(max_examples=300, deadline=None)
@given(rows=ROWS, cuts=st.lists(st.integers(0, 10_000), max_size=40))
def test_rows_survive_arbitrary_splits(rows: list[bytes], cuts: list[int]) -> None:
    received: list[bytes] = []
    checksum = RowChecksum()
    assert read(copy_response(rows), cuts, received.append, checksum) == "COPY 3"
    assert b"".join(received) == b"".join(rows)
    assert checksum_matches(checksum, rows)


def test_rows_survive_a_split_at_every_offset() -> None:
    raw = copy_response([b"1\tone\n", b"\n", b"2\t\\N\n"])
    for cut in range(len(raw)):
        received: list[bytes] = []
        read(raw, [cut], received.append)
        assert b"".join(received) == b"1\tone\n\n2\t\\N\n"


def test_a_row_may_be_longer_than_the_buffer() -> None:
    rows = [b"a\n", b"x" * (3 * copy_reader._BUFFER_BYTES + 17) + b"\n", b"b\n"]
    received: list[bytes] = []
    checksum = RowChecksum()
    read(copy_response(rows), [], received.append, checksum)
    assert b"".join(received) == b"".join(rows)
    assert max(map(len, received)) <= copy_reader._BUFFER_BYTES
    assert checksum_matches(checksum, rows)


@pytest.mark.parametrize(
    "size",
    [
        LONG - 1,
        LONG,
        LONG + 1,
        copy_reader._LARGE_ROW_BYTES - 5,
        copy_reader._LARGE_ROW_BYTES,
        copy_reader._BUFFER_BYTES,
    ],
)
def test_rows_of_every_size_are_checksummed(size: int) -> None:
    rows = [b"a\n", *[b"x" * (size - 1) + b"\n"] * 5, b"\n"]
    checksum = RowChecksum()
    received: list[bytes] = []
    read(copy_response(rows), [size, 3 * size + 7], received.append, checksum)
    assert b"".join(received) == b"".join(rows)
    assert checksum_matches(checksum, rows)


def test_rows_that_resemble_copy_syntax_are_data() -> None:
    """One row looks like the end-of-data marker, and another like a COPY command."""
    rows = [b"\\.\n", b"COPY public.t (a, b) FROM stdin;\n", b"1\t2\n"]
    checksum = RowChecksum()
    read(copy_response(rows), [20], lambda _: None, checksum)
    assert checksum_matches(checksum, rows)


@pytest.mark.parametrize("row", [b"no end", b"two\nlines\n", b"x" * copy_reader._BUFFER_BYTES])
def test_row_that_is_not_exactly_one_line_fails(row: bytes) -> None:
    with pytest.raises(ConnectionError, match="a row without a final newline"):
        read(copy_response([b"a\n", row, b"b\n"]), [], lambda _: None)


def test_empty_data_message_and_large_notice_are_skipped() -> None:
    raw = message(b"H") + message(b"d") + message(b"N", b"x" * (copy_reader._BUFFER_BYTES // 2)) + message(b"d", b"r\n")
    received: list[bytes] = []
    read(raw + message(b"C", TAG) + message(b"Z", READY), [], received.append)
    assert received == [b"r\n"]


def test_server_error_is_raised_as_its_asyncpg_exception() -> None:
    refused = message(b"E", b"SERROR\0C42501\0Mpermission denied for table t\0\0") + message(b"Z", b"E")
    with pytest.raises(asyncpg.InsufficientPrivilegeError, match="permission denied for table t"):
        read(refused, [], lambda _: None)


def test_fatal_error_is_raised_when_connection_closes() -> None:
    """The server sends no further message after FATAL."""
    raw = message(b"H") + message(b"d", b"r\n") + message(b"E", b"SFATAL\0C57P01\0Mterminating connection\0\0")

    async def run() -> None:
        reader = copy_reader._Reader([RowChecksum()], lambda _: None)
        reader.get_buffer(-1)[: len(raw)] = raw
        reader.buffer_updated(len(raw))
        reader.eof_received()
        await reader.tags

    with pytest.raises(asyncpg.AdminShutdownError):
        asyncio.run(run())


class FakeTransport:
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


def copied(transport: FakeTransport) -> int:
    session = cast("Session", SimpleNamespace(transport=transport))

    async def run() -> int:
        rows = RowChecksum()
        await copy_reader.copy(session, "COPY t TO STDOUT", rows, lambda _: None, lambda: None)
        return rows.rows

    return asyncio.run(run())


def test_row_count_must_match_command_tag() -> None:
    rows = [b"1\n", b"2\n", b"3\n"]
    transport = FakeTransport(copy_response(rows))
    assert copied(transport) == 3
    assert transport.protocol is None  # asyncpg's protocol is restored
    with pytest.raises(Unavailable, match="2 rows of a table, but the server reported 'COPY 3'") as error:
        copied(FakeTransport(copy_response(rows[:2])))
    assert error.value.reason == "DumpFailed"
    with pytest.raises(Unavailable):
        copied(FakeTransport(message(b"Z", READY)))


def test_closed_session_fails_immediately() -> None:
    with pytest.raises(ConnectionError, match="closed the connection"):
        copied(FakeTransport(b"", closing=True))


@pytest.mark.parametrize("raw", [b"d\0\0\0\3", b"Q\0\0\0\3abcd", b"X\x7f\xff\xff\xff"])
def test_malformed_message_fails(raw: bytes) -> None:
    with pytest.raises(ConnectionError, match="during COPY"):
        read(message(b"d", b"r\n") + raw, [], lambda _: None)


def test_consumer_error_propagates() -> None:
    def full(_: bytes) -> None:
        raise OSError("no space")

    with pytest.raises(OSError, match="no space"):
        read(copy_response([b"r\n"]), [], full)


@pytest.mark.parametrize("error", [None, ConnectionResetError("reset")])
def test_lost_connection_is_not_treated_as_end_of_rows(error: Exception | None) -> None:
    async def run() -> None:
        reader = copy_reader._Reader([RowChecksum()], lambda _: None)
        reader.connection_lost(error)
        await reader.tags

    with pytest.raises(ConnectionError):
        asyncio.run(run())
