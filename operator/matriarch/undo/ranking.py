"""List the transactions that changed the most rows. The counts are of WAL records: a row updated twice counts twice."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import closing
from datetime import datetime
from itertools import chain
from pathlib import Path

import apsw

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.reports.undo import ListedTransaction, TableChanges
from matriarch.repository.names import timestamp
from matriarch.sql.server import Server
from matriarch.undo.live import LiveFacts, superuser_session
from matriarch.undo.records import RowChange, TransactionEnd, XidHorizon
from matriarch.undo.wal import MAY_STILL_ARRIVE, ArchivedWal

TableNames = Mapping[tuple[int, int], str | None]
"""Table names by database OID and file number. None marks catalogs, TOAST and the audit log, which are not counted."""
RowCounts = Counter[tuple[int, int, str]]  # by database OID, file number and kind of change

OPEN_IN_MEMORY = 20_000  # transactions and subtransactions
_FIRST_USER_OID = 16384
_FILES = """
    SELECT oid, pg_relation_filenode(oid) AS file,
           CASE WHEN relkind <> 't' AND oid >= $1 AND pg_get_userbyid(relowner) <> $2
                THEN coalesce(pg_partition_root(oid), oid::regclass)::text END AS name
    FROM pg_class WHERE relkind IN ('r', 'm', 't') AND relpersistence = 'p'
"""


async def read_table_names(server: Server, live: LiveFacts) -> TableNames:
    names: dict[tuple[int, int], str | None] = {}
    for oid, database in live.databases.items():
        if database == "template1":  # A session there would block CREATE DATABASE.
            continue
        async with superuser_session(server, database) as session:
            rows = await session.fetch(_FILES, _FIRST_USER_OID, AUDIT_OWNER)
        # A table's first file has its OID as its number, which still identifies it after VACUUM FULL.
        names |= {(oid, row[number]): row["name"] for number in ("oid", "file") for row in rows}
    return names


class OpenTransactions:
    """The counts of transactions that have not ended yet. They spill to a file, because a loop can open millions."""

    def __init__(self, file: Path) -> None:
        self._counts: dict[int, RowCounts] = {}
        self._spilled, self._file = 0, apsw.Connection(str(file))
        self._file.pragma("journal_mode", "off")
        self._file.execute("BEGIN; CREATE TABLE counts (xid, db, file, kind, n); CREATE INDEX by_xid ON counts (xid)")

    def add(self, change: RowChange) -> None:
        if change.xid not in self._counts:
            if len(self._counts) >= OPEN_IN_MEMORY:
                rows = [(xid, *key, n) for xid, counts in self._counts.items() for key, n in counts.items()]
                self._file.executemany("INSERT INTO counts VALUES (?, ?, ?, ?, ?)", rows)
                self._spilled, self._counts = self._spilled + len(rows), {}
            self._counts[change.xid] = Counter()
        count = int(change.fields["rows"]) if change.kind == "copy" else 1
        self._counts[change.xid][*change.relation, change.kind] += count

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


def largest_transactions(
    wal: ArchivedWal, names: TableNames, since: datetime, limit: int, folder: Path
) -> tuple[tuple[ListedTransaction, ...], list[str]]:
    """Return the largest transactions that committed from `since` onward, and warnings. Raises Refused for a gap."""
    first = next((number for number, time in wal.stored.items() if time >= since), wal.last)
    if (missing := wal.first_missing(first)) < wal.last:
        after = next(time for number, time in wal.stored.items() if number > missing)
        raise Refused(
            f"The archive lacks {wal.name(missing)}, so the list would be incomplete. {MAY_STILL_ARRIVE} If the gap "
            f"remains, --since {timestamp(after)} lists only the transactions after it.",
            reason=Reason.WAL_MISSING,
        )
    oldest = first
    while oldest - 1 in wal.stored:
        oldest -= 1
    warnings = []
    if oldest == first > 1:
        warnings.append(f"The archive lacks {wal.name(first - 1)}: transactions up to that segment are not listed.")
    horizons = (wal.first_horizon(number, number + 1) for number in range(first - 1, oldest - 1, -1))
    start = next((horizon.lsn for horizon in horizons if horizon), oldest * SEGMENT_SIZE)
    found, begun_earlier = _rank(wal, names, start, since, limit, folder)
    if begun_earlier is not None:
        horizon = wal.horizon_before(begun_earlier)
        if (earlier := max(horizon.lsn if horizon else 0, oldest * SEGMENT_SIZE)) < start:
            found, _ = _rank(wal, names, earlier, since, limit, folder)
    return found, warnings


def _rank(
    wal: ArchivedWal, names: TableNames, start: int, since: datetime, limit: int, folder: Path
) -> tuple[tuple[ListedTransaction, ...], int | None]:
    """Read the WAL from `start`. Also return the oldest committed transaction that may have begun before it."""
    largest: list[tuple[int, int, ListedTransaction]] = []
    complete_from = begun_earlier = None
    with closing(OpenTransactions(folder / "open-transactions")) as running:
        for record in wal.read(start, rows=True):
            if isinstance(record, RowChange):
                running.add(record)
            elif isinstance(record, XidHorizon):
                complete_from = complete_from or wal.full_xid(record.next_xid)
            else:
                counts = running.pop(chain((record.xid,), record.subtransactions))
                if not record.is_commit or record.time < since:
                    continue
                xid = wal.full_xid(record.xid)
                if partial := complete_from is None or xid < complete_from:
                    begun_earlier = min(xid, begun_earlier or xid)
                if 0 < limit == len(largest) and counts.total() < largest[0][0]:
                    continue
                listed = _describe(wal, names, record, counts, partial=partial)
                if listed.rows or listed.drops_files:
                    (heapq.heappush if len(largest) < limit else heapq.heappushpop)(largest, (listed.rows, xid, listed))
    return tuple(listed for _, _, listed in sorted(largest, reverse=True)), begun_earlier


def _describe(
    wal: ArchivedWal, names: TableNames, commit: TransactionEnd, counts: RowCounts, *, partial: bool
) -> ListedTransaction:
    by_table: dict[str, Counter[str]] = {}
    for (database, file, kind), count in counts.most_common():
        name = names.get((database, file), f"file {file} (dropped or rewritten since)")
        if name and database and file >= _FIRST_USER_OID:
            by_table.setdefault(name, Counter())[kind] += count
    tables = tuple(
        TableChanges(
            table=name,
            inserted=max(0, kinds["insert"] + kinds["copy"] - kinds["move"]),
            updated=kinds["update"] + kinds["move"],
            deleted=kinds["delete"],
        )
        for name, kinds in by_table.items()
    )
    database = max((key[0] for key in counts), default=0)
    return ListedTransaction(
        id=wal.full_xid(commit.xid),
        committed=commit.time.isoformat().replace("+00:00", "Z"),
        database=wal.live.databases.get(database, f"OID {database}"),
        rows=sum(table.inserted + table.updated + table.deleted for table in tables),
        tables=tables,
        drops_files=commit.drops_files,
        partial=partial,
    )
