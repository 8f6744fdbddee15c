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
        self._held = b""
        self._skipping = False  # Whether the current line is being skipped, because it is too long for a COPY header.
        self._open: tuple[str, str, tuple[str, ...]] | None = None
        self._sum: RowChecksum | None = None

    def update(self, text: bytes) -> None:
        data = self._held + text if self._held else text
        self._held = b""
        while data:
            data = self._rows(data) if self._sum is not None else self._skip_to_copy(data)

    def _skip_to_copy(self, data: bytes) -> bytes:
        """Skip to the next COPY header and return the data that follows it."""
        if self._skipping:
            at = data.find(b"\n")
            if at < 0:
                return b""
            self._skipping, data = False, data[at + 1 :]
        match = _HEAD.search(data)
        if match is None:
            held = data[data.rfind(b"\n") + 1 :]
            self._skipping = len(held) > _MAX_HEADER_BYTES
            self._held = b"" if self._skipping else held
            return b""
        self._open, self._sum = _names(match[1]), RowChecksum()
        return data[match.end() :]

    def _rows(self, data: bytes) -> bytes:
        """Checksum rows up to the end marker and return the data that follows it.

        `data` starts at the beginning of a line, or continues a line that `_sum` has begun.
        """
        assert self._sum is not None
        begins = self._sum.at_line_start
        if begins and data.startswith(_END):
            return self._finish(data[len(_END) :])
        first = data.find(b"\\")  # Searching for one byte is six times faster than searching for four.
        at = data.find(b"\n" + _END, max(first - 1, 0)) if first >= 0 else -1
        if at >= 0:
            self._sum.update(memoryview(data)[: at + 1])
            return self._finish(data[at + 1 + len(_END) :])
        # The end marker may span two chunks. Hold back a last line that could be its start.
        last = data.rfind(b"\n") + 1
        cut = last if (last or begins) and data[last:] in (b"\\", b"\\.") else len(data)
        self._sum.update(memoryview(data)[:cut])
        self._held = data[cut:]
        return b""

    def _finish(self, rest: bytes) -> bytes:
        assert self._sum is not None
        if self._open is not None:
            schema, name, columns = self._open
            again = (schema, name) in self.tables
            self.tables[schema, name] = None if again else rows_from_checksum(columns, self._sum)
        self._open = self._sum = None
        return rest


def rows_from_checksum(columns: tuple[str, ...], found: RowChecksum) -> Rows:
    """Build a table's Rows from its checksum."""
    return Rows(columns, found.rows, found.digest(), doubtful=found.heads > 0)


def _names(head: bytes) -> tuple[str, str, tuple[str, ...]] | None:
    """Parse `public.orders (id, note)` into schema, table and columns. Return None unless it is pg_dump's syntax."""
    try:
        text = head.decode()
    except UnicodeDecodeError:
        return None
    schema = _IDENTIFIER.match(text)
    table = _IDENTIFIER.match(text, schema.end() + 1) if schema and text[schema.end() :].startswith(".") else None
    if schema is None or table is None:
        return None
    columns = []
    at = table.end() + 2
    if not (text[table.end() :].startswith(" (") and text.endswith(")")):
        return None
    while (column := _IDENTIFIER.match(text, at)) is not None:
        columns.append(_unquoted(column[0]))
        at = column.end() + (2 if text.startswith(", ", column.end()) else 0)
    return (_unquoted(schema[0]), _unquoted(table[0]), tuple(columns)) if at == len(text) - 1 and columns else None


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


class BackgroundCopyText:
    """A CopyText that runs in a background thread."""

    def __init__(self) -> None:
        self._found = CopyText()
        self._behind: BackgroundWriter[bytes] = BackgroundWriter(self._found.update, "rows")

    @property
    def tables(self) -> int:
        """Return the number of tables completed so far."""
        return len(self._found.tables)

    def update(self, text: bytes) -> None:
        """Queue a chunk, blocking while the queue is full. Raises any error from the thread."""
        self._behind.put(text)

    def finish(self) -> None:
        """Wait until the last chunk is parsed. Raises any error from the thread."""
        self._behind.finish()

    def end(self) -> None:
        """Stop the thread and wait for it to exit. Safe to call more than once."""
        self._behind.end()

    def found(self, schema: str, table: str) -> Rows | None:
        """Return the table's Rows, or None if it did not appear in the dump exactly once."""
        return self._found.tables.get((schema, table))
