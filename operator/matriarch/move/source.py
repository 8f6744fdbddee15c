"""Read one consistent snapshot of a SQLite database. The file is opened read-only."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw

from matriarch.common.database_url import require_file
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.move.findings import Key
from matriarch.move.sql import quote
from matriarch.move.values import InvalidText

Row = tuple[Any, ...]

_BUSY_TIMEOUT_MILLISECONDS = 30_000
_CACHE_KIB = 16 * 1024
_VALUE_OVERHEAD = 32  # bytes added to the size of each value, so that a batch of tiny values is bounded too


@dataclass(frozen=True, slots=True)
class SourceTable:
    name: str
    kind: str = "table"  # or "view", "virtual", "shadow"
    columns: tuple[str, ...] = ()
    generated: frozenset[str] = frozenset()
    key: tuple[str, ...] = ("rowid",)
    unique: tuple[frozenset[str], ...] = ()  # the sets of columns that SQLite keeps unique


@contextmanager
def open_source(path: Path) -> Iterator[Source]:
    """Hold a snapshot for the duration of the block. SQLite errors in the block become MatriarchErrors."""
    try:
        require_file(path)
    except OSError as error:
        raise Refused(f"Cannot read {path}: {error.strerror}.", reason=Reason.SOURCE_UNAVAILABLE) from None
    try:
        connection = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)
        try:
            source = Source(connection)
            if not source.read_tables():
                raise Refused(f"{path} has no tables. Check the path.", reason=Reason.BAD_SPEC)
            yield source
        finally:
            connection.close(force=True)
    except apsw.Error as error:
        raise _explain(error, path) from error


def _explain(error: apsw.Error, path: Path) -> MatriarchError:
    if isinstance(error, apsw.NotADBError):
        return Refused(f"{path} is not a SQLite database, or it is encrypted.", reason=Reason.BAD_SPEC)
    if isinstance(error, apsw.CorruptError):
        return Corrupt(f"{path} is damaged: {error}. Restore it from a backup, then run the move again.")
    if isinstance(error, apsw.BusyError):
        return Unavailable(
            f"{path} is locked by another process. Stop the application, then run the move again.",
            reason=Reason.SOURCE_UNAVAILABLE,
        )
    return Refused(f"Cannot read {path}: {error}.", reason=Reason.SOURCE_UNAVAILABLE)


class Source:
    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        connection.set_busy_timeout(_BUSY_TIMEOUT_MILLISECONDS)
        connection.execute(f"PRAGMA cache_size = -{_CACHE_KIB}; BEGIN")
        self._data_version = self._value("PRAGMA data_version")  # This first read starts the snapshot.
        self._encoding: str = self._value("PRAGMA encoding")

    def interrupt(self) -> None:
        """Abort the query that another thread is running."""
        self._connection.interrupt()

    def release_snapshot(self) -> bool:
        """End the snapshot, and return whether another connection has committed since it began."""
        self._connection.execute("COMMIT")
        try:
            return bool(self._value("PRAGMA data_version") != self._data_version)
        except apsw.BusyError:  # A writer has taken the lock.
            return True

    def read_tables(self) -> list[SourceTable]:
        listed = self._rows(
            "SELECT name, type FROM pragma_table_list WHERE schema = 'main' AND name NOT GLOB 'sqlite_*' ORDER BY name"
        )
        return [self._describe(name) if kind == "table" else SourceTable(name, kind) for name, kind in listed]

    def _describe(self, table: str) -> SourceTable:
        columns = self._rows("SELECT name, pk, hidden FROM pragma_table_xinfo(?) ORDER BY cid", table)
        key = tuple(name for name, position, _ in sorted(columns, key=lambda column: column[1]) if position)
        unique = [
            frozenset(name for (name,) in self._rows("SELECT name FROM pragma_index_info(?)", index))
            for (index,) in self._rows('SELECT name FROM pragma_index_list(?) WHERE "unique" AND NOT partial', table)
        ]
        return SourceTable(
            table,
            columns=tuple(name for name, _, _ in columns),
            generated=frozenset(name for name, _, hidden in columns if hidden),
            key=key or ("rowid",),
            unique=(*unique, frozenset(key)) if key else tuple(unique),
        )

    def read_batches(
        self, table: str, columns: Sequence[str], *, large: Sequence[str], batch_bytes: int
    ) -> Iterator[list[Row]]:
        """Yield all rows in batches of about `batch_bytes`, as measured by the `large` columns.

        Each row has its size as an additional last value.
        """
        sizes = [f"coalesce(octet_length({quote(name)}), 0)" for name in large]
        size = " + ".join([str(_VALUE_OVERHEAD * len(columns)), *sizes])
        batch: list[Row] = []
        total = 0
        for row in self._select([*map(quote, columns), size], f"FROM {quote(table)} NOT INDEXED"):
            batch.append(row)
            total += row[-1]
            if total >= batch_bytes:
                yield batch
                batch, total = [], 0
        if batch:
            yield batch

    def find_orphans(
        self, table: SourceTable, columns: Sequence[str], parent: str, parent_columns: Sequence[str]
    ) -> Iterator[Key]:
        """Yield the keys of rows whose `columns` match no row of `parent`. As in PostgreSQL, case matters."""
        pairs = zip(map(quote, columns), map(quote, parent_columns), strict=True)
        matches = " AND ".join(f"parent.{theirs} = child.{ours} COLLATE BINARY" for ours, theirs in pairs)
        return self._keys(
            table,
            f"FROM {quote(table.name)} AS child LEFT JOIN {quote(parent)} AS parent ON {matches} "
            f"WHERE parent.{quote(parent_columns[0])} IS NULL AND {_not_null(columns)}",
        )

    def find_duplicates(self, table: SourceTable, columns: Sequence[str]) -> Iterator[Key]:
        """Yield the keys of rows that share their values in `columns` with another row."""
        values = ", ".join(f"{quote(name)} COLLATE BINARY" for name in columns)
        repeated = f"SELECT {values} FROM {quote(table.name)} GROUP BY {values} HAVING count(*) > 1"  # noqa: S608
        return self._keys(table, f"FROM {quote(table.name)} AS child WHERE ({values}) IN ({repeated})")

    def highest_id(self, table: SourceTable, column: str) -> int | None:
        """Return the highest integer that the column holds or, with AUTOINCREMENT, has ever held."""
        name = quote(column)
        highest = [self._value(f"SELECT max(CAST({name} AS INTEGER)) FROM {quote(table.name)}")]  # noqa: S608
        if table.key == (column,) and self._value("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'"):
            highest.append(self._value("SELECT seq FROM sqlite_sequence WHERE name = ?", table.name))
        return max((value for value in highest if isinstance(value, int)), default=None)

    def _keys(self, table: SourceTable, clauses: str) -> Iterator[Key]:
        for row in self._select([f"child.{quote(name)}" for name in table.key], clauses):
            yield dict(zip(table.key, row, strict=True))

    def _select(self, expressions: Sequence[str], clauses: str) -> Iterator[Row]:
        """Yield the rows of a query. Text that cannot be decoded becomes `InvalidText`."""
        done = 0
        try:
            for row in self._connection.execute(f"SELECT {', '.join(expressions)} {clauses}"):
                yield row
                done += 1
        except UnicodeDecodeError:
            # Continue on a slower path that reads text as bytes. The same snapshot gives the same order of rows.
            raw = ", ".join(
                f"typeof({each}) = 'text', iif(typeof({each}) = 'text', CAST({each} AS BLOB), {each})"
                for each in expressions
            )
            for row in self._connection.execute(f"SELECT {raw} {clauses} LIMIT -1 OFFSET {done}"):
                pairs: Iterator[tuple[Any, Any]] = zip(row[::2], row[1::2], strict=True)
                yield tuple(self._decode(value) if is_text else value for is_text, value in pairs)

    def _decode(self, text: bytes) -> str | InvalidText:
        try:
            return text.decode(self._encoding)
        except UnicodeDecodeError:
            return InvalidText(text)

    def _rows(self, sql: str, *parameters: str) -> list[Row]:
        return list(self._connection.execute(sql, parameters))

    def _value(self, sql: str, *parameters: str) -> Any:
        rows = self._rows(sql, *parameters)
        return rows[0][0] if rows else None


def _not_null(columns: Sequence[str]) -> str:
    return " AND ".join(f"child.{quote(name)} IS NOT NULL" for name in columns)
