# ruff: noqa: S608 - names are quoted, and values are parameters
"""Delete a SQLite table's expired rows in batches. The table is read in key order, so the column needs no index."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import groupby
from typing import Any, Protocol, TypeVar

import apsw

from matriarch.common.errors import Refused
from matriarch.decide.epoch_units import Unit
from matriarch.decide.maintenance.cascades import Cascade, Reference, find_cascades
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.expiry import Expiry, RowState, classify, plan_expiry
from matriarch.maintenance.cleanup import Deletion
from matriarch.maintenance.pace import Pace
from matriarch.postgres.sql import quote
from matriarch.sql.sqlite.database import table_names

T = TypeVar("T")
Key = tuple[Any, ...]

ROWS_PER_SCAN = 5000  # Without WAL, a reader blocks writers too.

# Text that is not ASCII is no time, and may not even be valid UTF-8.
_STATE = "matriarch_row_state(CASE WHEN typeof({0}) = 'text' AND {0} GLOB '*[^ -~]*' THEN '' ELSE {0} END)"
_REFERENCES = """
    SELECT k.id, parent.name, k.on_delete, k."from",
           coalesce(k."to", (SELECT name FROM pragma_table_info(parent.name) WHERE pk = k.seq + 1), '_rowid_')
    FROM pragma_foreign_key_list(?) k
    JOIN sqlite_schema parent ON parent.type = 'table' AND parent.name = k."table" COLLATE NOCASE
    ORDER BY k.id, k.seq
