"""Copy tables from a restored backup into a schema of the live database, in one transaction.

A copy has only columns and rows. Without defaults, constraints or triggers it shares no sequence with a live table,
and takes no lock on one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.backup.postgresql.tables import access
from matriarch.backup.postgresql.tables.catalog import SourceTable
from matriarch.backup.postgresql.tables.columns import CopyColumn, plan_columns
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker, size
from matriarch.common.reasons import Reason
from matriarch.decide.restore.table_names import TableName, copy_comment, copy_names
from matriarch.jobs.live_spec import RestoredTable
from matriarch.jobs.spec import TablesTask
from matriarch.postgres.sql import literal, quote
from matriarch.sql.copy import copy_rows, read_copy_text, transfer_encoding
from matriarch.sql.server import Session

_EXISTING = """
    SELECT relname, coalesce(obj_description(c.oid, 'pg_class'), '')
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND relname = ANY ($2::text[])
"""
_PUBLICATION = "SELECT pubname FROM pg_publication_tables WHERE schemaname = $1 AND tablename = $2"


@dataclass(frozen=True, slots=True)
class _Copy:
    source: SourceTable
    name: TableName
    columns: list[CopyColumn]
    access: access.CopyAccess

    def select_from(self, table: str) -> str:
        column_list = ", ".join(quote(column.name) for column in self.columns)
        return f"SELECT {column_list} FROM {table}"  # noqa: S608

    @property
    def source_query(self) -> str:
        only = "ONLY " if self.source.children else ""
        return self.select_from(f"{only}{self.source.name.sql}")


async def find_own_copies(live: Session, task: TablesTask, names: Sequence[str]) -> set[str]:
    """Return the names that an earlier attempt of this restore created. Raises Refused if another one is taken."""
    existing = await live.fetch(_EXISTING, task.into_schema, names)
    for name, comment in existing:
        if not comment.startswith(copy_comment(task.restore_id)):
            raise Refused(
                f"{quote(task.into_schema, name)} exists already. Drop it, or choose another schema.",
                reason=Reason.TARGET_NOT_EMPTY,
            )
    return {name for name, _ in existing}


@dataclass(frozen=True, slots=True)
class TableTransfer:
    source: Session
    live: Session
    task: TablesTask
    tracker: ProgressTracker
    stop: StopFlag

    async def run(self, tables: Sequence[SourceTable], origin: str) -> tuple[RestoredTable, ...]:
        """Create, fill and verify all copies, in a transaction that the caller has begun."""
        live = self.live
        schema = self.task.into_schema
        names = copy_names([table.name for table in tables])
        await live.execute("SELECT pg_advisory_xact_lock(hashtextextended('matriarch tables ' || $1, 0))", schema)
        await access.check_schema(live, schema)
        copies = {table.name: await self._plan(table, name) for table, name in zip(tables, names, strict=True)}
        already_copied = await find_own_copies(live, self.task, names)
        missing = [copy for copy in copies.values() if copy.name.name not in already_copied]
        self._check_free_space(sum(copy.source.size for copy in missing))
        await access.prepare_schema(live, schema, {copy.access.owner for copy in copies.values()})
        self.tracker.step("Copying", tables_total=len(copies))
        restored = []
        for copy in copies.values():
            self.tracker.note = copy.source.name.sql
            if copy in missing:
                await self._create(copy, origin)
                rows = await self._fill(copy)
            else:
                rows = await live.fetchval(f"SELECT count(*) FROM ONLY {copy.name.sql}")  # noqa: S608
            restored.append(RestoredTable(source=copy.source.name.sql, copy=copy.name.sql, rows=rows))
            self.tracker.tables_done += 1
        for copy in missing:
            for child in copy.source.children:
                await live.execute(f"ALTER TABLE {copies[child].name.sql} INHERIT {copy.name.sql}")
            await access.restrict(live, copy.name, copy.access)
        for copy in missing:
            await access.require_private(live, copy.name)
        self.stop.check()
        return tuple(restored)

    async def _plan(self, table: SourceTable, name: str) -> _Copy:
        columns = await plan_columns(self.source, self.live, table.facts.oid)
        copy = _Copy(table, TableName(self.task.into_schema, name), columns, await access.plan_access(self.live, table))
        self.tracker.warnings += _warnings(copy)
        return copy

    def _check_free_space(self, needed: int) -> None:
        free = self.task.free_bytes
        if free is not None and free < 2 * needed:
            raise Refused(
                f"The primary's volume has {size(free)} free, but the copies and their WAL need {size(2 * needed)}. "
                "Raise spec.storage.size, or restore into a new cluster.",
                reason=Reason.NO_ROOM,
            )

    async def _create(self, copy: _Copy, origin: str) -> None:
        columns = ", ".join(f"{quote(column.name)} {column.type}" for column in copy.columns)
        comment = f"{copy_comment(self.task.restore_id)}: {copy.source.name.sql} of {origin}"
        await self.live.execute(f"CREATE TABLE {copy.name.sql} ({columns})")
        await self.live.execute(f"COMMENT ON TABLE {copy.name.sql} IS {literal(comment)}")
        if publication := await self.live.fetchval(_PUBLICATION, *copy.name):
            # A subscriber would receive the rows, or stop at a table that it does not have.
            await self.live.execute(f"ALTER TABLE {copy.name.sql} SET UNLOGGED")
            self.tracker.warnings.append(
                f"{copy.name.sql} is unlogged, to keep it out of the publication {publication}. A crash, switchover or "
                "failover empties it."
            )

    async def _fill(self, copy: _Copy) -> int:
        """Stream the rows, read them back, and return their number. Raises Corrupt if they differ."""
        sent = RowChecksum()
        stored = RowChecksum()

        async def count(chunk: bytes) -> None:
            self.stop.check()
            sent.update(chunk)
            await asyncio.to_thread(self.tracker.add, len(chunk))

        columns = [column.name for column in copy.columns]
        encoding = transfer_encoding(self.source, self.live)
        await copy_rows(self.source, self.live, copy.name, columns, query=copy.source_query, on_chunk=count)
        await read_copy_text(self.live, copy.select_from(copy.name.sql), stored.update, encoding)
        if (stored.rows, stored.digest()) != (sent.rows, sent.digest()):
            raise Corrupt(
                f"The copy of {copy.source.name.sql} has another checksum than the backup ({stored.rows} of "
                f"{sent.rows} rows), so no table was restored. Restore into a new cluster.",
                reason=Reason.VERIFICATION_FAILED,
            )
        await self.live.execute(f"ANALYZE {copy.name.sql}")
        return stored.rows


def _warnings(copy: _Copy) -> list[str]:
    name = copy.name.sql
    warnings = [
        f"The column {column.name} of {name} is text, because {column.replaced_type} may no longer accept its values."
        for column in copy.columns
        if column.replaced_type
    ]
    if copy.access.owner != copy.source.facts.owner:
        warnings.append(f"{name} belongs to {copy.access.owner}, not to its former owner {copy.source.facts.owner}.")
    if copy.access.forced_row_security:
        warnings.append(
            f"Row security is forced on {name}, as on the original. Its owner sees no rows until it runs ALTER TABLE "
            f"{name} NO FORCE ROW LEVEL SECURITY."
        )
    return warnings
