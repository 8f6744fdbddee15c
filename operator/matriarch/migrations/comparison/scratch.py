"""Keep exported rows in a temporary SQLite file, and compare them there, so that memory does not grow with the data."""
# ruff: noqa: S608 - only generated names are interpolated

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import apsw

from matriarch.common.errors import Refused
from matriarch.common.scratch_folder import scratch_folder
from matriarch.migrations.comparison.conversions import Conversion, judge
from matriarch.migrations.comparison.state import ColumnState, TableState, ValueReader
from matriarch.migrations.reasons import MigrationReason

T = TypeVar("T")
_CACHE_KIB = 8192


@dataclass(frozen=True, slots=True)
class ColumnPair:
    """A column before and after a migration, with its names in the two scratch tables."""

    old: ColumnState
    new: ColumnState
    before: str
    after: str


@contextlib.contextmanager
def open_scratch(parent: Path | None) -> Iterator[Scratch]:
    """Raises Refused (RehearsalFailed) if the file cannot be written."""
    with (
        scratch_folder(parent) as folder,
        contextlib.closing(apsw.Connection(f"{folder}/rows.db")) as connection,
    ):
        try:
            connection.pragma("temp_store_directory", str(folder))  # for sorting; it applies to the whole process
            yield Scratch(connection)
        except apsw.Error as error:
            raise Refused(
                f"The rehearsal cannot compare the rows in {folder}: {error}. Nothing was deployed. Provide more "
                "scratch space.",
                reason=MigrationReason.REHEARSAL_FAILED,
            ) from error
        finally:
            connection.pragma("temp_store_directory", "")


async def interruptible(connection: apsw.Connection, work: Callable[[], T]) -> T:
    """Run `work` in a thread, and interrupt its queries on cancellation."""
    task = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        while not task.done():
            connection.interrupt()
            await asyncio.wait([task], timeout=0.05)
        task.exception()
        raise


