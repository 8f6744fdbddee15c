"""Find the pages of a live database that have changed.

SQLite's backup API copies a consistent snapshot into a sink that hashes each page and keeps only the changed ones. The
pages are those that an ordinary backup would have, whatever the journal mode. The database is open only during a scan.
Hashing takes too long to block commits for it, so a database with a rollback journal is copied first.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO, Any

import apsw

from matriarch.backup.sqlite.live_copy import copy_database
from matriarch.backup.sqlite.pages.change_set import NUMBER
from matriarch.backup.sqlite.pages.hashes import PageHashes
from matriarch.backup.sqlite.scratch import scratch_database
from matriarch.common.bookkeeping_tables import is_bookkeeping
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.sqlite.scan_pace import ScanCost
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.integrity import check_length, require_intact
from matriarch.sql.sqlite.live_file import read_version
from matriarch.sql.sqlite.read_only_vfs import UnsharedFile
from matriarch.sql.sqlite.reading import Snapshot, read_snapshot

SETTLE_SECONDS = 10.0
"""A commit becomes visible only after its sync, some time after it changed the file. File times are coarse too."""
_LOCK_PAGE_OFFSET = 1 << 30  # SQLite never writes this page.


@dataclass(frozen=True, slots=True)
class FileStamp:
    """Changes with every commit. Reading it opens no file: closing one would drop this process's locks on it."""

    database: tuple[int, ...]
    wal: tuple[int, ...]
    modified: float

    @staticmethod
    def read(path: Path) -> FileStamp | None:
        """Return None if the file cannot be examined. A scan then reports why."""
        try:
            file = path.stat()
            identity = (file.st_ino, file.st_size, file.st_mtime_ns, file.st_ctime_ns)
            wal = _wal_status(path)
        except OSError:
            return None
        if wal is None:
            return FileStamp(identity, (), file.st_ctime)
        return FileStamp(identity, (wal.st_ino, wal.st_size, wal.st_mtime_ns), max(file.st_ctime, wal.st_mtime))

    @property
    def is_settled(self) -> bool:
        """Whether a scan that starts now sees every commit that this stamp stands for."""
        return time.time() - self.modified >= SETTLE_SECONDS


def _wal_status(path: Path) -> os.stat_result | None:
    """An empty -wal file counts as absent, because every reader creates one."""
    with contextlib.suppress(FileNotFoundError):
        if (status := Path(f"{path.resolve()}-wal").stat()).st_size:
            return status
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Scan:
    began: datetime  # The snapshot has every commit before this time,
    time: datetime  # and none after this one, which is a whole millisecond.
    hashes: PageHashes
    page_size: int
    rows: int
    bookkeeping_rows: int
    cost: ScanCost


def scan(path: Path, known: PageHashes, changed: IO[bytes], stop: StopFlag) -> Scan:
    """Write the pages that differ from `known` to `changed`, each after its number.

    Raises Refused (WalModeRequired) if the scan would block writers for too long, and Corrupt for a damaged database.
    """
    began = datetime.now(UTC)
    cpu_start = time.thread_time()

    def read_pages(source: apsw.Connection, snapshot_time: datetime, blocked_seconds: float) -> Scan:
        changed.seek(0)
        changed.truncate()  # An earlier attempt may have written some.
        page_size = source.pragma("page_size")
        counts = database.row_counts(source)
        sink = _Sink(known.copy(), page_size, changed, stop)
        _copy(source, sink)
        sink.finish(path)
        if sink.hashes.digest() != known.digest():
            # A restore makes the same check, so a state that fails it must not be stored and stated.
            source.drop_modules(None)
            require_intact(source, path, quick=True)
        return Scan(
            began=began,
            time=_next_millisecond(snapshot_time),
            hashes=sink.hashes,
            page_size=page_size,
            rows=sum(counts.values()),
            bookkeeping_rows=sum(rows for table, rows in counts.items() if is_bookkeeping(table)),
            cost=ScanCost(cpu_seconds=time.thread_time() - cpu_start, blocked_seconds=blocked_seconds),
        )

    def read_in_place(snapshot: Snapshot) -> Scan:
        check_length(snapshot.connection, path)
        return read_pages(snapshot.connection, snapshot.time, 0.0)

    with database.translate_errors(path):
        if read_version(path).uses_wal:
            return read_snapshot(path, read_in_place, stop=stop, may_block=False)
    with scratch_database() as copy, database.translate_errors(path):
        copied = copy_database(path, copy, stop)
        return read_pages(copy.open(stop), copied.time, copied.blocked_seconds)


def _next_millisecond(moment: datetime) -> datetime:
    return moment + timedelta(microseconds=1000 - moment.microsecond % 1000)


def _copy(source: apsw.Connection, sink: _Sink) -> None:
    vfs = _SinkVfs(sink)
    try:
        with contextlib.closing(apsw.Connection(vfs.name, vfs=vfs.name)) as destination:
            destination.execute("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF").fetchall()
            with destination.backup("main", source, "main") as copying:
                copying.step(-1)
    finally:
        vfs.unregister()


class _SinkVfs(apsw.VFS):
    """A file system with one file, which exists nowhere."""

    def __init__(self, sink: _Sink) -> None:
        self.name = f"matriarch-scan-{secrets.token_hex(8)}"
        self._sink = sink
        super().__init__(self.name, "")

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> Any:
        flags[1] = flags[0]
        return self._sink

    def xFullPathname(self, name: str) -> str:
        return name

    def xAccess(self, pathname: str, flags: int) -> bool:
        return False

    def xDelete(self, filename: str, syncdir: bool) -> None:
        pass


# ruff: noqa: N802 - SQLite names the methods of a file
class _Sink(UnsharedFile):
    """The destination of the backup API, which writes each page once and reads none back."""

    def __init__(self, hashes: PageHashes, page_size: int, changed: IO[bytes], stop: StopFlag) -> None:
        self.hashes = hashes
        self._page_size = page_size
        self._changed = changed
        self._stop = stop
        self._size = 0
        self._pages_written = 0
        self._is_unexpected = False

    def finish(self, path: Path) -> None:
        page_count = self._size // self._page_size
        if self._size > _LOCK_PAGE_OFFSET:  # It is a hole in an ordinary backup.
            self._add_page(_LOCK_PAGE_OFFSET, bytes(self._page_size))
        # A page that was left out would keep its old hash, and the restore could not notice that.
        if self._is_unexpected or self._pages_written != page_count:
            raise Unavailable(
                f"SQLite {apsw.sqlite_lib_version()} did not copy {path} page by page. Report this as a bug.",
                reason=Reason.INTERNAL,
            )
        self.hashes.truncate(page_count)

    def _add_page(self, offset: int, page: bytes) -> None:
        number = offset // self._page_size + 1
        self._pages_written += 1
        if self.hashes.update(number, page):
            self._changed.write(NUMBER.pack(number) + page)

    def xWrite(self, data: bytes, offset: int) -> None:
        self._stop.check()
        if len(data) != self._page_size or offset % self._page_size:
            self._is_unexpected = True
        elif offset != _LOCK_PAGE_OFFSET:
            self._add_page(offset, data)
        self._size = max(self._size, offset + len(data))

    def xRead(self, amount: int, offset: int) -> bytes:
        """Return a short read, as for the header of a new file."""
        return b""

    def xFileSize(self) -> int:
        return self._size

    def xTruncate(self, size: int) -> None:
        self._size = size
