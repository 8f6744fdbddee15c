"""Watch a cluster's database file: its size at every poll, and its integrity at least every hour.

The file is open only during the integrity check, which reads it in one transaction and blocks no writer. A file that
has changed is checked sooner, if that is cheap. A Job or an inspection that finds damage requests a check at once.
"""

from __future__ import annotations

import contextlib
import logging
import shutil
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import apsw

from matriarch.backup.sqlite.pod_volume import maintenance_lock
from matriarch.backup.sqlite.shipping_state import read_state
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError
from matriarch.common.files import file_size
from matriarch.common.reasons import Reason
from matriarch.decide.sqlite.report import Fault, Report
from matriarch.jobs.shipping_spec import PAGES_RUN_FOLDER, RUN_FOLDER
from matriarch.sql.sqlite import check_request, database
from matriarch.sql.sqlite.integrity import check_integrity, check_length, require_intact
from matriarch.sql.sqlite.reading import Snapshot, read_snapshot

log = logging.getLogger(__name__)

CHECK_INTERVAL = 3600.0  # seconds
RECHECK_INTERVAL = 60.0  # seconds, after a check that failed
MIN_CHECK_INTERVAL = 30.0  # seconds, for a file that keeps changing
CHECK_SHARE = 0.01  # of the time, at most, for the checks of a file that keeps changing
BUSY_TIMEOUT = 1.0  # seconds
_MAX_LISTED = 10  # replaced files in one report
_RESTORE = "Restore in place with inPlace.skipSafetyBackup: true."


@dataclass(slots=True)
class Monitor:
    path: Path
    stop: StopFlag = field(default_factory=StopFlag)
    _fault: Fault | None = None
    _checked_at: str | None = None
    _checked_inode: int | None = None
    _checked_writes: tuple[int, int] | None = None
    _checked_request: int | None = None
    _index_mismatch: bool = False
    _next_check: float = 0.0
    _next_check_if_changed: float = 0.0

    def poll(self) -> Report:
        """Return the current report. Check the file first if a check is due or a restore has replaced the file."""
        try:
            inode = self.path.stat().st_ino
            if inode != self._checked_inode or self._is_due():
                self._check(inode)
        except FileNotFoundError:
            self._checked_inode = None
            self._set_fault(Fault(reason="DataMissing", message=f"{self.path} does not exist. {_RESTORE}"))
        except OSError as error:
            self._checked_inode = None
            self._set_fault(Fault(reason="DatabaseUnreadable", message=f"Cannot read {self.path}: {error}."))
        volume = shutil.disk_usage(self.path.parent.parent)
        run_folder = next(filter(Path.is_dir, map(Path, (PAGES_RUN_FOLDER, RUN_FOLDER))), None)
        return Report(
            version=apsw.sqlite_lib_version(),
            size_bytes=file_size(self.path) + file_size(Path(f"{self.path}-wal")),
            free_bytes=volume.free,
            total_bytes=volume.total,
            fault=self._fault,
            checked_at=self._checked_at,
            shipping=read_state(run_folder) if run_folder is not None else None,
            replaced_files=tuple(sorted(map(str, self.path.parent.glob(f"{self.path.name}.before-*"))))[:_MAX_LISTED],
            index_mismatch=self._index_mismatch and self._fault is None,
        )

    def _is_due(self) -> bool:
        now = time.monotonic()
        is_requested = check_request.requested_at(self.path) not in (None, self._checked_request)
        if is_requested or now >= self._next_check:
            return True
        return now >= self._next_check_if_changed and _last_writes(self.path) != self._checked_writes

    def _check(self, inode: int) -> None:
        """Check every page. If a restore or an exclusive lock is in the way, the next poll tries again."""
        fault = None
        index_mismatch = False
        started = time.monotonic()
        writes = _last_writes(self.path)
        request = check_request.requested_at(self.path)

        def has_index_mismatch(snapshot: Snapshot) -> bool:
            connection = snapshot.connection
            connection.drop_modules(None)  # virtual tables may need the application's tokenizer
            check_length(connection, self.path)
            require_intact(connection, self.path, quick=True)
            # Only the slower check compares the indexes, where the requester may have found the damage.
            return request is not None and bool(check_integrity(connection).faults)

        try:
            with maintenance_lock(self.path, self.stop, timeout=0), database.translate_errors(self.path):
                try:
                    index_mismatch = read_snapshot(
                        self.path,
                        has_index_mismatch,
                        stop=self.stop,
                        timeout=BUSY_TIMEOUT,
                        may_block=False,
                        is_tolerable=lambda is_mismatch: not is_mismatch,
                    )
                except apsw.BusyError:
                    return
        except MatriarchError as error:
            reason = getattr(error, "reason", "")
            if reason in (Reason.DATABASE_IN_USE, Reason.CANCELLED):
                return
            if reason == Reason.SOURCE_CHANGED:  # The application has left WAL mode, and is busy.
                self._checked_inode = inode
                self._checked_request = request
                self._next_check = self._next_check_if_changed = time.monotonic() + RECHECK_INTERVAL
                return
            if reason == Reason.DATABASE_CORRUPT:
                fault = Fault(reason="DatabaseCorrupt", message=f"{error} {_RESTORE}")
            else:
                fault = Fault(reason="DatabaseUnreadable", message=str(error))
        self._set_fault(fault)
        self._checked_inode, self._checked_at = inode, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
        self._next_check = time.monotonic() + (CHECK_INTERVAL if fault is None else RECHECK_INTERVAL)
        self._next_check_if_changed = time.monotonic() + max(
            MIN_CHECK_INTERVAL, (time.monotonic() - started) / CHECK_SHARE
        )
        self._checked_writes = writes
        self._checked_request = request
        self._index_mismatch = index_mismatch
        if request is not None and fault is None and not index_mismatch:
            check_request.close_request(self.path, request)

    def _set_fault(self, fault: Fault | None) -> None:
        if fault != self._fault:
            log.warning("%s", fault.message if fault is not None else f"{self.path} is healthy again.")
        self._fault = fault


def _last_writes(path: Path) -> tuple[int, int]:
    """Return the modification times of the file and its WAL. An empty WAL is ignored: any reader may create one."""
    wal_written = 0
    with contextlib.suppress(FileNotFoundError):
        wal = Path(f"{path}-wal").stat()
        wal_written = wal.st_mtime_ns if wal.st_size else 0
    return path.stat().st_mtime_ns, wal_written