class Scratch:
    """Each table has the columns c0, c1 and so on, and `old`, which marks the rows from before the deploy."""

    def __init__(self, connection: apsw.Connection) -> None:
        self.connection = connection
        self._numbers = itertools.count()
        self._encoding = ""

    async def store(self, reader: ValueReader, table: TableState) -> str | None:
        """Export the rows, and return the name of their scratch table, or None if they cannot be read."""
        if not self._encoding:
            self._encoding = await reader.encoding()
            self.connection.pragma("encoding", self._encoding)
            self.connection.execute("PRAGMA main.journal_mode = OFF; PRAGMA synchronous = OFF").fetchall()
            self.connection.pragma("cache_size", -_CACHE_KIB)
        if not table.columns:
            return None
        name = f"t{next(self._numbers)}"
        columns = ", ".join(f"c{index}" for index in range(len(table.columns)))
        self.connection.execute(f"CREATE TABLE {name} (old DEFAULT 1, {columns})")
        return name if await reader.export(table, self.connection, f"{name} ({columns})") else None

    def drop(self, table: str) -> None:
        self.connection.execute(f"DROP TABLE {table}")

    def count(self, table: str, condition: str = "old") -> int:
        return int(self.connection.execute(f"SELECT count(*) FROM {table} WHERE {condition}").get)

    def count_values(self, table: str, column: str) -> int:
        """Count the old rows in which the column is neither NULL nor empty."""
        return self.count(table, f"old AND octet_length({column}) > 0")

    def has_values(self, table: str, column: str) -> bool:
        return self._exists(f"{table} WHERE old AND octet_length({column}) > 0")

    def count_missing(self, before: str, after: str, columns: Sequence[ColumnPair], rows: str = "old") -> int:
        """Count the rows of `before` without a counterpart that has equal values. Duplicates count separately."""
        # Most rows keep their position. Leaving them out saves sorting them.
        same = _is_same_row(columns)
        query = f"""
            SELECT total(missing) FROM (SELECT max(sum(weight), 0) AS missing FROM (
                SELECT 1 AS weight, {_values("b", columns)} FROM {before} b
                WHERE {rows} AND NOT EXISTS (SELECT 1 FROM {after} a WHERE {same})
                UNION ALL SELECT -1, {_values("a", columns)} FROM {after} a
                WHERE NOT EXISTS (SELECT 1 FROM {before} b WHERE {rows} AND {same})
            ) b GROUP BY {_values("b", columns)})"""
        return int(self.connection.execute(query).get)

    def pair_rows(self, before: str, after: str, columns: Sequence[ColumnPair]) -> int:
        """Fill the table `pairs` with the old rows and their counterparts. Equal rows pair up in their stored order."""

        def numbered(table: str, alias: str) -> str:
            values = _values(alias, columns)
            return f"""SELECT {values}, row_number() OVER (PARTITION BY {values} ORDER BY rowid) AS n,
                              rowid AS id, old, '{alias}' AS side FROM {table} {alias}"""

        same = _is_same_row(columns)
        self.connection.execute("DROP TABLE IF EXISTS pairs")
        if not self._exists(f"{before} b WHERE NOT EXISTS (SELECT 1 FROM {after} a WHERE {same})"):  # saves the sorting
            self.connection.execute(
                f"CREATE TABLE pairs AS SELECT rowid AS before_id, rowid AS after_id FROM {before} WHERE old"
            )
            return self.count("pairs", "true")
        self.connection.execute(f"""
            CREATE TABLE pairs AS
            SELECT max(id) FILTER (WHERE side = 'b') AS before_id, max(id) FILTER (WHERE side = 'a') AS after_id
            FROM ({numbered(before, "b")} UNION ALL {numbered(after, "a")}) b
            GROUP BY {_values("b", columns)}, n HAVING sum(old) = 2 ORDER BY 1""")
        return self.count("pairs", "true")

    def any_pair(self, before: str, after: str, column: ColumnPair, *, equal: bool) -> bool:
        """Return whether the column has an equal value, or a different one, in any of the paired rows."""
        return self._exists(f"""
            pairs CROSS JOIN {before} b ON b.rowid = before_id CROSS JOIN {after} a ON a.rowid = after_id
            WHERE (b.{column.before} IS a.{column.after}) = {equal}""")

    def any_replaced(self, before: str, after: str, column: ColumnPair) -> bool:
        """Return whether any of the paired rows had a value in the column, and now has another."""
        return self._exists(f"""
            pairs CROSS JOIN {before} b ON b.rowid = before_id CROSS JOIN {after} a ON a.rowid = after_id
            WHERE octet_length(b.{column.before}) > 0 AND b.{column.before} IS NOT a.{column.after}""")

    def is_wrapped(self, before: str, after: str, column: ColumnPair) -> bool:
        """Return whether all paired rows have their old value between the same prefix and suffix, as in `["…"]`."""
        query = f"""
            SELECT min(place) > 0 AND min(frame) = max(frame) FROM (
                SELECT place, place || substr(result, 1, place - 1) || substr(result, place + length(source)) AS frame
                FROM (SELECT *, coalesce(instr(result, source), 0) AS place FROM (
                    SELECT CAST(b.{column.before} AS TEXT) AS source, CAST(a.{column.after} AS TEXT) AS result
                    FROM pairs JOIN {before} b ON b.rowid = before_id JOIN {after} a ON a.rowid = after_id
                ) WHERE source <> ''))"""
        return not self.is_constant(before, column.before) and bool(self.connection.execute(query).get)

    def is_constant(self, table: str, column: str) -> bool:
        return not self._exists(f"{table} WHERE old AND {column} IS NOT (SELECT {column} FROM {table} WHERE old)")

    def has_other_values(self, table: str, column: str, values: Collection[str]) -> bool:
        others = f"octet_length({column}) > 0 AND {column} NOT IN (SELECT value FROM json_each(?))"
        return self._exists(f"{table} WHERE old AND {others}", json.dumps(list(values)))

    def all_contain(self, table: str, column: str, text: str) -> bool:
        return not self._exists(f"{table} WHERE old AND instr(lower({column}), lower(?)) IS NOT TRUE", text)

    def _exists(self, rows: str, *arguments: str) -> bool:
        return bool(self.connection.execute(f"SELECT EXISTS (SELECT 1 FROM {rows})", arguments).get)

    def mark_all_as_old(self, table: str) -> None:
        self.connection.execute(f"UPDATE {table} SET old = 1 WHERE NOT old")

    def mark_unpaired_as_new(self, after: str) -> None:
        self.connection.execute(f"UPDATE {after} SET old = 0 WHERE rowid NOT IN (SELECT after_id FROM pairs)")

    def judge_conversion(
        self, before: str, after: str, column: ColumnPair, cases: frozenset[str], *, updated: bool
    ) -> tuple[int, int]:
        """Return how many paired rows lost information in a retyped column, and how many got another value.

        `cases` has the values that the migration maps one by one. If it has also `updated` the column, that explains
        values that were replaced or merged.
        """
        is_listed = False

        def judge_blobs(*blobs: Any) -> int:
            nonlocal is_listed
            old_blob, new_blob = blobs
            old = self._decode(old_blob)
            new = self._decode(new_blob)
            verdict = judge(old, new, column.old.type, column.new.type)
            is_listed |= old in cases
            if new is not None and verdict == Conversion.NARROWED and old in cases:
                return int(Conversion.MAPPED)
            return int(Conversion.MAPPED if updated and verdict == Conversion.UNRELATED else verdict)

        self.connection.create_scalar_function("judge", judge_blobs, 2)
        old = f"b.{column.before}"
        new = f"a.{column.after}"
        query = f"""
            WITH judged AS MATERIALIZED (
                SELECT {old} AS source, {new} AS result,
                       CASE WHEN {old} IS {new} THEN {Conversion.EQUAL}
                            ELSE judge(CAST({old} AS BLOB), CAST({new} AS BLOB)) END AS verdict
                FROM pairs JOIN {before} b ON b.rowid = before_id JOIN {after} a ON a.rowid = after_id
            )
            SELECT total(narrowed + merged * (mapped + recoded)), total(filled + (NOT merged) * mapped),
                   total((NOT merged) * recoded), max(recoded) > 1 FROM (
                SELECT sum(verdict = {Conversion.NARROWED}) AS narrowed, sum(verdict = {Conversion.MAPPED}) AS mapped,
                       sum(verdict = {Conversion.UNRELATED}) AS recoded,
                       min(source) IS NOT max(source) AND NOT {updated} AS merged,
                       sum(source IS NULL AND result IS NOT NULL) AS filled
                FROM judged GROUP BY result)"""
        lost, changed, recoded, are_categories = self.connection.execute(query).get
        if are_categories or is_listed:  # New codes for categories lose no information.
            changed += recoded
        else:
            lost += recoded
        return int(lost), int(changed)

    def _decode(self, blob: bytes | None) -> str | None:
        return None if blob is None else blob.decode(self._encoding, "backslashreplace")


def _is_same_row(columns: Sequence[ColumnPair]) -> str:
    """Return the condition that a row has kept both its position and its values."""
    return f"a.rowid = b.rowid AND ({_values('b', columns)}) IS ({_values('a', columns)})"


def _values(alias: str, columns: Sequence[ColumnPair]) -> str:
    """List the columns of the table before (`b`) or after (`a`) the migration."""
    names = [column.before if alias == "b" else column.after for column in columns]
    return ", ".join(f"{alias}.{name}" for name in names) or "NULL"
