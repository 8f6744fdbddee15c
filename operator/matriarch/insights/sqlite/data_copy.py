# ruff: noqa: S608 - names are quoted
"""Measure what an index does to the application's statements, on a private copy of its database.

A plan alone cannot tell. Without statistics, SQLite prefers an index that avoids a sort, even if it then reads a third
of the table where another index found fifty rows.
"""

from __future__ import annotations

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw
import apsw.ext

from matriarch.common.scratch import require_scratch
from matriarch.common.scratch_folder import scratch_folder
from matriarch.insights.redact import command
from matriarch.insights.sqlite.collectors import MAX_COUNTED_ROWS, read_pages
from matriarch.insights.sqlite.effect import Change, Effect, Steps
from matriarch.insights.sqlite.parameters import Column, Parameter, find_parameters
from matriarch.insights.sqlite.plans import Candidate, open_private, read_columns, read_plan
from matriarch.insights.sqlite.reader import Reader
from matriarch.postgres.sql import quote, quote_list

_SAMPLES = 6
_LIMITS = (20, -1)  # Prisma writes `LIMIT ?` both for one page and, with -1, for all rows.
_MAX_STEPS = 20_000_000  # for one run; a longer one is stopped, and counts as this
_STEPS_BETWEEN_POLLS = 100_000
_PAGES_BETWEEN_POLLS = 4096
_MEASURED_COMMANDS = ("select", "with", "update", "delete", "insert", "replace")

_Row = dict[str, "apsw.SQLiteValue"]


@dataclass(frozen=True, slots=True)
class _Runs:
    sql: str
    values: list[tuple[apsw.SQLiteValue, ...]]


@contextlib.contextmanager
def open_data_copy(reader: Reader, statements: Sequence[str], should_stop: Callable[[], bool]) -> Iterator[DataCopy]:
    """Copy the database into a scratch folder, which is deleted on exit. Raises MatriarchError."""
    with scratch_folder() as folder:
        path = folder / "copy.db"
        reader.read(lambda source: _copy(source, path, reader), is_bad=lambda _: True)  # A torn copy is of no use.
        with contextlib.closing(open_private(str(path))) as connection:
            connection.execute("PRAGMA journal_mode = TRUNCATE; PRAGMA synchronous = OFF").fetchall()
            connection.config(apsw.SQLITE_DBCONFIG_ENABLE_TRIGGER, 0)  # They may need the application's functions.
            yield DataCopy(connection, statements, should_stop)


def _copy(source: apsw.Connection, path: Path, reader: Reader) -> None:
    path.unlink(missing_ok=True)  # from an earlier attempt
    pages = read_pages(source)
    require_scratch(path.parent, 2 * pages.total * pages.size)  # The indexes and the journal need space too.
    with contextlib.closing(apsw.Connection(str(path))) as target:
        target.execute("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF").fetchall()
        with target.backup("main", source, "main") as backup:
            while not backup.step(_PAGES_BETWEEN_POLLS):
                reader.stop.check()


