"""Read from the WAL which of a transaction's row versions have been updated or deleted since its commit."""

from __future__ import annotations

from copy import deepcopy
from pathlib import Path

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.cancellation import in_thread
from matriarch.common.scratch_folder import scratch_folder
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.sql.server import Session
from matriarch.undo import live
from matriarch.undo.footprint import BlockSet
from matriarch.undo.records import XID_WRAP, RowChange, TransactionEnd
from matriarch.undo.wal import ArchivedWal

Blocks = dict[tuple[int, int], BlockSet]  # by database OID and file number

_TABLES = """
    CREATE TEMP TABLE undo_later (n bigint, xid xid8, kind text, file oid, old tid, new tid);
    CREATE TEMP TABLE undo_reversals (xid xid8);
    GRANT SELECT ON undo_later, undo_reversals TO PUBLIC  -- They have no row values.
"""


async def load_later_writes(session: Session, source: RecoverySource, blocks: Blocks, start: int, folder: Path) -> str:
    """Fill two temporary tables. Return the name of the first missing WAL segment, or "" if there is no gap.

    `undo_later` has the writes in WAL order, including aborted ones. `undo_reversals` has the transactions and
    subtransactions that are undos or have been undone, whose deleted rows may be back.
    """
    source.tracker.step("Searching")
    newest = await live.archive_current_wal(session, source)
    facts = await live.read_live_facts(session)
    reversals = {xid % XID_WRAP for xid in await live.undos_and_undone(session)}
    await session.execute(_TABLES)
    with scratch_folder(folder) as scratch:
        wal = await in_thread(lambda: ArchivedWal(source, facts, scratch))
        await in_thread(lambda: _write_files(wal, blocks, start, reversals, scratch))
        for name in ("undo_later", "undo_reversals"):
            await session.copy_to_table(name, source=scratch / name)
    await session.execute("CREATE INDEX ON undo_later (file, old, n)")
    missing = wal.first_missing(start // SEGMENT_SIZE)
    return wal.name(missing) if missing <= newest else ""


def _write_files(wal: ArchivedWal, blocks: Blocks, start: int, reversals: set[int], folder: Path) -> None:
    followed = deepcopy(blocks)
    with (folder / "undo_later").open("wb") as writes, (folder / "undo_reversals").open("w") as xids:
        for number, record in enumerate(wal.read(start, rows=True), 1):
            if isinstance(record, TransactionEnd) and record.xid in reversals:
                xids.writelines(f"{wal.full_xid(xid)}\n" for xid in (record.xid, *record.subtransactions))
            if not isinstance(record, RowChange) or record.kind in ("insert", "copy"):
                continue
            if record.old_block in followed.get(record.relation, ()):
                followed[record.relation].add(int(record.fields["block"]))
                writes.write(b"%d\t%d\t%b\n" % (number, wal.full_xid(record.xid), record.link()))
