"""The `Source` of a SQLite file. It is open only during a call, so that a restore can replace it in between."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from matriarch.common.database_url import require_file
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.files import file_size
from matriarch.common.reasons import Reason
from matriarch.insights.history import HistoryStore
from matriarch.insights.sqlite.reader import Reader
from matriarch.reports.activity import Activity, Cancellation, QueryList, sqlite_has_no_activity
from matriarch.reports.insights import History, Inspection, MetricPoint, Report, Topic
from matriarch.sql.sqlite.live_file import sidecar_path

if TYPE_CHECKING:
    from matriarch.reports.forecast import Forecasts

T = TypeVar("T")

TIME_LIMIT = 15.0  # seconds; the REST API waits 20 for a monitor


class SqliteSource:
    """A database file and its history. Without `history_path`, the history is kept in memory.

    SQLite records no statements, so index advice needs the application's statements as `queries`, one per item.
    `time_limit` applies to each check that reads the whole file. `on_damage` is called with the path of a file that
    turns out to be damaged.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        history_path: str | os.PathLike[str] | None = None,
        instance: str | None = None,
        queries: Sequence[str] = (),
        *,
        time_limit: float = TIME_LIMIT,
        volume_usage: Callable[[], tuple[int, int] | None] | None = None,
        on_damage: Callable[[Path], None] | None = None,
    ) -> None:
        self.store = HistoryStore(history_path)
        self._path = Path(path)
        self._instance = instance or self._path.name
        self._queries = tuple(queries)
        self._time_limit = time_limit
        self._volume_usage = volume_usage or self._disk_usage
        self._on_damage = on_damage

    async def sample(self) -> None:
        await self._in_thread(lambda _: self.store.record_metrics(self._measure()))

    async def history(self, seconds: float) -> History:
        return await asyncio.to_thread(self.store.metrics, seconds, time.time())

    async def report(self) -> Report:
        from matriarch.insights.sqlite.report import build_report

        return await self._in_thread(lambda reader: build_report(reader, self._queries))

    async def forecast(self) -> Forecasts:
        from matriarch.insights.forecast.report import build_forecasts

        return await asyncio.to_thread(build_forecasts, self.store, self._instance, time.time())

    async def inspect(self, topic: Topic) -> Inspection:
        from matriarch.insights.sqlite.inspections import inspect, shows_damage

        inspection = await self._in_thread(lambda reader: inspect(reader, topic))
        if shows_damage(inspection):
            self._report_damage()
        return inspection

    async def queries(self, seconds: int) -> QueryList:
        return QueryList(time.time(), 0, notes=("SQLite keeps no statement statistics.",))

    async def activity(self) -> Activity:
        raise sqlite_has_no_activity()

    async def cancel(self, statement_id: str) -> Cancellation:
        raise sqlite_has_no_activity()

    def _report_damage(self) -> None:
        if self._on_damage is not None:
            self._on_damage(self._path)

    def _disk_usage(self) -> tuple[int, int]:
        disk = shutil.disk_usage(self._path)
        return disk.total - disk.free, disk.total

    def _measure(self) -> MetricPoint:
        require_file(self._path)
        used, size = self._volume_usage() or (None, None)
        return MetricPoint(
            time.time(),
            self._instance,
            database_bytes=file_size(self._path) + file_size(sidecar_path(self._path, "-wal")),
            volume_used_bytes=used,
            volume_bytes=size,
        )

    async def _in_thread(self, work: Callable[[Reader], T]) -> T:
        try:
            return await Reader(self._path, self._time_limit).in_thread(work)
        except Corrupt:
            self._report_damage()
            raise
        except OSError as error:
            raise Unavailable(f"Cannot read {self._path}: {error}.", reason=Reason.SOURCE_UNAVAILABLE) from error
