"""Parse the lines that pg_waldump 17 and 18 print. Pure."""

from __future__ import annotations

import re
from array import array
from dataclasses import dataclass
from datetime import datetime

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import parse_lsn

XID_WRAP = 1 << 32

_HEADER = re.compile(rb"rmgr: [^,]+, tx: +(\d+), lsn: ([^,]+), prev ([^,]+), desc: (\w+)")
_BLOCK = rb", blkref #0: rel \d+/(?P<database>\d+)/(?P<file>\d+) blk (?P<block>\d+)"
_UPDATE = re.compile(
    rb"old_off: (?P<old_item>\d+).*?new_off: (?P<item>\d+)"
    + _BLOCK
    + rb"(?:[^,]*, blkref #1: rel \S+ blk (?P<old_block>\d+))?"
)
_ROW_CHANGES = {
    b"INSERT": ("insert", re.compile(rb"off: (?P<item>\d+).*?" + _BLOCK)),
    b"MULTI_INSERT": ("copy", re.compile(rb"ntuples: (?P<rows>\d+).*?" + _BLOCK)),
    b"DELETE": ("delete", re.compile(rb"off: (?P<item>\d+).*?flags: 0x(?P<flags>\w+)" + _BLOCK)),
    b"UPDATE": ("update", _UPDATE),
    b"HOT_UPDATE": ("update", _UPDATE),
}
_ENDS = (b"COMMIT", b"COMMIT_PREPARED", b"ABORT", b"ABORT_PREPARED")
_END = re.compile(rb" (?:(\d+): )?(\S+ \S+) UTC")
_SUBTRANSACTIONS = re.compile(rb"; subxacts:([ \d]+)")
_NEXT_XID = {b"RUNNING_XACTS": re.compile(rb"nextXid (\d+)"), b"CHECKPOINT_SHUTDOWN": re.compile(rb"; xid \d+:(\d+)")}
_PARTITION_MOVE = 0x10  # XLH_DELETE_IS_PARTITION_MOVE


@dataclass(slots=True)
class RowChange:
    """A heap record. `fields` has the named groups of its pattern, which are converted only if they are needed."""

    xid: int
    kind: str  # insert, copy, update, delete, or move: the delete of a row that moves to another partition
    fields: re.Match[bytes]

    @property
    def relation(self) -> tuple[int, int]:
        """Return the database's OID, which is 0 for a shared catalog, and the file number."""
        return int(self.fields["database"]), int(self.fields["file"])


@dataclass(slots=True)
class TransactionEnd:
    xid: int
    is_commit: bool
    time: datetime
    lsn: int
    previous_lsn: int
    subtransactions: array[int]  # without those that were rolled back earlier
    drops_files: bool


@dataclass(slots=True)
class XidHorizon:
    """No transaction from `next_xid` onward wrote anything before `lsn`."""

    lsn: int
    next_xid: int


Record = RowChange | TransactionEnd | XidHorizon


def parse_record(line: bytes) -> Record | None:
    """Return None for a record that changes no row and ends no transaction. Raises Refused for an unknown format."""
    if (header := _HEADER.match(line)) is None:
        return None  # the continuation of a name with a line break
    name, at = header[4], header.end()
    if name in _ROW_CHANGES:
        kind, pattern = _ROW_CHANGES[name]
        if fields := pattern.search(line, at):
            is_move = kind == "delete" and int(fields["flags"], 16) & _PARTITION_MOVE
            return RowChange(int(header[1]), "move" if is_move else kind, fields)
    elif name in _ENDS:
        if end := _END.match(line, at):
            listed = _SUBTRANSACTIONS.search(line, at)
            return TransactionEnd(
                xid=int(end[1] or header[1]),
                is_commit=name.startswith(b"COMMIT"),
                time=datetime.fromisoformat(f"{end[2].decode()}+00:00"),
                lsn=parse_lsn(header[2].decode()),
                previous_lsn=parse_lsn(header[3].decode()),
                subtransactions=array("I", (int(xid[0]) for xid in re.finditer(rb"\d+", listed[1])) if listed else ()),
                drops_files=b"; rels:" in line,
            )
    elif name not in _NEXT_XID:
        return None
    elif horizon := _NEXT_XID[name].search(line, at):
        return XidHorizon(parse_lsn(header[2].decode()), int(horizon[1]))
    raise Refused(
        f"pg_waldump prints the {name.decode()} record at {header[2].decode()} in an unknown format.",
        reason=Reason.VERSION_UNSUPPORTED,
    )


def record_lsn(line: bytes) -> int | None:
    header = _HEADER.match(line)
    return parse_lsn(header[2].decode()) if header else None


def full_xid(xid: int, near: int) -> int:
    """Extend a 32-bit transaction ID to the 64-bit one that is nearest to `near`."""
    nearest = near + (xid - near + XID_WRAP // 2) % XID_WRAP - XID_WRAP // 2
    return xid if xid >= XID_WRAP or nearest < 0 else nearest
