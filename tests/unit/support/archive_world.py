"""Fakes for archiver tests: a data directory with plausible WAL files, and an in-memory store that can fail."""

from __future__ import annotations

import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import WalName, parse
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, segment_name
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Entry, ObjectExists

SYSTEM = 7412345678901234567  # the database system identifier
KEY = Kek.of(bytes(range(32)))
CLUSTER = ClusterIdentity(namespace="prod", name="orders", uid="0000-1111")

PAGE_MAGIC = 0xD116  # XLOG_PAGE_MAGIC of PostgreSQL 17
FIRST_PAGE_FLAGS = 0x0006  # XLP_LONG_HEADER | XLP_BKP_REMOVABLE
RECORD_ALIGNMENT = 8
RECORD_HEADER_BYTES = 24
XLOG_SWITCH = 0x40
# An XLogRecord: length, transaction ID, previous record, info, resource manager, CRC.
SWITCH = struct.pack("=IIQBBxxI", RECORD_HEADER_BYTES, 0, 1, XLOG_SWITCH, 0, 0)


def parse_wal_name(text: str) -> WalName:
    name = parse(text)
    assert name is not None
    return name


def wal_segment(timeline: int, number: int, *, fill: bytes = b"", system: int = SYSTEM, switched: bool = True) -> bytes:
    """A segment whose first page has a proper header. If `switched`, a switch record follows `fill`."""
    if switched:
        padding = bytes(-len(fill) % RECORD_ALIGNMENT)
        fill += padding + SWITCH
    start = number * SEGMENT_SIZE

    # An XLogLongPageHeaderData. The 0 says that no record continues from the previous segment.
    header = struct.pack(
        "=HHIQI4xQII", PAGE_MAGIC, FIRST_PAGE_FLAGS, timeline, start, 0, system, SEGMENT_SIZE, PAGE_SIZE
    )
    return (header + fill).ljust(SEGMENT_SIZE, b"\0")


@dataclass
class MemoryStore:
    """An in-memory store.

    Each call consumes one entry of `faults`: True fails before the operation, and None loses the response after it.
    """

    objects: dict[str, bytes] = field(default_factory=dict)
    order: list[str] = field(default_factory=list)  # the key of each successful write
    faults: list[bool | None] = field(default_factory=list)
    calls: int = 0
    address: str = "memory"
    lock: threading.Lock = field(default_factory=threading.Lock)

    def _fault(self) -> bool:
        """Return whether the response will be lost, or raise Unavailable if the call fails outright."""
        with self.lock:
            self.calls += 1
            fault = self.faults.pop(0) if self.faults else False
        if fault is True:
            raise Unavailable("the store does not answer", reason="StoreUnavailable")
        return fault is None

    def check(self) -> None: ...

    def get(self, key: str) -> bytes | None:
        if self._fault():
            raise Unavailable("lost", reason="StoreUnavailable")
        return self.objects.get(key)

    def size(self, key: str) -> int | None:
        if self._fault():
            raise Unavailable("lost", reason="StoreUnavailable")
        content = self.objects.get(key)
        return None if content is None else len(content)

    @contextmanager
    def read(self, key: str) -> Iterator[Iterator[bytes]]:
        if self._fault():
            raise Unavailable("lost", reason="StoreUnavailable")
        if key not in self.objects:
            raise Corrupt("gone", reason="ObjectMissing")
        yield iter([self.objects[key]])

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        is_response_lost = self._fault()
        with self.lock:
            if if_absent and key in self.objects:
                raise ObjectExists(key)
            self.objects[key] = data
            self.order.append(key)
        if is_response_lost:
            raise Unavailable("the answer was lost", reason="StoreUnavailable")

    def delete(self, key: str) -> None:
        self.objects.pop(key, None)

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        for key in sorted(self.objects):
            if key.startswith(f"{folder}/") and key > after:
                yield Entry(key, len(self.objects[key]), datetime.now(UTC))

    def now(self) -> datetime:
        return datetime.now(UTC)


def wal_repository(
    store: MemoryStore, *, keys: tuple[Kek, ...] = (KEY,), system: int = SYSTEM, level: int = 1
) -> WalRepository:
    return WalRepository(store, Keyring(keys, lambda: 1e9), system=system, cluster=CLUSTER, level=level)  # type: ignore[arg-type]  # a partial fake


class DataFolder:
    """A data directory in which the test acts as PostgreSQL."""

    def __init__(self, root: Path, *, system: int = SYSTEM) -> None:
        self.root = root
        (root / "global").mkdir(parents=True)
        (root / "global" / "pg_control").write_bytes(struct.pack("=Q", system) + bytes(100))
        self.wal = root / "pg_wal"
        self.status = self.wal / "archive_status"
        self.status.mkdir(parents=True)

    def finish(self, timeline: int, number: int, fill: bytes = b"") -> WalName:
        """Complete a segment, and mark it as ready for archiving."""
        return self.write(segment_name(timeline, number * SEGMENT_SIZE), wal_segment(timeline, number, fill=fill))

    def write(self, text: str, content: bytes) -> WalName:
        """Write the WAL file named `text`, and mark it as ready for archiving."""
        (self.wal / text).write_bytes(content)
        (self.status / f"{text}.ready").touch()
        return parse_wal_name(text)

    def push_arguments(self, name: WalName) -> tuple[str, int, int]:
        """Return what `archive_command` sends to the archiver: the file's name, device and inode."""
        stat = (self.wal / name.text).stat()
        return name.text, stat.st_dev, stat.st_ino

    def acknowledge(self, name: WalName) -> None:
        """Mark a file as archived, as PostgreSQL does when `archive_command` succeeds."""
        (self.status / f"{name}.ready").rename(self.status / f"{name}.done")
