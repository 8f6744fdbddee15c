# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Count the planned rows and their conflicts, and pick the rows to show."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from matriarch.reports.undo import ConflictCount, RowSample, TableChanges, UndoResult
from matriarch.sql.server import Session
from matriarch.undo.revert.access import run_as_owner
from matriarch.undo.revert.plan import LiveTable, fields

_MAX_VALUE_LENGTH = 200  # characters of a value


async def add_counts(session: Session, table: LiveTable, result: UndoResult) -> UndoResult:
    """Return `result` with this table's changes, conflicts and warnings added."""
    name = table.root.name
    ((total, inserted, deleted, reverted, unchanged),) = await session.fetch(f"""
        SELECT count(*), count(*) - count(old_rel), count(*) - count(new_rel),
               count(action) FILTER (WHERE skips_row IS NOT TRUE), count(*) FILTER (WHERE num_nulls(action, kind) = 2)
        FROM {table.plan} LEFT JOIN undo_conflicts USING (id)""")
    changes = TableChanges(table=name, inserted=inserted, updated=total - inserted - deleted, deleted=deleted)
    conflicts = await session.fetch(f"""
        SELECT kind, subject, count(*) AS rows FROM {table.plan} JOIN undo_conflicts USING (id)
        GROUP BY kind, subject ORDER BY kind, subject""")
    return replace(
        result,
        tables=(*result.tables, changes),
        reverted=result.reverted + reverted,
        unchanged=result.unchanged + unchanged,
        conflicts=(*result.conflicts, *(ConflictCount(table=name, **row) for row in conflicts)),
        warnings=(*result.warnings, *_warnings(table)),
    )


def _warnings(table: LiveTable) -> list[str]:
    warning = (
        f"{table.root.name} has been rewritten or truncated since. A later edit of any column makes a row a conflict, "
        "and old values return without any conversion."
    )
    return [warning] if any(leaf.is_rewritten for leaf in table.leaves) else []


async def warn_of_new_rows(session: Session, table: LiveTable) -> list[str]:
    """The application may have reacted to an empty table, for example with a second account for a user."""
    query = f"SELECT count(*) FROM {table.plan} WHERE action = 'delete' OR action IS NULL AND new_rel IS NULL"
    planned = await session.fetchval(query)
    rows = 0
    for leaf in table.leaves:
        rows += await run_as_owner(session, leaf.relation, f"SELECT FROM {leaf.relation.scan} LIMIT {planned + 1}")
    warning = (
        f"{table.root.name} has new rows since it was emptied. They stay, and may duplicate old rows under other keys. "
        "Check them, or use point-in-time recovery instead."
    )
    return [warning] if rows > planned else []


async def read_samples(session: Session, tables: Sequence[LiveTable], limit: int) -> tuple[RowSample, ...]:
    """Return up to `limit` conflicts, and about as many other rows, which are spread over the tables."""
    conflicts: list[RowSample] = []
    others: list[RowSample] = []
    for table in tables:
        conflicts += await _samples(session, table, "kind IS NOT NULL", limit - len(conflicts))
        per_table = -(-limit // len(tables))  # rounded up
        others += await _samples(session, table, "kind IS NULL AND action IS NOT NULL", per_table)
    return (*conflicts, *others)


async def _samples(session: Session, table: LiveTable, condition: str, limit: int) -> list[RowSample]:
    names = table.names

    def texts(row: str) -> str:
        values = ", ".join(
            f"CASE WHEN num_nulls({value}) = 0 THEN left(format('%s', {value}), {_MAX_VALUE_LENGTH}) END"
            for value in fields(f"({row})", table.names)
        )
        return f"CASE WHEN num_nulls({row}) = 0 THEN ARRAY[{values}] END"

    def by_column(row: Sequence[str | None] | None, indexes: Sequence[int]) -> dict[str, str | None] | None:
        return {names[index]: row[index] for index in indexes} if row else None

    rows = await session.fetch(f"""
        SELECT {texts("old")}, {texts("new")}, {texts("live")}, reverts || edited, kind, subject
        FROM {table.plan} LEFT JOIN undo_conflicts USING (id) WHERE {condition} LIMIT {limit:d}""")
    samples = []
    for old, new, live, changed, kind, subject in rows:
        shown = sorted(position - 1 for position in changed) if old and new else range(len(names))
        key = {name: (old or new)[names.index(name)] for name in table.leaves[0].key_columns}
        sample = RowSample(
            table=table.root.name,
            key=key,
            before=by_column(old, shown),
            after=by_column(new, shown),
            now=by_column(live, shown),
        )
        samples.append(replace(sample, conflict=kind, subject=subject) if kind else sample)
    return samples
