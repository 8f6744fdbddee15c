"""Parse the lines that pg_waldump 17 to 19 print. Pure."""

from __future__ import annotations

import re
from array import array
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import parse_lsn

XID_WRAP = 1 << 32

# Every line begins like this:
#   rmgr: Heap        len (rec/tot):     54/    54, tx:        745, lsn: 0/03000060, prev 0/03000028, desc: DELETE
_HEADER = re.compile(rb"rmgr: [^,]+, tx: +(?P<xid>\d+), lsn: (?P<lsn>[^,]+), prev (?P<prev>[^,]+), desc: (?P<name>\w+)")
_BLOCK = rb", blkref #0: rel \d+/(?P<database>\d+)/(?P<file>\d+) blk (?P<block>\d+)"
_UPDATE = re.compile(
    rb"old_off: (?P<old_item>\d+).*?new_off: (?P<item>\d+)"
    + _BLOCK
    + rb"(?:[^,]*, blkref #1: rel \S+ blk (?P<old_block>\d+))?"
)
_ROW_CHANGES = {
    b"INSERT": ("insert", re.compile(rb"off: (?P<item>\d+).*?flags: 0x(?P<flags>\w+)" + _BLOCK)),
    b"MULTI_INSERT": ("copy", re.compile(rb"ntuples: (?P<rows>\d+).*?" + _BLOCK)),
    b"DELETE": ("delete", re.compile(rb"off: (?P<item>\d+).*?flags: 0x(?P<flags>\w+)" + _BLOCK)),
    b"UPDATE": ("update", _UPDATE),
    b"HOT_UPDATE": ("update", _UPDATE),
}
_ENDS = (b"COMMIT", b"COMMIT_PREPARED", b"ABORT", b"ABORT_PREPARED")
_END = re.compile(rb" (?:(?P<prepared_xid>\d+): )?(?P<time>\S+ \S+) UTC")
_SUBTRANSACTIONS = re.compile(rb"; subxacts:([ \d]+)")
_NEXT_XID = {b"RUNNING_XACTS": re.compile(rb"nextXid (\d+)"), b"CHECKPOINT_SHUTDOWN": re.compile(rb"; xid \d+:(\d+)")}
_DROPPED = re.compile(rb"; dropped stats:([ \d/]+)")
_RELATION_EVENTS = {  # Other records of the same names, such as VACUUM's TRUNCATE, do not match.
    b"LOCK": ("lock", re.compile(rb" xid \d+ db (\d+) rel (\d+) ?$")),
    b"CREATE": ("create", re.compile(rb" \S+/(\d+)/(\d+)$")),
    b"TRUNCATE": ("truncate", re.compile(rb"().* relids: \[([\d, ]+)\]")),
}
_PG_DATABASE = b" rel 1664/0/1262 "  # its tablespace, database and file number
_DATABASE_STATISTICS = b"1"  # PGSTAT_KIND_DATABASE
_RELATION_STATISTICS = b"2"  # PGSTAT_KIND_RELATION
_ON_TOAST = 0x10  # XLH_INSERT_ON_TOAST_RELATION, which needs wal_level = logical
_PARTITION_MOVE = 0x10  # XLH_DELETE_IS_PARTITION_MOVE


class RecordPosition(NamedTuple):
    lsn: int
    previous_lsn: int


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

    @property
    def old_block(self) -> int:
        return int((self.kind == "update" and self.fields["old_block"]) or self.fields["block"])

    @property
    def is_toast(self) -> bool:
        return self.kind == "insert" and bool(int(self.fields["flags"], 16) & _ON_TOAST)

    def link(self) -> bytes:
        """Return COPY text for an update or a delete: the kind, the file number, the old TID and the new one."""
        fields = self.fields
        tid = b"(%b,%b)" % self.fields.group("block", "item")
        tids = (b"(%d,%b)" % (self.old_block, fields["old_item"]), tid) if self.kind == "update" else (tid, b"\\N")
        return b"\t".join((self.kind.encode(), fields["file"], *tids))


@dataclass(slots=True)
class RelationEvent:
    xid: int
    kind: str  # lock (ACCESS EXCLUSIVE), create (a file), or truncate, which needs wal_level = logical
    database: int  # 0 for truncate
    numbers: tuple[int, ...]  # OIDs, or the file's number
    position: RecordPosition


@dataclass(slots=True)
class DatabaseUpdate:
    """An in-place update of pg_database. DROP DATABASE makes the database unusable with one, before it commits."""

    lsn: int


