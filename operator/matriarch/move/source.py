"""Read one consistent snapshot of a SQLite database.

A move takes long, so it reads a private copy. Commits then neither wait for it nor pile up in the WAL.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Literal

import apsw

from matriarch.backup.sqlite.live_copy import copy_database
from matriarch.backup.sqlite.scratch import Scratch, scratch_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.move.findings import Key
from matriarch.move.values import InvalidText, LargeValue, invalid_utf8
from matriarch.postgres.sql import quote
from matriarch.sql.sqlite.database import access_advice
from matriarch.sql.sqlite.integrity import page_faults
from matriarch.sql.sqlite.live_file import Version, read_version

Row = tuple[Any, ...]

_CACHE_KIB = 16 * 1024
_VALUE_OVERHEAD = 32  # bytes added to the size of each value, so that a batch of tiny values is bounded too
_LARGE_BYTES = 4 << 20  # A longer value is read in pieces.
_PIECE_BYTES = 1 << 20
_NO_LIMIT = 2**31 - 1

# `prisma db push` keeps no history table, but its CREATE TABLE has a layout of its own.
_PRISMA_TABLE = re.compile(r'CREATE TABLE "[^"]+" \(\n    "[^"]+" (TEXT|INTEGER|BIGINT|DATETIME) NOT NULL\b')
_EXTERNAL_CONTENT = re.compile(r"[(,]\s*content\s*=", re.IGNORECASE)
_FULL_TEXT_MODULE = re.compile(r"\bUSING\s+\W?fts", re.IGNORECASE)
_LANGUAGE_ID_OPTION = re.compile(r"[(,]\s*languageid\s*=\W*(\w+)", re.IGNORECASE)
# Without the extension, SQLite lists the storage of sqlite-vec and sqlite-vss as ordinary tables.
_VECTOR_MODULE = re.compile(r"\bUSING\s+(vec0|vss0)\b", re.IGNORECASE)
_VECTOR_STORAGE = {
    "vec0": r"_(info|chunks|rowids|auxiliary|(vector_chunks|metadatachunks|metadatatext)\d+)",
    "vss0": r"_(index|data)",
}


@dataclass(frozen=True, slots=True)
class SourceTable:
    name: str
    kind: str = "table"  # or "view", "shadow", or for a virtual table "virtual", "derived" or "unreadable"
    columns: tuple[str, ...] = ()
    generated: frozenset[str] = frozenset()
    key: tuple[str, ...] = ("rowid",)
    unique: tuple[frozenset[str], ...] = ()  # the sets of columns that SQLite keeps unique
    declared_types: Mapping[str, str] = field(default_factory=dict)
    local_times: frozenset[str] = frozenset()  # the columns whose default is a local time
    without_rowid: bool = False
    framework: Literal["prisma", "like-prisma", "django"] | None = None
    storage_of: str | None = None  # the unreadable virtual table whose data this table holds


@contextmanager
def open_source(path: Path) -> Iterator[Source]:
    """Hold a snapshot for the duration of the block. SQLite errors in the block become MatriarchErrors."""
    with ExitStack() as cleanup:
        copy = cleanup.enter_context(scratch_database())
        try:
            source = _take_snapshot(path, copy)
            if not source.read_tables():
                raise Refused(f"{path} has no tables. Check the path.", reason=Reason.BAD_SPEC)
            yield source
        except apsw.Error as error:
            raise _explain(error, path) from error
        finally:
            cleanup.close()  # The block's other errors are not about the copy, so it must not translate them.


def _take_snapshot(path: Path, copy: Scratch) -> Source:
    try:
        version = copy_database(path, copy, StopFlag()).version
    except OSError as error:
        message = f"Cannot read {path}: {error.strerror}. {access_advice(path)}"
        raise Refused(message, reason=Reason.SOURCE_UNAVAILABLE) from None
    return Source(copy.open(None), path, version)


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
    advice = f" {access_advice(path)}" if isinstance(error, apsw.CantOpenError) else ""
    return Refused(f"Cannot read {path}: {error}.{advice}", reason=Reason.SOURCE_UNAVAILABLE)


class Source:
    def __init__(self, connection: apsw.Connection, path: Path, version: Version) -> None:
        """`connection` reads a private copy, which was made of this `version` of the file."""
        self._connection = connection
        self._path = path
        self._version = version
        connection.execute(f"PRAGMA cache_size = -{_CACHE_KIB}; BEGIN")
        self._encoding: str = self._value("PRAGMA encoding")

    def interrupt(self) -> None:
        """Abort the query that another thread is running."""
        self._connection.interrupt()

    def has_changed(self) -> bool:
        """Return whether the file has been written to since the snapshot, or is being written to."""
        try:
            current = read_version(self._path)
        except (MatriarchError, apsw.Error, OSError):
            return True
        return current.has_writer or not current.has_same_commits(self._version)

    def check_pages(self, tables: Sequence[SourceTable]) -> None:
        """Raise CorruptError if a table has a damaged page. A query can skip or repeat its rows without an error."""
        names = [table.name for table in tables if table.kind == "table"]
        virtual = {table.name for table in tables} - set(names)
        shadows = self.query("SELECT name FROM pragma_table_list WHERE type = 'shadow'")
        storage_tables = [name for (name,) in shadows if _virtual_table_of(name) in virtual]
        for name in names + storage_tables:
            if page_faults(self._connection, name):
                raise apsw.CorruptError(f"table {name} or one of its indexes fails PRAGMA quick_check")

    def read_tables(self) -> list[SourceTable]:
        listed = self.query(
            "SELECT name, list.type, wr, sql FROM pragma_table_list AS list JOIN sqlite_schema AS object USING (name) "
            "WHERE schema = 'main' AND name NOT GLOB 'sqlite_*' AND object.type <> 'trigger' ORDER BY name"
        )
        names = {name for name, *_ in listed}
        with_storage = {_virtual_table_of(name) for name, kind, *_ in listed if kind == "shadow"}
        virtual_tables = {name: sql for name, kind, _, sql in listed if kind == "virtual"}
        owners = _vector_storage_owners(virtual_tables, names)
        # SQLite recognizes shadow tables by name. With a `content` option, this one has the only copy of its rows.
        content_tables = {
            f"{name}_content".lower() for name, sql in virtual_tables.items() if _EXTERNAL_CONTENT.search(sql)
        }
        tables = []
        for name, kind, without_rowid, sql in listed:
            if kind == "table" or (kind == "shadow" and name.lower() in content_tables):
                table = replace(self._describe(name), without_rowid=bool(without_rowid), storage_of=owners.get(name))
                if "_prisma_migrations" in names:
                    table = replace(table, framework="prisma")
                elif "django_migrations" in names:
                    table = replace(table, framework="django")
                elif _PRISMA_TABLE.match(sql):
                    table = replace(table, framework="like-prisma")
            elif kind == "virtual":
                table = self._describe_virtual(name, sql, has_storage=name in with_storage)
            else:
                table = SourceTable(name, kind)
            tables.append(table)
        return tables

    def _describe_virtual(self, name: str, sql: str, *, has_storage: bool) -> SourceTable:
        if _EXTERNAL_CONTENT.search(sql):
            return SourceTable(name, "derived")
        try:
            types: dict[str, str] = dict(self.query("SELECT name, type FROM pragma_table_info(?) ORDER BY cid", name))
        except apsw.SQLError:  # Its module or tokenizer is not loaded.
            return SourceTable(name, "unreadable")
        if not has_storage:
            return SourceTable(name, "derived")
        # The rowid of a full-text table often refers to another table, so it moves if the target has a column for it.
        extra = {"rowid": "INTEGER"} if _FULL_TEXT_MODULE.search(sql) else {}
        if language := _LANGUAGE_ID_OPTION.search(sql):  # a hidden column of FTS4
            extra[language[1]] = "INTEGER"
        return SourceTable(name, "virtual", tuple(types | extra), frozenset(extra), declared_types=types | extra)

    def _describe(self, table: str) -> SourceTable:
        columns = self.query("SELECT name, pk, hidden FROM pragma_table_xinfo(?) ORDER BY cid", table)
        in_key_order = sorted(columns, key=lambda column: column[1])
        key = tuple(name for name, key_position, _ in in_key_order if key_position)
        unique: list[frozenset[str]] = []
        for (index,) in self.query('SELECT name FROM pragma_index_list(?) WHERE "unique" AND NOT partial', table):
            index_columns = self.query("SELECT name FROM pragma_index_info(?)", index)
            unique.append(frozenset(name for (name,) in index_columns))
        local_times = self.query("SELECT name FROM pragma_table_xinfo(?) WHERE dflt_value LIKE '%(%localtime%'", table)
        return SourceTable(
            table,
            columns=tuple(name for name, _, _ in columns),
            generated=frozenset(name for name, _, hidden in columns if hidden),
            key=key or ("rowid",),
            unique=(*unique, frozenset(key)) if key else tuple(unique),
            declared_types=dict(self.query("SELECT name, type FROM pragma_table_xinfo(?)", table)),
            local_times=frozenset(name for (name,) in local_times),
        )

    def read_batches(
        self,
        table: SourceTable,
        columns: Sequence[str],
        *,
        large: Sequence[str],
        streamable: Sequence[str],
        batch_bytes: int,
    ) -> Iterator[list[Row]]:
        """Yield all rows in batches of about `batch_bytes`, as measured by the `large` columns.

        Each row has its size as an additional last value. A long value in a `streamable` column becomes a
        `LargeValue`, and its row is a batch by itself.
        """
        sizes = [f"coalesce(octet_length({quote(name)}), 0)" for name in large]
        size = " + ".join([str(_VALUE_OVERHEAD * len(columns)), *sizes])
        clauses = f"FROM {quote(table.name)} NOT INDEXED"
        rows_read = 0
        try:
            # SQLite's length limit finds the first long value before it is loaded, at no cost for other tables.
            rows = self._select([*map(quote, columns), size], clauses, max_bytes=_LARGE_BYTES)
            for batch in _batches(rows, batch_bytes):
                yield batch
                rows_read += len(batch)
        except apsw.TooBigError:
            deferred = [name for name in streamable if name not in table.key]
            yield from _batches(self._defer_large_values(table, columns, deferred, size, rows_read), batch_bytes)

    def _defer_large_values(
        self, table: SourceTable, columns: Sequence[str], deferred: Sequence[str], size: str, offset: int
    ) -> Iterator[Row]:
        is_large = {name: f"octet_length({quote(name)}) > {_LARGE_BYTES}" for name in deferred}
        values = [f"iif({is_large.get(name, 0)}, NULL, {quote(name)})" for name in columns]
        classes = [f"iif({is_large[name]}, typeof({quote(name)}), NULL)" for name in deferred]
        locator = _locator(table)
        width = len(columns) + 1
        clauses = f"FROM {quote(table.name)} NOT INDEXED"
        for row in self._select([*values, size, *classes, *locator], clauses, offset=offset):
            result = list(row[:width])
            for name, storage_class in zip(deferred, row[width:], strict=False):
                if storage_class is not None:
                    read = self._read_text_pieces if storage_class == "text" else self._read_pieces
                    pieces = partial(read, table, name, row[-len(locator) :])
                    result[columns.index(name)] = LargeValue(storage_class == "text", pieces)
            yield tuple(result)

    def _read_pieces(self, table: SourceTable, column: str, key: Row) -> Iterator[bytes]:
        if table.kind == "table" and not table.without_rowid and not table.generated:
            blob = self._connection.blob_open("main", table.name, column, key[0], writeable=False)
            yield from iter(partial(blob.read, _PIECE_BYTES), b"")
            blob.close()
            return
        # SQLite's incremental I/O does not support these tables.
        condition = " AND ".join(f"{name} = ?" for name in _locator(table))
        query = f"SELECT CAST({quote(column)} AS BLOB) FROM {quote(table.name)} WHERE {condition}"  # noqa: S608
        data = self._value(query, *key)
        for start in range(0, len(data), _PIECE_BYTES):
            yield data[start : start + _PIECE_BYTES]

    def _read_text_pieces(self, table: SourceTable, column: str, key: Row) -> Iterator[bytes]:
        pieces = self._read_pieces(table, column, key)
        if self._encoding != "UTF-8":
            pieces = map(str.encode, codecs.iterdecode(pieces, self._encoding))
        try:
            yield from pieces
        except UnicodeDecodeError:
            raise invalid_utf8() from None

    def find_orphans(
        self, table: SourceTable, columns: Sequence[str], parent: str, parent_columns: Sequence[str]
    ) -> Iterator[Key]:
        """Yield the keys of rows whose `columns` match no row of `parent`. As in PostgreSQL, case matters."""
        pairs = zip(map(quote, columns), map(quote, parent_columns), strict=True)
        matches = " AND ".join(
            f"parent.{parent_column} = child.{column} COLLATE BINARY" for column, parent_column in pairs
        )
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

    def collation(self, table: str, column: str) -> str:
        return self._connection.column_metadata("main", table, column)[1].upper()

    def has_rows(self, table: str) -> bool:
        return bool(self._value(f"SELECT 1 FROM {quote(table)} NOT INDEXED LIMIT 1"))  # noqa: S608

    def has_nonzero(self, table: str, column: str) -> bool:
        return bool(self._value(f"SELECT 1 FROM {quote(table)} WHERE {quote(column)} <> 0 LIMIT 1"))  # noqa: S608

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

    def _select(
        self, expressions: Sequence[str], clauses: str, *, offset: int = 0, max_bytes: int = _NO_LIMIT
    ) -> Iterator[Row]:
        """Yield the rows of a query. Text that cannot be decoded becomes `InvalidText`."""
        self._connection.limit(apsw.SQLITE_LIMIT_LENGTH, max_bytes)
        position = offset
        try:
            for row in self._connection.execute(
                f"SELECT {', '.join(expressions)} {clauses} LIMIT -1 OFFSET {position}"
            ):
                yield row
                position += 1
        except UnicodeDecodeError:
            # Continue on a slower path that reads text as bytes. The same snapshot gives the same order of rows.
            raw = ", ".join(
                f"typeof({expression}) = 'text', "
                f"iif(typeof({expression}) = 'text', CAST({expression} AS BLOB), {expression})"
                for expression in expressions
            )
            for row in self._connection.execute(f"SELECT {raw} {clauses} LIMIT -1 OFFSET {position}"):
                pairs: Iterator[tuple[Any, Any]] = zip(row[::2], row[1::2], strict=True)
                yield tuple(self._decode(value) if is_text else value for is_text, value in pairs)

    def _decode(self, text: bytes) -> str | InvalidText:
        try:
            return text.decode(self._encoding)
        except UnicodeDecodeError:
            return InvalidText(text)

    def query(self, sql: str, *parameters: str) -> list[Row]:
        self._connection.limit(apsw.SQLITE_LIMIT_LENGTH, _NO_LIMIT)
        return list(self._connection.execute(sql, parameters))

    def _value(self, sql: str, *parameters: str) -> Any:
        rows = self.query(sql, *parameters)
        return rows[0][0] if rows else None


def _virtual_table_of(shadow_table: str) -> str:
    return shadow_table.rpartition("_")[0]


def _vector_storage_owners(virtual_tables: Mapping[str, str], table_names: set[str]) -> dict[str, str]:
    """Map the tables that store vectors to their virtual table. `virtual_tables` maps names to CREATE statements."""
    owners: dict[str, str] = {}
    for virtual_table, sql in virtual_tables.items():
        module = _VECTOR_MODULE.search(sql)
        if module is None:
            continue
        storage_name = re.compile(re.escape(virtual_table) + _VECTOR_STORAGE[module[1].lower()])
        owners |= {name: virtual_table for name in table_names if storage_name.fullmatch(name)}
    return owners


def _batches(rows: Iterator[Row], batch_bytes: int) -> Iterator[list[Row]]:
    batch: list[Row] = []
    total = 0
    for row in rows:
        batch.append(row)
        total += row[-1]
        if total >= batch_bytes:
            if row[-1] > _LARGE_BYTES and len(batch) > 1:
                yield batch[:-1]
                batch = [row]
            yield batch
            batch = []
            total = 0
    if batch:
        yield batch


def _locator(table: SourceTable) -> list[str]:
    """Return the expressions that find a row again. A column can hide a name of the rowid."""
    column_names = {name.lower() for name in table.columns}
    aliases = [name for name in ("_rowid_", "rowid", "oid") if name not in column_names]
    return list(map(quote, table.key)) if table.without_rowid else aliases[:1]


def _not_null(columns: Sequence[str]) -> str:
    return " AND ".join(f"child.{quote(name)} IS NOT NULL" for name in columns)
