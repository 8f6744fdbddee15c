r"""Find the COPY blocks in a plain dump and checksum the rows of each table.

    COPY public.orders (id, note) FROM stdin;      header on its own line, with names quoted as pg_dump does
    1\tone                                         a row, in which newlines and backslashes are escaped
    \.                                             end marker, which therefore cannot be a row

A function body may contain a line that looks like a header. The lines that follow are then mistaken for rows, up to the
next end marker. If that marker is in the body too, the table appears twice. Otherwise some of the supposed rows start
like a COPY command, and the table is marked as doubtful. The caller then counts its rows on the server (see
database.py).
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from matriarch.backup.postgresql.dump.background_writer import BackgroundWriter
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum

_HEAD = re.compile(rb"^COPY ([^\n]+) FROM stdin;\n", re.MULTILINE)
_END = b"\\.\n"
_MAX_HEADER_BYTES = 1 << 20  # Bytes. Enough for a header with 1600 column names, so a longer line is not a COPY header.
_IDENTIFIER = re.compile(r'[a-z_][a-z0-9_]*|"(?:[^"]|"")+"')


@dataclass(frozen=True, slots=True)
class Rows:
    """The row count and checksum of one table in the stream. `columns` are in the order of the COPY data."""

    columns: tuple[str, ...]
    rows: int
    digest: str
    doubtful: bool = False


class CopyText:
    """An incremental parser for a UTF-8 dump that arrives in chunks of any size.

    `tables` is keyed by (schema, name). The value is None for a table that appeared twice.
    """

    def __init__(self) -> None:
        self.tables: dict[tuple[str, str], Rows | None] = {}
        self._partial_line = b""
        self._skipping = False  # Whether the current line is being skipped, because it is too long for a COPY header.
        self._header: tuple[str, str, tuple[str, ...]] | None = None
        self._checksum: RowChecksum | None = None

    def update(self, text: bytes) -> None:
        data = self._partial_line + text if self._partial_line else text
        self._partial_line = b""
        while data:
            data = self._read_rows(data) if self._checksum is not None else self._skip_to_copy(data)

    def _skip_to_copy(self, data: bytes) -> bytes:
        """Skip to the next COPY header and return the data that follows it."""
        if self._skipping:
            position = data.find(b"\n")
            if position < 0:
                return b""
            self._skipping = False
            data = data[position + 1 :]
        match = _HEAD.search(data)
        if match is None:
            partial_line = data[data.rfind(b"\n") + 1 :]
            self._skipping = len(partial_line) > _MAX_HEADER_BYTES
            self._partial_line = b"" if self._skipping else partial_line
            return b""
        self._header = _parse_header(match[1])
        self._checksum = RowChecksum()
        return data[match.end() :]

    def _read_rows(self, data: bytes) -> bytes:
        """Checksum rows up to the end marker and return the data that follows it.

        `data` starts at the beginning of a line, or continues a line that `_checksum` has begun.
        """
        assert self._checksum is not None
        at_line_start = self._checksum.at_line_start
        if at_line_start and data.startswith(_END):
            return self._finish(data[len(_END) :])
        backslash = data.find(b"\\")  # Searching for one byte is six times faster than searching for four.
        position = data.find(b"\n" + _END, max(backslash - 1, 0)) if backslash >= 0 else -1
        if position >= 0:
            self._checksum.update(memoryview(data)[: position + 1])
            return self._finish(data[position + 1 + len(_END) :])
        # The end marker may span two chunks. Hold back a last line that could be its start.
        last_line = data.rfind(b"\n") + 1
        cut = last_line if (last_line or at_line_start) and data[last_line:] in (b"\\", b"\\.") else len(data)
        self._checksum.update(memoryview(data)[:cut])
        self._partial_line = data[cut:]
        return b""

    def _finish(self, rest: bytes) -> bytes:
        assert self._checksum is not None
        if self._header is not None:
            schema, name, columns = self._header
            is_repeated = (schema, name) in self.tables
            self.tables[schema, name] = None if is_repeated else rows_from_checksum(columns, self._checksum)
        self._header = self._checksum = None
        return rest


def rows_from_checksum(columns: tuple[str, ...], checksum: RowChecksum) -> Rows:
    """Build a table's Rows from its checksum."""
    return Rows(columns, checksum.rows, checksum.digest(), doubtful=checksum.heads > 0)


def _parse_header(head: bytes) -> tuple[str, str, tuple[str, ...]] | None:
    """Parse `public.orders (id, note)` into schema, table and columns. Return None unless it is pg_dump's syntax."""
    try:
        text = head.decode()
    except UnicodeDecodeError:
        return None
    schema = _IDENTIFIER.match(text)
    if schema is None or not text.startswith(".", schema.end()):
        return None
    table = _IDENTIFIER.match(text, schema.end() + 1)
    if table is None:
        return None
    columns = []
    position = table.end() + 2
    if not (text[table.end() :].startswith(" (") and text.endswith(")")):
        return None
    while (column := _IDENTIFIER.match(text, position)) is not None:
        columns.append(_unquoted(column[0]))
        position = column.end() + (2 if text.startswith(", ", column.end()) else 0)
    if not columns or position != len(text) - 1:
        return None
    return _unquoted(schema[0]), _unquoted(table[0]), tuple(columns)


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


class BackgroundCopyText:
    """A CopyText that runs in a background thread."""

    def __init__(self) -> None:
        self._parser = CopyText()
        self._worker: BackgroundWriter[bytes] = BackgroundWriter(self._parser.update, "rows")

    @property
    def tables(self) -> int:
        """Return the number of tables completed so far."""
        return len(self._parser.tables)

    def update(self, text: bytes) -> None:
        """Queue a chunk, blocking while the queue is full. Raises any error from the thread."""
        self._worker.put(text)

    def finish(self) -> None:
        """Wait until the last chunk is parsed. Raises any error from the thread."""
        self._worker.finish()

    def end(self) -> None:
        """Stop the thread and wait for it to exit. Safe to call more than once."""
        self._worker.end()

    def found(self, schema: str, table: str) -> Rows | None:
        """Return the table's Rows, or None if it did not appear in the dump exactly once."""
        return self._parser.tables.get((schema, table))
