"""Compare the exported rows with those after the span, and write the changes that are to be reverted.

The comparison runs in the promoted temporary server, on the text of each value, because its type may be gone.
Its tables name each column `cN`, after the number of the live column. A row is followed through the span's updates, or
found by its key after a rewrite. A row that was deleted, truncated or dropped is not the next one with its key.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql.catalog import Table
from matriarch.sql.server import Session
from matriarch.undo.catalog import Column, cannot_undo
from matriarch.undo.difference import READER, SpanColumns, TableDifference, WrittenLeaf, in_blocks
from matriarch.undo.footprint import BlockSet
from matriarch.undo.snapshots import paused_standby, roll_back_prepared
from matriarch.undo.span.before import ExportedTable, all_blocks, export_tables, require_restored
from matriarch.undo.span.search import SpanFootprint
from matriarch.undo.span.tables import NamedTable, TableState, read_state
from matriarch.undo.wal import ArchivedWal

_DROPPED_LEAF = 0  # stands for the OID of a table or partition that no longer exists
# The span's writes in WAL order (`n`), each with the row version's address before and after it.
_WRITES = "CREATE TEMP TABLE writes (n bigint, kind text, file oid, old tid, new tid, new_file oid)"
_TABLES = """
    CREATE TEMP TABLE after_values ({new});
    CREATE TEMP TABLE after (rel oid, file oid, at tid, LIKE after_values);
    CREATE TEMP TABLE before (rel oid, file oid, at tid, is_emptied boolean, {old})
"""
# Pairs each row before the span with the same row after it, and keeps the pairs that differ. A row version's address
# is (file, at).
#   versions  each old row that was written, followed from its `origin` through every later write
#   last      the end of each such chain
#   new       the rows after the span, with the text of their key, of the columns on both sides, and of all columns
#   old       the same before the span. `later_key` is the row's key afterwards. A deleted row has one only if an
#             identical row (`twin`) was inserted again.
_CHANGES = """
    ANALYZE before (file, at), after (file, at);
    CREATE TEMP TABLE changes AS WITH RECURSIVE
    versions AS (
        SELECT file, at AS origin, 0::bigint AS n, 'update' AS kind, file AS new_file, at FROM before
        WHERE (file, at) IN (SELECT file, old FROM writes)
        UNION ALL
        SELECT v.file, v.origin, next.* FROM versions v, LATERAL (
            SELECT n, kind, new_file, new FROM writes w
            WHERE (w.file, w.old) = (v.new_file, v.at) AND w.n > v.n ORDER BY w.n LIMIT 1) next),
    last AS (SELECT DISTINCT ON (file, origin) * FROM versions ORDER BY file, origin, n DESC),
    new AS (SELECT *, {key} AS key, {shared} AS shared, {new} AS body FROM after),
    old AS (
        SELECT b.*, CASE WHEN is_emptied OR last.kind = 'delete' THEN twin.key
                         ELSE coalesce(successor.key, b.key) END AS later_key
        FROM (SELECT *, {key} AS key, {shared} AS shared, {old} AS body FROM before) b
        LEFT JOIN last ON (last.file, last.origin) = (b.file, b.at)
        LEFT JOIN new successor ON (successor.file, successor.at) = (last.new_file, last.at)
        LEFT JOIN new twin ON (twin.key, twin.shared) = (b.key, b.shared))
    SELECT coalesce({target_rel}, old.rel) AS old_rel, new.rel AS new_rel, new.at, old.body AS old, new.body AS new,
           CASE WHEN old.shared <> new.shared THEN array_remove(ARRAY[{changed}]::int[], NULL) END AS changed
    FROM old FULL JOIN new ON new.key = old.later_key
    WHERE old.shared IS DISTINCT FROM new.shared OR {refills}
