"""Read an application's SQLite file without changing it and without ever blocking its writer.

In WAL mode a reader blocks nothing. With a rollback journal, a reader's lock would hold up every commit, so the file is
read without a lock. A concurrent commit can then look like damage. Bad news therefore counts only if the file did not
change during the read.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn, TypeVar

import apsw

from matriarch.common.cancellation import StopFlag
from matriarch.common.database_url import require_file
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.sqlite.database import translate_errors

T = TypeVar("T")

_ATTEMPTS = 4
_BUSY_TIMEOUT_MS = 2000
_STEPS_BETWEEN_POLLS = 10_000


def sidecar_path(path: Path, suffix: str) -> Path:
    """Return the path of the -wal, -shm or -journal file, which lies beside the target of a symbolic link."""
    return Path(f"{path.resolve()}{suffix}")


@dataclass(frozen=True, slots=True)
class Reader:
    path: Path
    time_limit: float  # seconds for one `read`
    stop: StopFlag = field(default_factory=StopFlag)

    def read(self, work: Callable[[apsw.Connection], T], *, is_bad: Callable[[T], bool] = lambda _: False) -> T:
        """Return the result of `work`, which may run several times. Raises MatriarchError."""
        deadline = time.monotonic() + self.time_limit
        for attempt in range(_ATTEMPTS):
            self.stop.sleep(0.05 * attempt)
            try:
                require_file(self.path)
                uses_wal = sidecar_path(self.path, "-wal").exists()
                version = self._version()
                result: T | Exception
                try:
                    result = self._read_once(work, deadline, locking=uses_wal)
                except (apsw.CorruptError, apsw.NotADBError, apsw.SQLError, apsw.IOError, UnicodeError) as error:
                    result = error
                consistent = uses_wal or (version is not None and version == self._version())
            except (apsw.Error, OSError) as error:
                self._raise(error)
            if isinstance(result, Exception):
                if consistent:
                    self._raise(result)
            elif consistent or not is_bad(result):
                return result
        raise Unavailable(
            f"{self.path} is being written, or a crash left a transaction unfinished. Try again while the application "
            "is running but idle, or switch the database to WAL mode with PRAGMA journal_mode = WAL.",
            reason=Reason.SOURCE_CHANGED,
        )

    def _read_once(self, work: Callable[[apsw.Connection], T], deadline: float, *, locking: bool) -> T:
        # `immutable` also keeps SQLite from creating -wal and -shm files that the application could not write.
        uri = self.path.absolute().as_uri() + ("" if locking else "?immutable=1")
        flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
        with contextlib.closing(apsw.Connection(uri, flags=flags)) as connection:
            connection.set_busy_timeout(_BUSY_TIMEOUT_MS)
            connection.set_progress_handler(
                lambda: self.stop.is_set() or time.monotonic() > deadline, _STEPS_BETWEEN_POLLS
            )
            connection.drop_modules(["dbstat"])  # Virtual tables may need the application's tokenizer.
            connection.execute("PRAGMA trusted_schema = OFF; BEGIN")
            return work(connection)

    def _version(self) -> tuple[int, int, int] | None:
        """Return a value that changes with every write, or None while the file may be half written."""
        # The database itself is not opened here: closing it would release the locks of this process's connections.
        with contextlib.suppress(FileNotFoundError), sidecar_path(self.path, "-journal").open("rb") as journal:
            if any(journal.read(8)):  # SQLite completes this header before it changes the database.
                return None
        status = self.path.stat()
        return status.st_ino, status.st_size, status.st_mtime_ns

    def _raise(self, error: Exception) -> NoReturn:
        if isinstance(error, apsw.InterruptError):
            message = f"Reading {self.path} took over {self.time_limit:g} s."
            raise Unavailable(message, reason=Reason.TIMED_OUT) from None
        with translate_errors(self.path):
            raise error
