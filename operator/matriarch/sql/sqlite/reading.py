"""Read an application's database without harming it. Every command that only reads opens the file here.

No file is created, changed or deleted, so any user who may read the database can do so safely.

- If the application has the database open in WAL mode, the read is an ordinary transaction, which blocks nothing.
- Otherwise it counts only if the file has not changed meanwhile, and is repeated if it has. This also holds across a
  mount that passes no locks, such as Docker Desktop's.
- With a rollback journal, the first attempt takes no lock. The later ones block commits, each for under a second.
- A hot journal is rolled back in a private copy. Its writer may still be running, beyond such a mount.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

import apsw

from matriarch.common.cancellation import StopFlag
from matriarch.common.database_url import require_file
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.sqlite import live_file
from matriarch.sql.sqlite.database import BUSY_TIMEOUT, interrupt_on, is_empty, open_copy, translate_errors
from matriarch.sql.sqlite.live_file import WAL_HEADER_BYTES, LiveFile, Version, sidecar_path
from matriarch.sql.sqlite.read_only_vfs import CopyOnWrite, ReadOnlyVfs

T = TypeVar("T")

_MIN_ATTEMPTS = 4
_MAX_LONG_BLOCKS = 5
_PAUSE_AFTER_LONG_BLOCK = 2.0  # seconds in which the application catches up
_PAUSE_STEP = 0.005  # seconds; the other pauses grow by this much
_MAX_PAUSE = 0.25  # seconds
_CLOCK_TICK = 0.01  # seconds; two writes within it can leave the same modification time
_WAL_MAGIC = b"\x37\x7f\x06"


@dataclass(frozen=True, slots=True)
class Snapshot:
    connection: apsw.Connection  # in a read transaction
    file: LiveFile
    version: Version
    time: datetime  # It has no commit from after this time.


class _Changed(Exception):  # noqa: N818 - not an error yet
    """The file changed during an attempt."""


def read_database(
    path: Path, work: Callable[[apsw.Connection], T], *, stop: StopFlag | None = None, timeout: float = BUSY_TIMEOUT
) -> T:
    """Return what `work` reads from one committed state. It may run several times. Raises MatriarchError."""
    with translate_errors(path):
        return read_snapshot(path, lambda snapshot: work(snapshot.connection), stop=stop, timeout=timeout)


def read_snapshot(
    path: Path,
    work: Callable[[Snapshot], T],
    *,
    stop: StopFlag | None = None,
    timeout: float = BUSY_TIMEOUT,
    may_block: bool = True,
    is_tolerable: Callable[[T], bool] = lambda _: False,
) -> T:
    """Like `read_database`, but the errors of SQLite and the file system are left to the caller.

    `timeout` limits the wait for a lock, or for a pause in the writes. A result that `is_tolerable` is returned even if
    the file changed during the read.
    """
    stop = stop or StopFlag()
    deadline = time.monotonic() + timeout
    long_blocks = 0
    require_file(path)
    with contextlib.closing(LiveFile(path)) as file:
        for attempt in itertools.count(1):
            blocked_before = file.blocked_seconds
            with contextlib.suppress(_Changed), contextlib.ExitStack() as lock:
                lock_deadline = time.monotonic() + timeout
                version = _prepare(file, lock, stop, lock_deadline, may_block=may_block and attempt > 1)
                return _attempt(file, version, work, is_tolerable, stop, timeout)
            if file.blocked_seconds - blocked_before >= live_file.MAX_BLOCKING_SECONDS:
                long_blocks += 1
                if long_blocks == _MAX_LONG_BLOCKS:
                    raise _too_large(path)
                stop.sleep(_PAUSE_AFTER_LONG_BLOCK)
            elif attempt >= _MIN_ATTEMPTS and time.monotonic() >= deadline:
                break
            else:
                stop.sleep(min(attempt * _PAUSE_STEP, _MAX_PAUSE))
    raise _keeps_changing(path, may_block=may_block)


def _prepare(
    file: LiveFile, lock: contextlib.ExitStack, stop: StopFlag, deadline: float, *, may_block: bool
) -> Version | None:
    """Take the lock that the journal mode calls for. Return the version to read, or None if it may be half written."""
    version = file.version()
    if version.uses_wal:
        # This lock stays until the last attempt. If the application opens the database during the first one, its
        # -wal and -shm files are therefore still there for the second.
        file.lock(stop, deadline)
        version = file.version()
        if not version.uses_wal:
            file.unlock()
            raise _Changed
        if time.time() - version.modified_ns / 1e9 < _CLOCK_TICK:
            stop.sleep(_CLOCK_TICK)
        return version
    # A lock would keep the application from rolling back its hot journal.
    if may_block and version.hot_journal is None:
        lock.enter_context(file.blocking_commits(stop, deadline))
        version = file.version()
        if version.uses_wal:
            raise _Changed
        return version
    return None if version.has_writer else version


def _attempt(
    file: LiveFile,
    clean: Version | None,
    work: Callable[[Snapshot], T],
    is_tolerable: Callable[[T], bool],
    stop: StopFlag,
    timeout: float,
) -> T:
    """Run `work` once. Raises _Changed if its result or its error may come from a mix of two states."""
    version = clean or file.version()
    is_isolated = False

    def is_reliable() -> bool:
        return is_isolated or (clean is not None and _is_unchanged(clean, file.version()))

    try:
        with _connect(file, version) as (connection, vfs):
            connection.set_busy_timeout(round(timeout * 1000))
            interrupt_on(connection, stop)
            _begin(connection, shares_wal=vfs is not None)
            is_isolated = vfs is not None and not vfs.has_indexed_wal
            result = work(Snapshot(connection, file, version, datetime.now(UTC)))
            if is_reliable() or is_tolerable(result):
                return result
    except (apsw.InterruptError, Unavailable):
        raise
    except Exception:  # A half-written file can cause any error.
        if is_reliable():
            raise
    raise _Changed


def _is_unchanged(before: Version, after: Version) -> bool:
    if before != after:
        return False
    if before.wal is None:
        return True
    # Frames may be appended. Only a restart of the WAL, which rewrites its header, replaces those that were read.
    return after.wal is not None and after.wal.header.startswith(before.wal.header)


@contextlib.contextmanager
def _connect(file: LiveFile, version: Version) -> Iterator[tuple[apsw.Connection, ReadOnlyVfs | None]]:
    """Yield a connection, and its file system if it shares the application's -shm file."""
    with contextlib.ExitStack() as cleanup:
        if _can_share_wal(file.path, version):
            vfs = ReadOnlyVfs()
            cleanup.callback(vfs.unregister)
            uri = f"{file.path.as_uri()}?readonly_shm=1"
            connection = apsw.Connection(uri, flags=apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI, vfs=vfs.name)
            cleanup.callback(connection.close, force=True)
            yield connection, vfs
        elif version.size and (version.hot_journal or version.wal_bytes):
            vfs = ReadOnlyVfs(CopyOnWrite(file, version.size, cleanup.enter_context(tempfile.TemporaryFile())))
            cleanup.callback(vfs.unregister)
            connection = apsw.Connection(str(file.path), flags=apsw.SQLITE_OPEN_READWRITE, vfs=vfs.name)
            cleanup.callback(connection.close, force=True)
            connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
            if version.uses_wal:
                connection.pragma("locking_mode", "exclusive")  # SQLite then needs no -shm file.
            connection.execute("PRAGMA query_only = ON")
            yield connection, None
        else:
            connection = open_copy(file.path)
            cleanup.callback(connection.close, force=True)
            yield connection, None


