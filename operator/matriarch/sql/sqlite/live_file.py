"""Examine and lock an application's database file, without a connection and without write access.

The file is opened through SQLite's own file layer. Closing an ordinary descriptor would release the locks of all of
this process's connections to it.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import apsw

from matriarch.common.cancellation import StopFlag
from matriarch.common.database_url import require_file

MAX_BLOCKING_SECONDS = 0.75
"""A waiting writer polls every 0.1 s, so its commit is delayed by less than a second."""
WAL_HEADER_BYTES = 32

_HEADER_BYTES = 100
_JOURNAL_HEADER_BYTES = 28
_READ_FORMAT = slice(19, 20)  # in the header
_WAL_FORMAT = b"\2"
_LOCK_POLL_SECONDS = 0.002  # A busy writer leaves only short gaps.

# The threads of a process share one lock on the file. If they overlapped, a waiting writer would never get its turn.
_one_blocker = threading.Lock()


def sidecar_path(path: Path, suffix: str) -> Path:
    """Return the path of the -wal, -shm or -journal file, which lies beside the target of a symbolic link."""
    return Path(f"{path.resolve()}{suffix}")


@dataclass(frozen=True, slots=True)
class Log:
    """A -wal or -journal file."""

    size: int
    modified_ns: int
    header: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """Two versions are equal if nothing was written to the database file between them."""

    inode: int
    size: int
    modified_ns: int
    header: bytes  # With a rollback journal, it counts the commits.
    hot_journal: Log | None
    """The journal of a writer that holds no lock: it has crashed, or runs beyond a mount that passes no locks."""
    wal: Log | None = field(compare=False)
    has_writer: bool = field(compare=False)

    @property
    def wal_bytes(self) -> int:
        return self.wal.size if self.wal else 0

    @property
    def uses_wal(self) -> bool:
        return self.size > 0 and (self.header[_READ_FORMAT] == _WAL_FORMAT or self.wal_bytes > 0)

    def has_same_commits(self, other: Version) -> bool:
        """Unlike equality, this also compares the WAL. An empty one counts as absent: any reader may create it."""
        return self == other and (self.wal == other.wal or not (self.wal_bytes or other.wal_bytes))


def read_version(path: Path) -> Version:
    require_file(path)
    with contextlib.closing(LiveFile(path)) as file:
        return file.version()


class LiveFile:
    def __init__(self, path: Path) -> None:
        self.path = path.resolve()
        self.blocked_seconds = 0.0  # for how long `blocking_commits` has held its lock, in all
        self._file = apsw.VFSFile("", str(self.path), [apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_MAIN_DB, 0])

    def close(self) -> None:
        self._file.xClose()

    def read(self, amount: int, offset: int) -> bytes:
        """At the end of the file, the result may also lack trailing zeros."""
        return self._file.xRead(amount, offset)

    def version(self) -> Version:
        # The file comes first. A commit that is half written by then is either seen below, or has ended.
        status = self.path.stat()
        header = self.read(_HEADER_BYTES, 0)
        journal = self._read_log("-journal", _JOURNAL_HEADER_BYTES)
        has_writer = self._file.xCheckReservedLock()
        # SQLite completes the journal's header before it changes the database.
        is_hot = journal is not None and any(journal.header[:1]) and not has_writer
        return Version(
            inode=status.st_ino,
            size=status.st_size,
            modified_ns=status.st_mtime_ns,
            header=header,
            hot_journal=journal if is_hot else None,
            wal=self._read_log("-wal", WAL_HEADER_BYTES),
            has_writer=has_writer,
        )

    def _read_log(self, suffix: str, header_bytes: int) -> Log | None:
        # SQLite holds no lock on these files, so closing them releases none.
        with contextlib.suppress(FileNotFoundError), sidecar_path(self.path, suffix).open("rb", buffering=0) as file:
            status = os.fstat(file.fileno())
            return Log(status.st_size, status.st_mtime_ns, file.read(header_bytes))
        return None

    def lock(self, stop: StopFlag, deadline: float) -> None:
        """Take a reader's lock. Raises BusyError at `deadline`, by the monotonic clock.

        With a rollback journal, it blocks commits. In WAL mode, it keeps the application's last connection from
        deleting the -wal and -shm files, and blocks nothing.
        """
        while True:
            try:
                self._file.xLock(apsw.SQLITE_LOCK_SHARED)
                return
            except apsw.BusyError:
                if time.monotonic() >= deadline:
                    raise
            stop.sleep(_LOCK_POLL_SECONDS)

    def unlock(self) -> None:
        self._file.xUnlock(apsw.SQLITE_LOCK_NONE)

    @contextlib.contextmanager
    def blocking_commits(self, stop: StopFlag, deadline: float) -> Iterator[None]:
        """Hold the lock until the block ends, but for at most MAX_BLOCKING_SECONDS. Raises BusyError."""
        has_ended = threading.Event()

        def release_in_time(lock: contextlib.ExitStack) -> None:
            start = time.monotonic()
            with lock:
                has_ended.wait(MAX_BLOCKING_SECONDS)
            self.blocked_seconds += time.monotonic() - start

        with contextlib.ExitStack() as held:
            while not _one_blocker.acquire(timeout=MAX_BLOCKING_SECONDS):
                stop.check()
                if time.monotonic() >= deadline:
                    raise apsw.BusyError("database is locked")
            held.callback(_one_blocker.release)
            self.lock(stop, deadline)
            held.callback(self.unlock)
            timer = threading.Thread(target=release_in_time, args=(held.pop_all(),), daemon=True)
            timer.start()
        try:
            yield
        finally:
            has_ended.set()
            timer.join()
