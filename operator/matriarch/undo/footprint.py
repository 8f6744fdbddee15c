"""Find a transaction in the WAL: its commit, the blocks that it wrote, and which row version replaced which."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import defaultdict
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.undo.records import XID_WRAP, RowChange, TransactionEnd, XidHorizon
from matriarch.undo.wal import MAY_STILL_ARRIVE, ArchivedWal

_BLOCKS_PER_BYTE = 8  # blocks for each byte of a BlockSet, which makes 16 MiB for a terabyte


class BlockSet:
    def __init__(self, leading: int = 0) -> None:
        """Start with the first `leading` blocks."""
        self._groups = bytearray([1]) * -(-leading // _BLOCKS_PER_BYTE)

    def add(self, block: int) -> None:
        if (group := block // _BLOCKS_PER_BYTE) >= len(self._groups):
            self._groups += bytes(group + 1 - len(self._groups))
        self._groups[group] = 1

    def __contains__(self, block: int) -> bool:
        return block // _BLOCKS_PER_BYTE < len(self._groups) and bool(self._groups[block // _BLOCKS_PER_BYTE])

    def multirange(self) -> str:
        """Return an int8multirange that contains the blocks, and some of their neighbours."""
        runs = re.finditer(b"\x01+", self._groups)
        ranges = (f"[{run.start() * _BLOCKS_PER_BYTE},{run.end() * _BLOCKS_PER_BYTE})" for run in runs)
        return "{" + ",".join(ranges) + "}"


@dataclass(frozen=True, slots=True)
class Footprint:
    xid: int
    commit: TransactionEnd
    blocks: dict[tuple[int, int], BlockSet]  # by database OID and file number
    links: Path
    """COPY text in WAL order: a file number, the old TID and the new TID. The halves of a move lack one TID each."""

    @property
    def database(self) -> int:
        return max((database for database, _ in self.blocks), default=0)


def horizon_of(wal: ArchivedWal, xid: int) -> XidHorizon:
    if (horizon := wal.horizon_before(xid)) is None:
        raise Refused(
            f"Transaction {xid} may have begun before {wal.name(min(wal.stored))}, the oldest archived WAL. Use "
            "`matriarch restore --table` with a backup from before its commit.",
            reason=Reason.TARGET_TOO_EARLY,
        )
    return horizon


def find_footprint(wal: ArchivedWal, xid: int, folder: Path) -> Footprint:
    """Raises Refused unless the archive has all WAL from the transaction's first write to its commit."""
    horizon = horizon_of(wal, xid)
    commit = _find_commit(wal, xid, horizon.lsn)

    def distance(other: int) -> int:
        return (other - xid) % XID_WRAP

    @lru_cache(maxsize=1024)
    def is_own(other: int) -> bool:
        subtransactions = commit.subtransactions  # in the order of their assignment, which may wrap around
        index = bisect_left(subtransactions, distance(other), key=distance)
        return other == commit.xid or (index < len(subtransactions) and subtransactions[index] == other)

    blocks: dict[tuple[int, int], BlockSet] = defaultdict(BlockSet)
    has_moves = False
    with (folder / "links").open("wb") as links:
        for record in wal.read(horizon.lsn, commit.lsn // SEGMENT_SIZE + 1, rows=True):
            if not isinstance(record, RowChange) or not is_own(record.xid):
                continue
            written = blocks[record.relation]
            fields = record.fields
            file, block = fields.group("file", "block")
            written.add(int(block))
            if record.kind == "update":
                old_block = fields["old_block"] or block
                written.add(int(old_block))
                links.write(b"%b\t(%b,%b)\t(%b,%b)\n" % (file, old_block, fields["old_item"], block, fields["item"]))
            elif record.kind == "move":
                has_moves = True
                links.write(b"%b\t(%b,%b)\t\\N\n" % (file, block, fields["item"]))
            elif record.kind == "insert" and has_moves:
                links.write(b"%b\t\\N\t(%b,%b)\n" % (file, block, fields["item"]))
    return Footprint(xid, commit, dict(blocks), folder / "links")


def _find_commit(wal: ArchivedWal, xid: int, start: int) -> TransactionEnd:
    for record in wal.read(start):
        if not isinstance(record, TransactionEnd) or not record.is_commit:
            continue
        if record.xid == xid % XID_WRAP:
            return record
        if xid % XID_WRAP in record.subtransactions:
            full_id = wal.full_xid(record.xid)
            raise Refused(
                f"{xid} is a subtransaction. To undo the whole transaction, use --transaction {full_id}.",
                reason=Reason.BAD_SPEC,
            )
    missing = wal.first_missing(start // SEGMENT_SIZE)
    advice = "use `matriarch restore --table` with an earlier target" if missing < wal.last else "check WAL archiving"
    raise Refused(
        f"The archive lacks {wal.name(missing)}, and transaction {xid} did not commit before it. {MAY_STILL_ARRIVE} "
        f"Otherwise {advice}.",
        reason=Reason.WAL_MISSING,
    )