@dataclass(slots=True)
class TransactionEnd:
    xid: int
    is_commit: bool
    time: datetime
    lsn: int
    previous_lsn: int
    subtransactions: array[int]  # without those that were rolled back earlier
    drops_files: bool
    dropped_relations: list[int]  # OIDs, also of indexes, views and temporary tables
    dropped_databases: list[int]

    @property
    def position(self) -> RecordPosition:
        return RecordPosition(self.lsn, self.previous_lsn)

    @property
    def timestamp(self) -> str:
        """The time as text that sorts in order."""
        return f"{self.time:%Y-%m-%dT%H:%M:%S.%f}Z"


@dataclass(slots=True)
class XidHorizon:
    """No transaction from `next_xid` onward wrote anything before `lsn`."""

    lsn: int
    next_xid: int


Record = RowChange | RelationEvent | DatabaseUpdate | TransactionEnd | XidHorizon


def parse_record(line: bytes) -> Record | None:
    """Return None for a record that undo does not need. Raises Refused for an unknown format."""
    if (header := _HEADER.match(line)) is None:
        return None  # the continuation of a name with a line break
    name = header["name"]
    start = header.end()
    if name in _ROW_CHANGES:
        kind, pattern = _ROW_CHANGES[name]
        if fields := pattern.search(line, start):
            is_move = kind == "delete" and int(fields["flags"], 16) & _PARTITION_MOVE
            return RowChange(int(header["xid"]), "move" if is_move else kind, fields)
    elif name in _ENDS:
        if end := _END.match(line, start):
            return _parse_end(header, end, line)
    elif name not in _NEXT_XID:
        return _parse_ddl(header, line)
    elif horizon := _NEXT_XID[name].search(line, start):
        return XidHorizon(parse_lsn(header["lsn"].decode()), int(horizon[1]))
    raise Refused(
        f"pg_waldump prints the {name.decode()} record at {header['lsn'].decode()} in an unknown format.",
        reason=Reason.VERSION_UNSUPPORTED,
    )


def _parse_end(header: re.Match[bytes], end: re.Match[bytes], line: bytes) -> TransactionEnd:
    subtransactions = array("I")
    if listed := _SUBTRANSACTIONS.search(line, header.end()):
        subtransactions.extend(int(xid[0]) for xid in re.finditer(rb"\d+", listed[1]))
    statistics = _DROPPED.search(line, header.end())
    dropped = [entry.split(b"/") for entry in statistics[1].split()] if statistics else []  # kind/database/object
    return TransactionEnd(
        xid=int(end["prepared_xid"] or header["xid"]),
        is_commit=header["name"].startswith(b"COMMIT"),
        time=datetime.fromisoformat(end["time"].decode() + "+00:00"),
        lsn=parse_lsn(header["lsn"].decode()),
        previous_lsn=parse_lsn(header["prev"].decode()),
        subtransactions=subtransactions,
        drops_files=b"; rels:" in line,
        dropped_relations=[int(oid) for kind, _, oid in dropped if kind == _RELATION_STATISTICS],
        dropped_databases=[int(oid) for kind, oid, _ in dropped if kind == _DATABASE_STATISTICS],
    )


def _parse_ddl(header: re.Match[bytes], line: bytes) -> RelationEvent | DatabaseUpdate | None:
    if header["name"] == b"INPLACE" and _PG_DATABASE in line:
        return DatabaseUpdate(parse_lsn(header["lsn"].decode()))
    if header["name"] not in _RELATION_EVENTS or header["xid"] == b"0":  # A checkpoint repeats the locks that are held.
        return None
    kind, pattern = _RELATION_EVENTS[header["name"]]
    if (match := pattern.match(line, header.end())) is None:
        return None
    position = RecordPosition(parse_lsn(header["lsn"].decode()), parse_lsn(header["prev"].decode()))
    return RelationEvent(int(header["xid"]), kind, int(match[1] or 0), tuple(map(int, match[2].split(b","))), position)


def record_lsn(line: bytes) -> int | None:
    header = _HEADER.match(line)
    return parse_lsn(header["lsn"].decode()) if header else None


def full_xid(xid: int, near: int) -> int:
    """Extend a 32-bit transaction ID to the 64-bit one that is nearest to `near`."""
    nearest = near + (xid - near + XID_WRAP // 2) % XID_WRAP - XID_WRAP // 2
    return xid if xid >= XID_WRAP or nearest < 0 else nearest