"""
_CHANGED_COLUMNS = "SELECT number, count(*) FROM changes, unnest(changed) number GROUP BY number ORDER BY number"
# The changes to revert: inserts on request, all deletes, and updates of named or refilled columns.
_SELECTED = """
    FROM changes WHERE CASE WHEN old IS NULL THEN {deletes} ELSE new IS NULL OR {refills} OR changed && {named} END
"""


async def write_span_difference(
    source: RecoverySource,
    wal: ArchivedWal,
    span: SpanFootprint,
    tables: Sequence[NamedTable],
    omitted: frozenset[str],
    *,
    delete_inserted: bool,
) -> tuple[list[TableDifference], list[str]]:
    """Return the tables with rows to revert, and warnings about what stays. Raises Refused."""
    first = min(span.locked_at.values(), default=span.first.position)
    folder = span.writes.parent
    async with paused_standby(source, wal, first, span.last.lsn, omitted) as standby:
        if not (exported := await export_tables(standby, span, tables, folder)):
            message = "The named tables did not exist when the span began. Take --since from the list."
            raise Refused(message, reason=Reason.TABLE_NOT_FOUND)
        await standby.promote()
        source.tracker.step("Reading")
        async with standby.session(span.database) as session:
            await roll_back_prepared(session)
            await session.execute(f"{READER}; {_WRITES}")
            await session.copy_to_table("writes", source=span.writes)
            await session.execute("CREATE INDEX ON writes (file, old, n); ANALYZE writes")
            writer = _Writer(session, span, folder, delete_inserted)
            for table in tables:
                if (before := exported.get(table.live.root.oid)) is None:
                    writer.warnings.append(f"{table.live.root.name} did not exist when the span began, and stays.")
                    continue
                after = replace(before.state, leaves={})
                if oid := await table.find_oid(session):
                    after = await read_state(session, oid)
                    await require_restored(standby, session, after)
                await writer.add(_Comparison(table, before, after, span.truncated))
    if writer.missing_columns and not writer.tables:
        message = (
            f"Add {', '.join(writer.missing_columns)} again first. Undo refills columns, but does not create them."
        )
        raise Refused(message, reason=Reason.CANNOT_UNDO)
    missing = [f"{name} has been dropped. Add it again to get its values back." for name in writer.missing_columns]
    return writer.tables, missing + writer.warnings


class _Comparison:
    """How one table's columns and partitions correspond before the span, after it, and now. Pure."""

    def __init__(self, table: NamedTable, before: ExportedTable, after: TableState, truncated: set[int]) -> None:
        self.table = table
        self.before = before
        self.after = after

        # These map a live column to the same column before the span, and after it.
        self.old = before.state.match_columns(table.live)
        self.refilled = self._columns_added_again()
        self.new = {
            live: new for live, new in after.match_columns(table.live).items() if live.name not in self.refilled
        }
        self.shared = [column for column in self.old if column in self.new]
        stored = [column for column in before.state.columns if not column.generated]
        self.missing = [column.name for column in stored if column not in self.old.values()]
        self.key = self._unchanged_key()

        replaced = self._leaves_with_new_files()
        self.emptied = {oid for oid in replaced if oid in truncated or oid not in after.leaves}
        self.rewritten = replaced - self.emptied

    def _columns_added_again(self) -> set[str]:
        """Return the live columns whose predecessors the span dropped."""
        is_same_table = self.after.root.oid == self.before.state.root.oid
        state = self.after if is_same_table else self.before.state
        surviving = {column.number for column in state.columns}
        return {live.name for live, old in self.old.items() if old.number not in surviving}

    def _unchanged_key(self) -> list[str]:
        """Return the first key of the live table that was also a key before the span, or an empty list."""
        old_names = {column.name: self.old[column].name for column in self.shared}
        old_keys = [set(key) for key in self.before.state.keys]
        for key in self.table.live.keys:
            if {old_names.get(name, "") for name in key} in old_keys:
                return key
        return []

    def _leaves_with_new_files(self) -> set[int]:
        files = {leaf.file_number for leaf in self.after.leaves.values()}
        return {oid for oid, leaf in self.before.state.leaves.items() if leaf.file_number not in files}

    def check(self, *, delete_inserted: bool) -> None:
        """Raise Refused if the old values cannot be put back faithfully."""
        live = self.table.live
        named = self.table.named_columns
        if not self.old:
            raise cannot_undo(f"{live.root.name} has none of the columns that it had before the span.")
        is_followed = not self.rewritten and all(
            leaf.has_tids or oid in self.emptied for oid, leaf in self.before.leaves.items()
        )
        if not self.key and (named or self.refilled or delete_inserted or not is_followed):
            raise cannot_undo(
                f"{live.root.name} needs a primary key or NOT NULL unique index, now and before the span."
            )
        if unknown := named - {column.name for column in self.old}:
            raise cannot_undo(f"{live.root.name}.{min(unknown)} is generated, or did not exist before the span.")

        files = {leaf.file_number for leaf in live.leaves.values()}
        is_rewritten = bool(self.rewritten) or any(leaf.file_number not in files for leaf in self.after.leaves.values())
        for current, old in self.old.items():
            is_same = (live.root.oid, current.number) == (self.before.state.root.oid, old.number)
            if is_same and current.name not in named and current.is_converted_from(old, is_rewritten=is_rewritten):
                raise cannot_undo(
                    f"The type of {live.root.name}.{current.name} has changed. Name it with --column to put its old "
                    "values back without a conversion."
                )

    def live_oid(self, leaf: Table) -> int:
        """Return the OID of the live table or partition, or `_DROPPED_LEAF`."""
        live_leaf = self.table.live.find_leaf(leaf)
        return live_leaf.oid if live_leaf else _DROPPED_LEAF

    def changes_sql(self) -> str:
        def row(columns: Iterable[Column]) -> str:
            return f"ROW({', '.join(_names(columns))})::text"

        changed = "CASE WHEN old.c{0} IS DISTINCT FROM new.c{0} THEN {0} END"
        return _CHANGES.format(
            key=row(column for column in self.shared if column.name in self.key) if self.key else "(file, at)::text",
            shared=row(self.shared),
            old=row(self.old),
            new=row(self.new),
            changed=", ".join(changed.format(column.number) for column in self.shared),
            refills=bool(self.refilled),
            target_rel="old.rel" if self.table.moves_rows else "CASE WHEN old.rel IS NOT NULL THEN new.rel END",
        )