"""


class RunStep(Protocol):
    async def __call__(self, work: Callable[[apsw.Connection], T]) -> T:
        """Run `work` in a thread, on a connection of its own."""


@dataclass(frozen=True, slots=True)
class SqliteTarget:
    label: str
    table: str  # quoted, like the other names
    column: str
    key: tuple[str, ...]  # the columns in whose order the table is stored
    expiry: Expiry

    @property
    def expired(self) -> str:
        return f"{_STATE.format(self.column)} = {RowState.EXPIRED}"

    def key_is(self, operator: str) -> str:
        columns = ", ".join(self.key)
        placeholders = ", ".join("?" * len(self.key))
        return f"({columns}) {operator} ({placeholders})"


@dataclass(frozen=True, slots=True)
class SqliteExpiringTable:
    """Implements `cleanup.ExpiringTable`."""

    step: RunStep
    target: SqliteTarget
    pace: Pace
    batch_size: int

    async def count_rows(self) -> Counter[RowState]:
        counts: Counter[RowState] = Counter()
        after: Key = ()
        while True:
            await self.pace.proceed(f"Read {counts.total():,} rows of {self.target.label}")
            if not (rows := await self._run(partial(self._scan, after=after))):
                return counts
            counts.update(state for state, _ in rows)
            after = rows[-1][1]

    async def delete_expired(self, deletion: Deletion) -> None:
        after: Key = ()
        while rows := await self._run(partial(self._scan, after=after)):
            self.pace.check_deadline()
            keys = [key for state, key in rows if state is RowState.EXPIRED]
            batches = [keys[start : start + self.batch_size] for start in range(0, len(keys), self.batch_size)]
            while batches:
                batch = batches.pop()  # the newest first, because they may reference older rows
                async with self.pace.batch(f"Deleted {deletion.rows:,} rows from {self.target.label}"):
                    await self._run(partial(self._delete, keys=batch, deletion=deletion))
            after = rows[-1][1]

    async def count_cascades(self) -> list[tuple[Cascade, int | None]]:
        def count(connection: apsw.Connection) -> list[tuple[Cascade, int | None]]:
            cascades = find_cascades(self.target.table, self.target.expired, list(_read_references(connection)))
            return [(cascade, connection.execute(cascade.count_query).get) for cascade in cascades]

        await self.pace.proceed(f"Counting the rows that reference {self.target.label}")
        return await self._run(count)

    async def _run(self, work: Callable[[apsw.Connection], T]) -> T:
        def prepared(connection: apsw.Connection) -> T:
            connection.create_scalar_function("matriarch_row_state", partial(classify, self.target.expiry), 1)
            connection.execute("PRAGMA foreign_keys = ON")  # as in Prisma's connections, so that deletes cascade
            return work(connection)

        return await self.step(prepared)

    def _scan(self, connection: apsw.Connection, after: Key) -> list[tuple[RowState, Key]]:
        target = self.target
        key = ", ".join(self.target.key)
        condition = target.key_is(">") if after else "1"
        limit = max(ROWS_PER_SCAN, self.batch_size)
        query = f"""
            SELECT {_STATE.format(target.column)}, {key} FROM {target.table}
            WHERE {condition} ORDER BY {key} LIMIT {limit}
        """
        return [(RowState(row[0]), row[1:]) for row in connection.execute(query, after)]

    def _delete(self, connection: apsw.Connection, keys: list[Key], deletion: Deletion) -> None:
        """Delete the rows that are still expired. A rejected batch is halved until the rejected rows are alone."""
        target = self.target
        condition = f"{target.key_is('>=')} AND {target.key_is('<=')} AND {target.expired}"
        connection.execute("BEGIN IMMEDIATE")  # Without it, a trigger's RAISE(FAIL) would commit a part of the batch.
        try:
            connection.execute(f"DELETE FROM {target.table} WHERE {condition}", (*keys[0], *keys[-1]))
            deleted = connection.changes()
            connection.execute("COMMIT")  # checks deferred foreign keys
            deletion.rows += deleted
        except apsw.ConstraintError as error:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            deletion.rejection = str(error)
            if middle := len(keys) // 2:
                self._delete(connection, keys[middle:], deletion)
                self._delete(connection, keys[:middle], deletion)


def find_target(connection: apsw.Connection, cleanup: Cleanup) -> SqliteTarget:
    """Raises Refused if the rule does not fit the database."""
    if cleanup.database is not None or cleanup.schema not in (None, "main"):
        raise Refused(f"SQLite has no schemas or databases. Remove them from the clean-up of {cleanup.label}.")
    table_row = connection.execute(
        "SELECT name, wr FROM pragma_table_list(?) WHERE schema = 'main' AND type = 'table'", (cleanup.table,)
    ).get
    if table_row is None:
        raise Refused(f"There is no table {cleanup.table}.")
    table, without_rowid = table_row
    columns = list(connection.execute("SELECT name, type, pk FROM pragma_table_xinfo(?) ORDER BY pk", (table,)))
    # This check matters, because SQLite reads an unknown name in double quotes as a string.
    declared_type = next((kind for name, kind, _ in columns if name.lower() == cleanup.column.lower()), None)
    if declared_type is None:
        raise Refused(f"The table {cleanup.table} has no column {cleanup.column}.")
    key = tuple(quote(name) for name, _, position in columns if position) if without_rowid else ("_rowid_",)
    if declared_type == "DATETIME" and "_prisma_migrations" in table_names(connection):  # An Int may hold seconds.
        expiry = plan_expiry(cleanup, datetime.now(UTC), known_zones=(UTC,), known_unit=Unit.MILLISECONDS)
    else:
        expiry = plan_expiry(cleanup, datetime.now(UTC))
    return SqliteTarget(cleanup.label, quote(table), quote(cleanup.column), key, expiry)


def _read_references(connection: apsw.Connection) -> Iterator[Reference]:
    for child in table_names(connection):
        for (_, parent, on_delete), group in groupby(connection.execute(_REFERENCES, (child,)), lambda row: row[:3]):
            column_pairs = [row[3:] for row in group]
            child_columns = ", ".join(quote(column) for column, _ in column_pairs)
            parent_columns = ", ".join(quote(column) for _, column in column_pairs)
            yield Reference(quote(child), child_columns, quote(parent), parent_columns, on_delete)
