"""Metrics and insights of a SQLite cluster's file."""

from __future__ import annotations

import contextlib
import struct
from pathlib import Path

from matriarch.backup.sqlite.pod_volume import maintenance_lock
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.exposition import Metrics
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.monitor.settings import Settings
from matriarch.sql.sqlite.check_request import request_check

LOCK_TIMEOUT = 5.0  # seconds
_HEADER = struct.Struct(">16sH10xI4xI")  # the magic string, the page size, the pages and the free pages
_MAGIC = b"SQLite format 3\0"


class SqliteEngine:
    """Opens the file only under the maintenance lock, because a restore refuses a file that is open."""

    def __init__(self, path: Path, settings: Settings) -> None:
        self.source = SqliteSource(
            path,
            settings.history_path,
            settings.config.instance,
            volume_usage=settings.volume_usage,
            on_damage=request_check,
        )
        self._path = path
        self._header = b""

    def analyzing(self) -> contextlib.AbstractContextManager[object]:
        return maintenance_lock(self._path, StopFlag(), LOCK_TIMEOUT)

    async def collect(self) -> Metrics:
        metrics = Metrics()
        header = self._read_header()
        is_up = header.startswith(_MAGIC)
        metrics.add("matriarch_sqlite_up", "Whether the file is readable and has SQLite's header.", is_up)
        metrics.add("matriarch_sqlite_size_bytes", "Size of the database file.", _size(self._path))
        metrics.add("matriarch_sqlite_wal_size_bytes", "Size of the write-ahead log.", _size(Path(f"{self._path}-wal")))
        if is_up and len(header) == _HEADER.size:
            _, page_size, pages, free_pages = _HEADER.unpack(header)
            metrics.add("matriarch_sqlite_page_size_bytes", "Size of a page.", 65536 if page_size == 1 else page_size)
            metrics.add("matriarch_sqlite_pages", "Pages, as of the last checkpoint.", pages)
            metrics.add("matriarch_sqlite_free_pages", "Unused pages, as of the last checkpoint.", free_pages)
        return metrics

    def _read_header(self) -> bytes:
        """Read the header without SQLite, so that no lock can delay the application."""
        try:
            with maintenance_lock(self._path, StopFlag(), timeout=0), self._path.open("rb") as file:
                self._header = file.read(_HEADER.size)
        except Unavailable:  # A check or a restore is running. The last header stays valid until it ends.
            return self._header or (_MAGIC if self._path.exists() else b"")
        except OSError:
            self._header = b""
        return self._header


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        return 0
