"""Name the relations that the WAL identifies by number.

The live catalogs name most of them. A dropped table or column has its name only in an earlier catalog, so a standby
without the application's data is replayed to just before the drop.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.cancellation import in_thread
from matriarch.decide.restore.table_names import TableName
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.reports.undo import UNKNOWN_TABLE, Removal
from matriarch.sql.server import Session
from matriarch.undo.ddl import TransactionDdl
from matriarch.undo.records import TransactionEnd
from matriarch.undo.snapshots import can_reach, paused_standby
from matriarch.undo.wal import ArchivedWal

FIRST_USER_OID = 16384
PG_TYPE = 1247
_RELATIONS = """
    SELECT c.oid, pg_relation_filenode(c.oid) AS file, nspname, root.relname,
           CASE WHEN c.relkind IN ('r', 'p', 'm') AND c.relpersistence <> 't' AND c.oid >= $1
                     AND pg_get_userbyid(c.relowner) <> $2 THEN root.oid::regclass::text END AS name,
           CASE WHEN c.relispartition THEN c.oid::regclass::text END AS partition
    FROM pg_class c JOIN pg_class root ON root.oid = coalesce(pg_partition_root(c.oid), c.oid)
    JOIN pg_namespace n ON n.oid = root.relnamespace
"""
_DROPPED_COLUMNS = """
    SELECT attrelid, attnum, a.xmin FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid
    WHERE attisdropped AND NOT relispartition
"""
_REFERENCES = "SELECT conrelid, confrelid FROM pg_constraint WHERE contype = 'f'"
_COLUMN_NAMES = """
    SELECT attrelid, attnum, quote_ident(attname) FROM pg_attribute WHERE attrelid = ANY ($1) AND NOT attisdropped
"""


class DdlCommit(NamedTuple):
    end: TransactionEnd
    ddl: TransactionDdl


@dataclass(slots=True)
class DatabaseNames:
    tables: dict[int, str | None] = field(default_factory=dict)
    """By OID and by file number. A partition has its root's name. None marks what is not listed, such as catalogs."""
    partitions: dict[int, str] = field(default_factory=dict)
    spellings: dict[str, set[str]] = field(default_factory=dict)  # of each table, in lower case
    parents: dict[str, set[str]] = field(default_factory=dict)  # the other tables that each one references
    type_files: set[int] = field(default_factory=lambda: {PG_TYPE})
    dropped_columns: dict[int, dict[int, int]] = field(default_factory=dict)  # the transaction, by table and column
    columns: dict[tuple[int, int], str] = field(default_factory=dict)

    async def read(self, session: Session) -> None:
        """Add the names in the session's database. Those that are already known stay."""
        relations = await session.fetch(_RELATIONS, FIRST_USER_OID, AUDIT_OWNER)
        for oid, file, schema, relation, name, partition in relations:
            self.tables.setdefault(oid, name)
            if file:
                self.tables.setdefault(file, self.tables[oid])
            if oid == PG_TYPE:
                self.type_files.add(file)
            if partition:
                self.partitions[oid] = partition
            if name:
                self.spellings[name] = {spelling.lower() for spelling in TableName(schema, relation).spellings()}
        for oids in await session.fetch(_REFERENCES):
            child, parent = map(self.tables.get, oids)
            if child and parent and child != parent:
                self.parents.setdefault(child, set()).add(parent)
        for table, number, xid in await session.fetch(_DROPPED_COLUMNS):
            self.dropped_columns.setdefault(table, {})[number] = xid
        for table, number, name in await session.fetch(_COLUMN_NAMES, list(self.dropped_columns)):
            self.columns[table, number] = name

    def lacks_names(self, commit: DdlCommit) -> bool:
        return self._lacks_tables(commit.ddl) or any(key not in self.columns for key in self._columns_of(commit))

    def removals(self, commit: DdlCommit) -> Iterator[Removal]:
        ddl = commit.ddl
        for kind, oids in (("dropped", ddl.dropped), ("truncated", ddl.truncated)):
            entire_tables = {self.tables.get(oid) for oid in oids if oid not in self.partitions}
            for oid in sorted(oids):
                if (name := self.tables.get(oid)) and (oid not in self.partitions or name not in entire_tables):
                    yield Removal(kind=kind, table=name, partition=self.partitions.get(oid, ""))
        if self._lacks_tables(ddl):
            yield Removal(kind="dropped" if ddl.drops_table else "truncated", table=UNKNOWN_TABLE)
        for oid, number in self._columns_of(commit):
            if name := self.tables.get(oid):
                yield Removal(kind="dropped", table=name, column=self.columns.get((oid, number), f"#{number}"))

    def _lacks_tables(self, ddl: TransactionDdl) -> bool:
        if ddl.drops_table and any(oid not in self.tables for oid in ddl.dropped):
            return True
        return any(oid not in self.tables for oid in ddl.truncated)

    def _columns_of(self, commit: DdlCommit) -> list[tuple[int, int]]:
        return [
            (oid, number)
            for oid in sorted(commit.ddl.locked - commit.ddl.created)
            for number, xid in self.dropped_columns.get(oid, {}).items()
            if xid == commit.end.xid or xid in commit.end.subtransactions
        ]


async def read_former_names(
    source: RecoverySource,
    wal: ArchivedWal,
    names: dict[int, DatabaseNames],
    commits: Sequence[DdlCommit],
    omitted: frozenset[str],
) -> None:
    """Add to `names` what these commits removed. Commits before the oldest usable backup are passed over."""

    def is_reachable(commit: DdlCommit) -> bool:
        return can_reach(source, wal, commit.end.lsn)

    first = await in_thread(lambda: bisect_left(commits, x=True, key=is_reachable))
    if first == len(commits):
        return
    async with paused_standby(source, wal, commits[first].end.position, commits[-1].end.lsn, omitted) as standby:
        for commit in commits[first:]:
            database_names = names[commit.ddl.database]
            if database_names.lacks_names(commit):
                await standby.pause_before(commit.end.position)
                async with standby.session(commit.ddl.database) as session:
                    await database_names.read(session)
                for oid in commit.ddl.dropped | commit.ddl.truncated:  # such as a view that it also created
                    database_names.tables.setdefault(oid, None)