def _can_share_wal(path: Path, version: Version) -> bool:
    if not version.uses_wal or version.wal is None or version.hot_journal is not None:
        return False
    # Without write access to the -shm file, SQLite fails on a WAL that has only a header, or a damaged one.
    has_frames = version.wal.size > WAL_HEADER_BYTES and version.wal.header.startswith(_WAL_MAGIC)
    return (has_frames or not version.wal.size) and os.access(sidecar_path(path, "-shm"), os.R_OK)


def _begin(connection: apsw.Connection, *, shares_wal: bool) -> None:
    connection.execute("BEGIN")
    try:
        is_empty(connection)  # The transaction starts with its first read.
    except (apsw.ReadOnlyError, apsw.CantOpenError):
        if shares_wal:  # The application is just rebuilding or deleting its -shm file.
            raise _Changed from None
        raise


def _too_large(path: Path) -> Refused:
    return Refused(
        f"{path} is too large and too busy to be read with a rollback journal: its writers would wait for over a "
        "second. Run `PRAGMA journal_mode = WAL` on it once, or try again while the application is idle.",
        reason=Reason.WAL_MODE_REQUIRED,
    )


def _keeps_changing(path: Path, *, may_block: bool) -> Unavailable:
    if may_block:
        advice = (
            "Its writer's locks do not reach this process, as across a virtual machine's mount. Run Matriarch where "
            "the application runs, or try again while it is idle."
        )
    else:
        advice = "Try again while the application is idle, or run `PRAGMA journal_mode = WAL` on it once."
    return Unavailable(f"{path} changed during every attempt to read it. {advice}", reason=Reason.SOURCE_CHANGED)
