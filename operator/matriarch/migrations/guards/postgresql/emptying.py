"""Decide whether a statement has emptied a table.

A table was emptied if it has no more rows than were inserted, and no targeted delete explains that. The statement's
code is read only if a probe leaves the question open.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from matriarch.migrations.destructive import ExistingData
from matriarch.migrations.guards.deletes import find_deletes, untargeted_tables
from matriarch.migrations.guards.postgresql.activity import ActivityWatch, TableDefinition
from matriarch.migrations.guards.postgresql.probes import has_rows, probe_rows
from matriarch.migrations.guards.postgresql.reach import read_reach
from matriarch.migrations.statements import Statement
from matriarch.sql.server import Session

KEEPS_ROWS = r"(ALTER TABLE|CLUSTER)\b"

_MAY_TRUNCATE = r"\b(?<!= ')TRUNCATE\b(?!\s+O[NR]\b)|\bEXECUTE\b(?!\s+(FUNCTION|PROCEDURE)\b)"
_COLUMN_NAMES = """
    SELECT relname, oid, ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0)
    FROM pg_class c WHERE oid = ANY($1) AND relkind IN ('r', 'p', 'v', 'f') ORDER BY pg_table_is_visible(oid)
"""
_WITHOUT_PAGES = "SELECT oid FROM unnest($1::oid[]) oid WHERE pg_relation_size(oid) = 0"


class RowsVerdict(Enum):
    KEPT = auto()
    LOST = auto()
    DELETED_BY_CONDITION = auto()  # A targeted delete has removed the last rows.
    HARMLESSLY_EMPTY = auto()  # The application has emptied the table, or other partitions still have rows.


@dataclass(frozen=True, slots=True)
class Removals:
    """How statements can remove rows, including the functions and triggers that they reach."""

    deletes: dict[str, bool]  # by table: whether they are targeted
    oids: dict[str, int]
    truncates: bool


async def read_removals(session: Session, statements: Sequence[Statement]) -> Removals:
    reach = await read_reach(session, statements)
    named = await session.fetch(_COLUMN_NAMES, reach.relations)
    sql = "\n;".join(statement.text for statement in statements) + reach.bodies
    deletes = find_deletes(sql, "postgresql", {name: columns for name, _, columns in named})
    return Removals(deletes, {name: oid for name, oid, _ in named}, reach.has(_MAY_TRUNCATE))


async def find_truncated_in_place(
    session: Session, activity: ActivityWatch, rewritten: Collection[int], statements: Sequence[Statement]
) -> set[int]:
    """Return the tables that may have been truncated without a change of their file or their counts.

    TRUNCATE reuses a file that the transaction has created, and resets the counts. Such a table now has no pages, or
    was refilled with exactly as many rows as the step had inserted before.
    """
    if not rewritten:
        return set()
    suspects = {row["oid"] for row in await session.fetch(_WITHOUT_PAGES, rewritten)}
    filled = activity.inserted_into.intersection(rewritten)
    if filled and (await read_reach(session, statements)).has(_MAY_TRUNCATE):
        suspects |= filled
    return suspects


class EmptyingCheck:
    """Judges one statement, or a run of INSERTs and UPDATEs. `tables` has those that it changed, and their roots."""

    def __init__(
        self,
        session: Session,
        statements: Sequence[Statement],
        activity: ActivityWatch,
        tables: Mapping[int, TableDefinition],
        *,
        transactional: bool,
    ) -> None:
        self._session = session
        self._statements = statements
        self._activity = activity
        self._tables = tables
        self._transactional = transactional
        self._removals: Removals | None = None
        self._inserted = Counter[int]()  # A root's count includes its partitions.
        for oid, table in tables.items():
            self._inserted.update(dict.fromkeys((oid, table.root), activity.change(oid).inserted))

    async def judge(self, oid: int) -> RowsVerdict:
        change = self._activity.change(oid)
        deleted = change.has_deleted or await self._may_have_uncounted_deletes(oid)
        if not (deleted or change.is_rewritten):
            return RowsVerdict.KEPT
        if deleted and self._transactional and self._deletes_without_condition(oid):
            return RowsVerdict.LOST  # A probe could see rows that the application has inserted since.
        new_rows = max(self._inserted[oid], change.growth_in_step if change.is_rewritten else 0)
        if await probe_rows(self._session, oid, more_than=new_rows, may_lock=change.is_rewritten):
            return RowsVerdict.KEPT
        only_deleted = deleted and change.after.file == change.before.file
        if change.is_rewritten and not only_deleted and (await self.removals()).truncates:
            kept = await has_rows(self._session, oid, more_than=change.growth_in_step, may_lock=True)
            return RowsVerdict.KEPT if kept else RowsVerdict.LOST
        return await self._judge_delete(oid) if deleted else await self._judge_rewrite(oid)

    async def _judge_rewrite(self, oid: int) -> RowsVerdict:
        if await has_rows(self._session, oid, may_lock=True):
            return RowsVerdict.KEPT
        return RowsVerdict.HARMLESSLY_EMPTY if self._statements[0].match(KEEPS_ROWS) else RowsVerdict.LOST

    async def _judge_delete(self, oid: int) -> RowsVerdict:
        session = self._session
        root = self._tables[oid].root
        if root != oid and not (await self.removals()).deletes:  # An UPDATE can move rows between partitions.
            if not await has_rows(session, root, may_lock=True):
                return RowsVerdict.LOST
        elif not await self.is_targeted(oid):
            return RowsVerdict.KEPT if await self._keeps_rows(oid) else RowsVerdict.LOST
        if await has_rows(session, oid, may_lock=self._activity.change(oid).is_rewritten):
            return RowsVerdict.KEPT
        if root != oid and await has_rows(session, root):
            return RowsVerdict.HARMLESSLY_EMPTY
        return RowsVerdict.DELETED_BY_CONDITION

    async def is_targeted(self, oid: int) -> bool:
        removals = await self.removals()
        for name in untargeted_tables(removals.deletes, *(table.name for table in self._with_root(oid))):
            if name not in removals.oids or not await self._keeps_rows(removals.oids[name]):
                return False
        return bool(removals.deletes)

    async def removals(self) -> Removals:
        if self._removals is None:
            self._removals = await read_removals(self._session, self._statements)
        return self._removals

    async def _may_have_uncounted_deletes(self, oid: int) -> bool:
        """Outside a transaction, the statement's commit may have reset the counts."""
        if self._transactional:
            return False
        removals = await self.removals()
        return any(removals.oids.get(name) == oid for name in removals.deletes)

    async def _keeps_rows(self, oid: int) -> bool:
        return await has_rows(self._session, oid, more_than=self._inserted[oid], may_lock=True)

    def _deletes_without_condition(self, oid: int) -> bool:
        data = ExistingData([definition.table for definition in self._with_root(oid)], "postgresql")
        return any(suspicion.rule == "delete-without-where" for suspicion in data.apply(self._statements[0], ()))

    def _with_root(self, oid: int) -> list[TableDefinition]:
        table = self._tables[oid]
        return [table, self._tables.get(table.root, table)]
