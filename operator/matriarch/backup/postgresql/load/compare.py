"""Checksum restored tables, with as many sessions as loaded them.

The rows are read as in a dump and then discarded. A row that is larger than the Job's memory is streamed in pieces, as
it was during the backup.
"""

from __future__ import annotations

from collections import defaultdict, deque
from dataclasses import replace
from functools import partial

from matriarch.backup.postgresql.dump.copy_reader import copy_batch
from matriarch.backup.postgresql.dump.large_tables import LargeTable
from matriarch.backup.postgresql.dump.parallel import PageRange, plan_page_ranges
from matriarch.backup.postgresql.dump.workers import run_in_workers
from matriarch.backup.postgresql.load.batches import MAX_STATEMENTS
from matriarch.backup.postgresql.logical.fingerprint import find_tables
from matriarch.backup.postgresql.logical.native import NATIVE
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.progress import ProgressTracker
from matriarch.repository.manifest_body import Table
from matriarch.sql.server import Server, Session

_SMALL_TABLE_BYTES = 1 << 20  # bytes of a table that shares a round trip with others


async def measure(
    session: Session,
    server: Server,
    database: str,
    tables: tuple[Table, ...],
    jobs: int,
    stop: StopFlag,
    tracker: ProgressTracker,
) -> dict[tuple[str, str], Table]:
    """Return the actual row counts and hashes of those `tables` that have a stream hash and exist in `database`.

    The database must not be written to meanwhile. Raises the same errors as `copy_reader.copy`.
    """
    if NATIVE is None:
        return {}
    existing = {(t.schema, t.name): t for t in await find_tables(session)}
    measurable: dict[tuple[str, str], Table] = {}
    for table in tables:
        restored = existing.get((table.schema, table.name))
        if table.columns and restored and set(table.columns).issubset(restored.copied_columns):
            measurable[table.schema, table.name] = table
    ranges = await plan_page_ranges(
        session, [LargeTable(existing[key], t.columns or ()) for key, t in measurable.items()]
    )
    small = [pages for pages in ranges if pages.size <= _SMALL_TABLE_BYTES]
    batches = deque([pages] for pages in ranges if pages.size > _SMALL_TABLE_BYTES)
    batches.extend(small[start : start + MAX_STATEMENTS] for start in range(0, len(small), MAX_STATEMENTS))
    sums: defaultdict[tuple[str, str], list[RowChecksum]] = defaultdict(list)
    tables_done = tracker.tables_done

    async def read(worker_session: Session, batch: list[PageRange]) -> None:
        checksums = {pages.statement: RowChecksum() for pages in batch}
        await copy_batch(worker_session, checksums, lambda _: None, stop.check)
        for pages in batch:
            sums[pages.of.key].append(checksums[pages.statement])
        tracker.tables_done = tables_done + len(sums)

    connect = partial(server.session, database, name="matriarch restore")
    await in_thread(lambda: run_in_workers(batches, jobs, connect, read, StopFlag()))
    return {key: _as_measured(table, sums[key]) for key, table in measurable.items()}


def _as_measured(table: Table, sums: list[RowChecksum]) -> Table:
    rows = RowChecksum()
    for checksum in sums:
        rows.include(checksum)
    return replace(table, rows=rows.rows, hash=rows.digest())
