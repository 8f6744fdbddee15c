"""Load the rows of extensions' configuration tables before the rows of users' tables. Pure.

pg_dump orders table data by name, but a generated column, a CHECK constraint or a type's input function may read an
extension's configuration, such as a custom reference system in PostGIS. The pass that verifies a backup therefore keeps
the configuration rows that come too late in memory, and the load inserts them earlier. They still follow the
definitions, because they may name users' tables. They also keep their order, which satisfies their foreign keys.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import takewhile

from matriarch.backup.postgresql.logical.sql_statements import Statement, Statements
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason

MAX_BYTES = 16 << 20  # of the rows that one restore moves. Reference systems have this allowance separately.
_MAX_STATEMENT = 64 << 20  # Bytes. Damaged text can look like one endless statement.
_TABLE_NAME = re.compile(rb'(?:COPY|CREATE (?:UNLOGGED |FOREIGN )?TABLE) ((?:"[^"]*"|[^\s"])+)')
_PG_DUMP_ROWS = b"\n-- Data for Name: "  # The blocks that a backup appends to pg_dump's rows have no such comment.
_NO_ROWS = b"\\.\n"
_POSTGIS = b"CREATE EXTENSION IF NOT EXISTS postgis "


@dataclass(frozen=True, slots=True)
class MovedRows:
    """A COPY statement with its rows. The offsets count bytes from the start of the database's SQL."""

    text: bytes
    offset: int
    new_offset: int


class RowFinder:
    """Finds the rows to move in each database of one restore, within a common memory limit."""

    def __init__(self) -> None:
        self._free = {"configuration": MAX_BYTES, "reference systems": MAX_BYTES}
        self._read = self._parsed = 0

    def find(self, pieces: Iterator[memoryview]) -> list[MovedRows]:
        """Return the rows to move in one database's SQL. Reads `pieces` only up to the end of pg_dump's rows."""
        self._read = self._parsed = 0
        moved_rows: list[MovedRows] = []
        try:
            for rows in self._late_rows(Statements(takewhile(self._is_parsable, pieces))):
                moved_rows.append(rows)  # noqa: PERF402 - keeps those before an error
        except Corrupt as error:
            if error.reason != Reason.RESTORE_FAILED:  # The load passes text that it cannot parse to psql as it is.
                raise
        return moved_rows

    def _is_parsable(self, piece: bytes | memoryview) -> bool:
        pending = self._read - self._parsed
        self._read += len(piece)
        return pending <= _MAX_STATEMENT

    def _late_rows(self, statements: Statements) -> Iterator[MovedRows]:
        user_tables: set[bytes] = set()
        after_postgis = first_user_rows = None
        in_data = overflowed = False
        for statement in statements:
            offset = self._parsed
            table = _table_name(statement)
            self._parsed += len(statement.text)
            if not statement.outline.startswith(b"COPY "):
                if in_data:
                    return
                if statement.outline.startswith(_POSTGIS):
                    after_postgis = self._parsed
                user_tables.add(table)
                continue
            if _PG_DUMP_ROWS not in statement.text:
                return
            in_data = True
            if table in user_tables:
                first_user_rows = offset if first_user_rows is None else first_user_rows
                self._read_rows(statements, 0)
            elif after_postgis is not None and table.endswith(b".spatial_ref_sys"):
                # Even a definition needs these rows, if it has the type geography(Point, <custom SRID>).
                if text := self._keep(statement, statements, "reference systems"):
                    yield MovedRows(text, offset, after_postgis)
            elif first_user_rows is None or overflowed:
                self._read_rows(statements, 0)
            elif text := self._keep(statement, statements, "configuration"):
                yield MovedRows(text, offset, first_user_rows)
            else:
                overflowed = text is None  # Later tables may have a foreign key to the one that stays.

    def _keep(self, statement: Statement, statements: Statements, allowance: str) -> bytes | None:
        """Return the statement with its rows, nothing if it has no rows, or None if it exceeds the allowance."""
        rows = self._read_rows(statements, max(self._free[allowance], len(_NO_ROWS)))
        if rows is None:
            return None
        if rows == _NO_ROWS:
            return b""
        self._free[allowance] -= len(statement.text) + len(rows)
        return statement.text + rows

    def _read_rows(self, statements: Statements, limit: int) -> bytes | None:
        """Consume the rows of a COPY statement. Return them unless they have more than `limit` bytes."""
        start = self._parsed
        kept = []
        for piece in statements.rows():
            self._parsed += len(piece)
            if self._parsed - start <= limit:
                kept.append(piece)
        return b"".join(kept) if self._parsed - start <= limit else None


def _table_name(statement: Statement) -> bytes:
    """Return the name in COPY or CREATE TABLE, which pg_dump quotes alike. Other statements have an empty name."""
    match = _TABLE_NAME.match(statement.sql)
    return match[1] if match else b""


def reorder(pieces: Iterator[memoryview], moved: Sequence[MovedRows]) -> Iterator[memoryview]:
    """Yield a database's SQL with the `moved` rows at their new offsets."""
    edits = [(rows.new_offset, 0, rows.text) for rows in moved] + [(rows.offset, len(rows.text), b"") for rows in moved]
    edits.sort(key=lambda edit: edit[:2])  # Stable, so the rows keep their order.
    position = 0
    unread = memoryview(b"")

    def read_until(end: int) -> Iterator[memoryview]:
        nonlocal position, unread
        while position < end:
            if not unread:
                if (piece := next(pieces, None)) is None:
                    return
                unread = piece
            part = unread[: end - position]
            unread = unread[end - position :]
            position += len(part)
            yield part

    for offset, removed, inserted in edits:
        yield from read_until(offset)
        if inserted:
            yield memoryview(inserted)
        for _ in read_until(offset + removed):
            pass
    if unread:
        yield unread
    yield from pieces
