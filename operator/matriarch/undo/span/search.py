"""Find the commits of a span of time in the WAL, and what they wrote and locked in one database. All calls block."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.undo.ddl import OpenDdl
from matriarch.undo.footprint import BlockSet, horizon_of
from matriarch.undo.records import RecordPosition, RelationEvent, RowChange, TransactionEnd
from matriarch.undo.wal import MAY_STILL_ARRIVE, ArchivedWal


@dataclass(slots=True)
class SpanFootprint:
    database: int
    first: TransactionEnd
    last: TransactionEnd
    writes: Path
    """COPY text of the updates and deletes: the order in the WAL, the fields of `RowChange.link`, and the new file."""
    blocks: dict[int, BlockSet] = field(default_factory=lambda: defaultdict(BlockSet))  # by file number
    deleted_from: set[int] = field(default_factory=set)  # file numbers
    altered: set[int] = field(default_factory=set)  # the relations that a commit had locked exclusively
    truncated: set[int] = field(default_factory=set)
    locked_at: dict[int, RecordPosition] = field(default_factory=dict)
    """For each relation that is locked exclusively at the first commit, a record before which it can still be read."""


def find_span(
    wal: ArchivedWal, database: int, since: datetime, until: datetime, newest: int, folder: Path
) -> SpanFootprint:
    """Both times are inclusive. `newest` is the live server's last segment. Raises Refused."""
    first = last = None
    committed = set[int]()
    aborted = set[int]()
    is_complete = False
    pending: list[TransactionEnd] = []  # They belong to the span if another of its commits follows in the WAL.
    start, is_cut = wal.start_before(since)
    for end in wal.read_until(start, until):
        if not isinstance(end, TransactionEnd):
            continue
        is_cut = is_cut and end.time >= since
        is_complete = is_complete or end.time > until
        if end.is_commit and since <= end.time <= until:
            first = first or end
            last = end
            for transaction in (*pending, end):
                xids = committed if transaction.is_commit else aborted
                xids.update((transaction.xid, *transaction.subtransactions))
            pending.clear()
        elif first:
            pending.append(end)
    missing = wal.first_missing(start // SEGMENT_SIZE)
    if is_cut or (not is_complete and missing <= newest):
        name = wal.name(start // SEGMENT_SIZE - 1 if is_cut else missing)
        message = f"The archive lacks {name}, which may have commits of the span. {MAY_STILL_ARRIVE}"
        raise Refused(message, reason=Reason.WAL_MISSING)
    if first is None or last is None:
        message = "Nothing was committed in that span. List the commits without --all, and copy their exact times."
        raise Refused(message, reason="NotFound")
    span = SpanFootprint(database, first, last, folder / "writes")
    _read_writes(wal, span, committed, committed | aborted)
    return span


def _read_writes(wal: ArchivedWal, span: SpanFootprint, committed: set[int], ended: set[int]) -> None:
    start = horizon_of(wal, min(map(wal.full_xid, ended))).lsn
    end = span.last.lsn // SEGMENT_SIZE + 1
    if (missing := wal.first_missing(start // SEGMENT_SIZE)) < end:
        message = f"The archive lacks {wal.name(missing)}, in which a transaction of the span may have begun."
        raise Refused(f"{message} {MAY_STILL_ARRIVE}", reason=Reason.WAL_MISSING)
    open_ddl = OpenDdl(logs_truncate=wal.live.logs_truncate)
    moving: dict[int, RowChange] = {}
    stop = None  # Locks without a commit between them share one stop of the replay.
    with span.writes.open("wb") as writes:
        for number, record in enumerate(wal.read(start, end, rows=True), 1):
            if isinstance(record, RowChange):
                if record.xid in committed and record.relation[0] == span.database:
                    writes.write(_add_change(span, record, number, moving))
            elif isinstance(record, RelationEvent) and record.xid in ended:
                open_ddl.add(record)
                if record.kind == "lock" and record.database == span.database and record.position < span.first.position:
                    stop = stop or record.position
                    span.locked_at.setdefault(record.numbers[0], stop)
            elif isinstance(record, TransactionEnd):
                stop = None
                if (ddl := open_ddl.pop(record)) and record.is_commit and ddl.database == span.database:
                    span.altered |= ddl.locked
                    span.truncated |= ddl.truncated


def _add_change(span: SpanFootprint, change: RowChange, number: int, moving: dict[int, RowChange]) -> bytes:
    """Note the change's blocks, and return its line of `writes`."""
    file = change.relation[1]
    span.blocks[file].add(int(change.fields["block"]))
    if change.kind == "move":  # The transaction's next insert, apart from TOAST values, is the row's new version.
        moving[change.xid] = change
    elif change.kind == "insert" and not change.is_toast and (moved := moving.pop(change.xid, None)):
        old = moved.fields.group("file", "block", "item")
        new = change.fields.group("block", "item", "file")
        return b"%b\tupdate\t%b\t(%b,%b)\t(%b,%b)\t%b\n" % (b"%d" % number, *old, *new)
    elif change.kind in ("update", "delete"):
        if change.kind == "delete":
            span.deleted_from.add(file)
        span.blocks[file].add(change.old_block)
        return b"%d\t%b\t%d\n" % (number, change.link(), file)
    return b""