class DataCopy:
    """Its methods raise apsw.InterruptError once `should_stop` is true."""

    def __init__(self, connection: apsw.Connection, statements: Sequence[str], should_stop: Callable[[], bool]) -> None:
        self._connection = connection
        self._should_stop = should_stop
        self._statements = dict(enumerate(statements, 1))
        self._tables = {number: self._read_tables(statement) for number, statement in self._statements.items()}
        self._runs: dict[int, _Runs] = {}
        self._steps: dict[tuple[int, tuple[str, ...]], Steps | None] = {}  # by statement and plan
        self._distinct_values: dict[Column, int] = {}
        # No name is used twice, so that a plan's text identifies it.
        self._index_names = (f"matriarch_trial_{number}" for number in itertools.count())
        connection.set_progress_handler(should_stop, _STEPS_BETWEEN_POLLS)

    def count_distinct(self, column: Column) -> int:
        if column not in self._distinct_values:
            rows = f"SELECT {quote(column.name)} AS value FROM {quote(column.table)} NOT INDEXED"
            query = f"SELECT count(DISTINCT value) FROM ({rows} LIMIT {MAX_COUNTED_ROWS})"
            self._distinct_values[column] = self._connection.execute(query).get
        return self._distinct_values[column]

    def try_indexes(self, indexes: Sequence[Candidate]) -> Effect:
        """Run every statement that reads one of their tables, without and with the indexes."""
        tables = {index.table for index in indexes}
        before = {number: self._measure(number) for number, read in self._tables.items() if read & tables}
        if not before:
            return Effect(())
        names = self.add_indexes(indexes)
        changes = []
        for number, steps_before in before.items():
            if steps_before and (steps_after := self._measure(number)):
                changes.append(Change(number, steps_before, steps_after))
        for name in names:
            self._connection.execute(f"DROP INDEX {name}")
        return Effect(tuple(changes))

    def add_indexes(self, indexes: Sequence[Candidate]) -> list[str]:
        """Create the indexes, and return their names. They get no statistics, as after a migration."""
        names = [next(self._index_names) for _ in indexes]
        for index, name in zip(indexes, names, strict=True):
            self._connection.execute(index.create_sql(name))
        return names

    def _read_tables(self, statement: str) -> set[str]:
        with contextlib.suppress(apsw.Error, ValueError):  # The advisor reports it.
            if command(statement) in _MEASURED_COMMANDS:
                return set(read_columns(self._connection, statement))
        return set()

    def _measure(self, number: int) -> Steps | None:
        """Return None if the statement fails."""
        key = (number, read_plan(self._connection, self._statements[number]))
        if key not in self._steps:
            try:
                if number not in self._runs:
                    self._runs[number] = self._prepare(self._statements[number])
                runs = self._runs[number]
                self._steps[key] = tuple(self._count_steps(runs.sql, values) for values in runs.values)
            except (apsw.FullError, apsw.InterruptError):
                raise
            except (apsw.Error, UnicodeError):
                self._steps[key] = None
        return self._steps[key]

    def _count_steps(self, sql: str, values: tuple[apsw.SQLiteValue, ...]) -> int:
        connection = self._connection
        counts = []
        polls = itertools.count(1)

        def record(event: dict[str, Any]) -> None:
            counts.append(event["stmt_status"]["SQLITE_STMTSTATUS_VM_STEP"])

        def is_over() -> bool:
            return self._should_stop() or next(polls) * _STEPS_BETWEEN_POLLS > _MAX_STEPS

        connection.execute("BEGIN")
        connection.trace_v2(apsw.SQLITE_TRACE_PROFILE, record)
        connection.set_progress_handler(is_over, _STEPS_BETWEEN_POLLS)
        try:
            for _ in connection.execute(sql, values):
                pass
        except apsw.InterruptError:
            if self._should_stop():
                raise
            return _MAX_STEPS
        finally:
            connection.trace_v2(0, None)
            connection.set_progress_handler(self._should_stop, _STEPS_BETWEEN_POLLS)
            if connection.in_transaction:
                connection.execute("ROLLBACK")
        return int(sum(counts))

    def _prepare(self, statement: str) -> _Runs:
        statement = apsw.ext.query_info(self._connection, statement).first_query  # Only this one was planned.
        sql, parameters = find_parameters(statement, read_columns(self._connection, statement))
        columns = {parameter.column for parameter in parameters if parameter.column}
        rows = {}
        for table in {column.table for column in columns}:
            rows[table] = self._sample_rows(table, [column.name for column in columns if column.table == table])
        samples = [self._values(parameters, rows, sample) for sample in range(_SAMPLES)]
        return _Runs(sql, list(dict.fromkeys(samples)))

    def _sample_rows(self, table: str, names: Sequence[str]) -> list[_Row]:
        """Return evenly spaced rows, from the oldest to the newest. Frequent values are thus sampled more often."""
        source = f"FROM {quote(table)} NOT INDEXED"
        # An application does not search for `= NULL`.
        with_values = f"{source} WHERE " + " AND ".join(f"{quote(name)} IS NOT NULL" for name in names)
        for rows in (with_values, source):
            if count := self._connection.execute(f"SELECT count(*) {rows}").get:
                query = f"SELECT {quote_list(names)} {rows} LIMIT 1 OFFSET ?"
                offsets = [(count - 1) * sample // (_SAMPLES - 1) for sample in range(_SAMPLES)]
                found = [self._connection.execute(query, (offset,)).fetchall()[0] for offset in offsets]
                return [dict(zip(names, row, strict=True)) for row in found]
        return [dict.fromkeys(names)] * _SAMPLES

    def _values(
        self, parameters: Sequence[Parameter], rows: dict[str, list[_Row]], sample: int
    ) -> tuple[apsw.SQLiteValue, ...]:
        values: list[apsw.SQLiteValue] = []
        named: _Row = {}
        uses: Counter[Column] = Counter()
        for name, preceded_by, column in parameters:
            value: apsw.SQLiteValue
            if preceded_by == "limit":
                value = _LIMITS[sample % len(_LIMITS)]
            elif preceded_by == "offset" or column is None:
                value = 0
            elif sample == 0 and preceded_by in ("<", "<=", ">", ">="):
                value = self._narrowest_bound(column, preceded_by)
            else:
                # The items of a list, and the two ends of a range, come from different rows.
                value = rows[column.table][(sample + uses[column]) % _SAMPLES][column.name]
                uses[column] += 1
            values.append(value if name == "?" else named.setdefault(name, value))
        return tuple(values)

    def _narrowest_bound(self, column: Column, operator: str) -> apsw.SQLiteValue:
        """Ranges such as `expires < now` mostly match few rows, while a sampled bound matches half of them."""
        function = "min" if operator.startswith("<") else "max"
        query = f"SELECT {function}({quote(column.name)}) FROM {quote(column.table)}"
        return self._connection.execute(query).fetchall()[0][0]
