"""Read the commits of a period from the WAL. The counts are of WAL records: a row updated twice counts twice."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import chain
from pathlib import Path

import apsw

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn
from matriarch.reports.undo import UNKNOWN_TABLE, ListedTransaction, Removal, TableChanges, TransactionList
from matriarch.repository.names import timestamp
from matriarch.undo.ddl import OpenDdl, TransactionDdl
from matriarch.undo.listing.names import FIRST_USER_OID, DatabaseNames, DdlCommit
from matriarch.undo.listing.ranking import rank
from matriarch.undo.records import DatabaseUpdate, RelationEvent, RowChange, TransactionEnd, XidHorizon
from matriarch.undo.wal import MAY_STILL_ARRIVE, ArchivedWal

RowCounts = Counter[tuple[int, int, str]]  # by database OID, file number and kind of change

OPEN_IN_MEMORY = 20_000  # transactions and subtransactions


@dataclass(frozen=True, slots=True)
class ListRequest:
    since: datetime
    limit: int = 20
    until: datetime | None = None
    tables: tuple[str, ...] = ()
    database: str | None = None


class OpenTransactions:
    """The counts of transactions that have not ended yet. They spill to a file, because a loop can open millions."""

    def __init__(self, file: Path) -> None:
        self._counts: dict[int, RowCounts] = {}
        self._spilled = 0
        self._file = apsw.Connection(str(file))
        self._file.pragma("journal_mode", "off")
        self._file.execute("BEGIN; CREATE TABLE counts (xid, db, file, kind, n); CREATE INDEX by_xid ON counts (xid)")

    def add(self, change: RowChange) -> None:
        if change.xid not in self._counts:
            if len(self._counts) >= OPEN_IN_MEMORY:
                self._spill()
            self._counts[change.xid] = Counter()
        count = int(change.fields["rows"]) if change.kind == "copy" else 1
        self._counts[change.xid][*change.relation, change.kind] += count

    def _spill(self) -> None:
        rows = [(xid, *key, count) for xid, counts in self._counts.items() for key, count in counts.items()]
        self._file.executemany("INSERT INTO counts VALUES (?, ?, ?, ?, ?)", rows)
        self._spilled += len(rows)
        self._counts = {}

    def pop(self, xids: Iterable[int]) -> RowCounts:
        total: RowCounts = Counter()
        for xid in xids:
            total.update(self._counts.pop(xid, None))
            if self._spilled:
                for _, db, file, kind, n in self._file.execute("DELETE FROM counts WHERE xid = ? RETURNING *", (xid,)):
                    total[db, file, kind] += n
                    self._spilled -= 1
        return total

    def close(self) -> None:
        path = Path(self._file.filename)
        self._file.close()
        path.unlink(missing_ok=True)


@dataclass(slots=True)
class CommitReader:
    wal: ArchivedWal
    request: ListRequest
    folder: Path
    names: dict[int, DatabaseNames] = field(default_factory=lambda: defaultdict(DatabaseNames))
    unnamed: list[DdlCommit] = field(default_factory=list)  # They removed something that `names` lacks.
    _begun_earlier: int | None = None  # the oldest transaction that may have begun before the WAL that was read
    _is_past_end: bool = False

    def read_list(self, newest: int) -> TransactionList:
        """`newest` is the live server's last segment. Raises Refused for a gap in the archive."""
        wal = self.wal
        request = self.request
        warnings = []
        start, is_cut = wal.start_before(request.since)
        first_missing = wal.first_missing(start // SEGMENT_SIZE)
        if is_cut:
            lacking = wal.name(start // SEGMENT_SIZE - 1)
            warnings.append(f"The archive lacks {lacking}: transactions up to that segment are not listed.")
        parents = {name: self.names[oid].parents for oid, name in wal.live.databases.items() if oid in self.names}
        ranked = rank(self._read(start), request.limit, parents)
        if first_missing < wal.last and not self._is_past_end:
            gap_end = next(time for number, time in wal.stored.items() if number > first_missing)
            raise Refused(
                f"The archive lacks {wal.name(first_missing)}, so the list would be incomplete. {MAY_STILL_ARRIVE} "
                f"If the gap remains, --since {timestamp(gap_end)} lists only the transactions after it.",
                reason=Reason.WAL_MISSING,
            )
        if first_missing <= newest and not self._is_past_end:
            warnings.append(
                f"{wal.name(first_missing)} is not archived yet, so the newest transactions are not listed."
            )
        if self._begun_earlier is not None:
            earlier = self._start_for_transaction(self._begun_earlier, start)
            if earlier < start:
                ranked = rank(self._read(earlier), request.limit, parents)
        warnings += [f"No table is named {name}." for name in self._unknown_tables()]
        return replace(ranked, warnings=tuple(warnings))

    def _start_for_transaction(self, xid: int, start: int) -> int:
        """Return an LSN before the transaction began, or the oldest one that no gap separates from `start`."""
        horizon = self.wal.horizon_before(xid)
        begin = horizon.lsn if horizon else 0
        oldest = self.wal.oldest_connected(start // SEGMENT_SIZE, begin // SEGMENT_SIZE)
        return max(begin, oldest * SEGMENT_SIZE)

    def _unknown_tables(self) -> list[str]:
        """Return the requested names that match no table in any database."""
        spellings: set[str] = set()
        for names in self.names.values():
            spellings.update(*names.spellings.values())
        return [name for name in self.request.tables if name.lower() not in spellings]

    def _read(self, start: int) -> Iterator[ListedTransaction]:
        wal = self.wal
        request = self.request
        open_ddl = OpenDdl(logs_truncate=self.wal.live.logs_truncate)
        type_files = {b"%d" % file for names in self.names.values() for file in names.type_files}
        complete_from = None
        database_update = None
        self.unnamed = []
        with closing(OpenTransactions(self.folder / "open-transactions")) as open_transactions:
            for record in wal.read_until(start, request.until, rows=True):
                if isinstance(record, RowChange):
                    open_transactions.add(record)
                    if record.fields["file"] in type_files:
                        open_ddl.add(record)
                elif isinstance(record, RelationEvent):
                    open_ddl.add(record)
                elif isinstance(record, DatabaseUpdate):
                    database_update = record.lsn
                elif isinstance(record, XidHorizon):
                    complete_from = complete_from or wal.full_xid(record.next_xid)
                else:
                    counts = open_transactions.pop(chain((record.xid,), record.subtransactions))
                    ddl = open_ddl.pop(record)
                    if request.until and record.time > request.until:
                        self._is_past_end = True
                    elif record.is_commit and record.time >= request.since:
                        xid = wal.full_xid(record.xid)
                        partial = complete_from is None or xid < complete_from
                        if partial:
                            self._begun_earlier = min(xid, self._begun_earlier or xid)
                        lsn = database_update if record.dropped_databases and database_update else record.lsn
                        yield from self._describe(record, counts, ddl, lsn, partial=partial)

    def _describe(
        self, end: TransactionEnd, counts: RowCounts, ddl: TransactionDdl | None, lsn: int, *, partial: bool
    ) -> Iterator[ListedTransaction]:
        """Yield the commit, unless it changed no table or the request leaves it out."""
        oid = max(end.dropped_databases or [key[0] for key in counts], default=0)
        database = self.wal.live.databases.get(oid, f"OID {oid}")
        names = self.names[oid]
        if self.request.database not in (None, database):
            return
        tables = _by_table(names, counts)
        removals = [Removal(kind="dropped", table="") for _ in end.dropped_databases]
        if ddl and ddl.database == oid:
            commit = DdlCommit(end, ddl)
            removals += names.removals(commit)
            if names.lacks_names(commit):
                self.unnamed.append(commit)
        touched = {changes.table for changes in tables} | {removal.table for removal in removals}
        if self.request.tables and touched.isdisjoint(("", UNKNOWN_TABLE)):
            spellings = {text for name in touched for text in names.spellings.get(name, ())}
            if spellings.isdisjoint(map(str.lower, self.request.tables)):
                return
        if touched or end.drops_files:
            yield ListedTransaction(
                id=self.wal.full_xid(end.xid),
                committed=end.timestamp,
                until=end.timestamp,
                lsn=format_lsn(lsn),
                database=database,
                rows=sum(table.inserted + table.updated + table.deleted for table in tables),
                tables=tables,
                removals=tuple(removals),
                drops_files=end.drops_files,
                partial=partial,
            )


def _by_table(names: DatabaseNames, counts: RowCounts) -> tuple[TableChanges, ...]:
    by_table: dict[str, Counter[str]] = {}
    for (database, file, kind), count in counts.most_common():
        name = names.tables.get(file, f"file {file} (dropped or rewritten since)")
        if name and database and file >= FIRST_USER_OID:
            by_table.setdefault(name, Counter())[kind] += count
    return tuple(
        TableChanges(
            table=name,
            inserted=max(0, kinds["insert"] + kinds["copy"] - kinds["move"]),
            updated=kinds["update"] + kinds["move"],
            deleted=kinds["delete"],
        )
        for name, kinds in by_table.items()
    )