def _names(columns: Iterable[Column], suffix: str = "") -> list[str]:
    return [f"c{column.number}{suffix}" for column in columns]


@dataclass(slots=True)
class _Writer:
    """Compares one table after another, and collects their files and warnings."""

    session: Session
    span: SpanFootprint
    folder: Path
    delete_inserted: bool
    tables: list[TableDifference] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    missing_columns: list[str] = field(default_factory=list)
    rows: int = 0

    async def add(self, comparison: _Comparison) -> None:
        """Compare one table, and write the rows that are to be reverted to a file."""
        comparison.check(delete_inserted=self.delete_inserted)
        session = self.session
        live = comparison.table.live
        named = comparison.table.named_columns
        old = ", ".join(_names(comparison.old, " text"))
        new = ", ".join(_names(comparison.new, " text"))
        await session.execute(_TABLES.format(old=old, new=new))
        await self._load_before(comparison)
        leaves = await self._load_after(comparison)
        await session.execute(comparison.changes_sql())

        # Select the changes to revert. Each needs a partition that still exists.
        numbers = [column.number for column in live.columns if column.name in named]
        selected = _SELECTED.format(
            deletes=self.delete_inserted, refills=bool(comparison.refilled), named=f"ARRAY{numbers}::int[]"
        )
        leaf_pairs = await session.fetch(f"SELECT DISTINCT old_rel, new_rel {selected}")
        changed_leaves = {oid for pair in leaf_pairs for oid in pair}
        if _DROPPED_LEAF in changed_leaves:
            former = (comparison.before.state.leaves | comparison.after.leaves).values()
            missing_partitions = ", ".join(
                leaf.printed_name for leaf in former if comparison.live_oid(leaf) == _DROPPED_LEAF
            )
            raise cannot_undo(f"{live.root.name} lacks the partitions {missing_partitions}. Create them again first.")

        if changed_leaves:
            file = self.folder / f"rows-{live.root.oid}"
            query = f"SELECT {self.rows} + row_number() OVER (), old_rel, new_rel, at, old, new {selected}"
            status = await session.copy_from_query(query, output=file)
            self.rows += int(status.split()[-1])
            columns = SpanColumns(
                old=[column.name for column in comparison.old],
                new=[column.name for column in comparison.new],
                reverted=named | comparison.refilled,
                was_emptied=bool(comparison.emptied),
            )
            leaves = [leaf for leaf in leaves if leaf.relation.oid in changed_leaves]
            self.tables.append(TableDifference(live.root, live.columns, leaves, file, columns))

        await self._report_what_stays(comparison)
        await session.execute("DROP TABLE before, after, after_values, changes")

    async def _load_before(self, comparison: _Comparison) -> None:
        for oid, export in comparison.before.leaves.items():
            leaf = comparison.before.state.leaves[oid]
            await self.session.execute(f"""
                ALTER TABLE before ALTER rel SET DEFAULT {comparison.live_oid(leaf)},
                                   ALTER file SET DEFAULT {leaf.file_number},
                                   ALTER is_emptied SET DEFAULT {oid in comparison.emptied}""")
            columns = ["at", *_names(comparison.old)] if export.has_tids else _names(comparison.old)
            await self.session.copy_to_table("before", source=export.file, columns=columns)

    async def _load_after(self, comparison: _Comparison) -> list[WrittenLeaf]:
        """Return the live leaves, each with its file after the span and the blocks that were read."""
        files = {oid: (leaf.file_number, BlockSet()) for oid, leaf in comparison.table.live.leaves.items()}
        values = ", ".join(f"t.{column.name}" for column in comparison.new.values())
        for oid, leaf in comparison.after.leaves.items():
            blocks = self.span.blocks.get(leaf.file_number, BlockSet())
            if oid not in comparison.before.leaves or comparison.before.leaves[oid].is_whole:
                blocks = await all_blocks(self.session, leaf)
            live_oid = comparison.live_oid(leaf)
            files[live_oid] = leaf.file_number, blocks
            select = f"{leaf.file_number}::oid, {live_oid}::oid AS rel, t.ctid, '', ROW({values})::text"
            await self.session.execute(
                """INSERT INTO after SELECT rel, file, at, (body).* FROM (
                       SELECT rel, file, at, body::after_values FROM matriarch_undo_reader.versions($1) OFFSET 0) v""",
                in_blocks(select, leaf.identifier, blocks),
            )
        return [WrittenLeaf(relation, comparison.key, *files[relation.oid]) for relation in comparison.table.partitions]

    async def _report_what_stays(self, comparison: _Comparison) -> None:
        name = comparison.table.live.root.name
        named = comparison.table.named_columns
        self.missing_columns += [f"{name}.{column}" for column in comparison.missing]
        unnamed = {column.number: column.name for column in comparison.shared if column.name not in named}
        counts = await self.session.fetch(_CHANGED_COLUMNS)
        unreverted = [f"{unnamed[number]} ({rows})" for number, rows in counts if number in unnamed]
        if unreverted:
            self.warnings.append(f"Changed values in {name} stay unless --column names them: {', '.join(unreverted)}.")
        inserted = await self.session.fetchval("SELECT count(*) FROM changes WHERE old IS NULL")
        if inserted and not self.delete_inserted:
            self.warnings.append(f"Rows inserted into {name} stay without --delete-inserted: {inserted}.")
