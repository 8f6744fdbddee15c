"""The `Source` of a PostgreSQL instance.

The resident monitor only samples and lists running statements. The analysis is imported on first use, which is
normally in another process.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from matriarch.common.errors import MatriarchError, Refused
from matriarch.insights.history import HistoryStore, Key, Usage
from matriarch.insights.postgresql import statistics
from matriarch.insights.postgresql.activity import read_activity
from matriarch.insights.postgresql.reader import open_reader
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.traffic import Traffic
from matriarch.reports.activity import Activity, Cancellation, QueryList
from matriarch.reports.insights import History, Inspection, MetricPoint, Report, Topic
from matriarch.sql.running_sessions import cancel_statement

if TYPE_CHECKING:
    from matriarch.insights.postgresql.statistics import Connection
    from matriarch.reports.forecast import Forecasts

STATEMENT_SECONDS = 60
INDEX_SECONDS = 900
TEXTS_PER_SNAPSHOT = 100
MAX_SEQUENCES = 20


@dataclass(frozen=True, slots=True)
class ExtraMetrics:
    """What SQL cannot measure. The last three are cumulative, and may start again from zero."""

    volume_used_bytes: int | None = None
    volume_bytes: int | None = None
    memory_bytes: int | None = None
    cpu_seconds: float | None = None
    errors: int | None = None
    connection_failures: int | None = None


class PostgresSource:
    """One instance and its history. Without `history_path`, the history is kept in memory."""

    def __init__(
        self,
        server: Server,
        history_path: str | os.PathLike[str] | None = None,
        extra_metrics: Callable[[], ExtraMetrics] | None = None,
        *,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.store = HistoryStore(history_path)
        """The monitor exchanges its rows with the other instances."""
        self._server = server
        self._extra_metrics = extra_metrics or ExtraMetrics
        self._clock = clock
        self._traffic = Traffic(server)
        self._counters: dict[str, tuple[float, float]] = {}
        self._statements_time = self._indexes_time = -math.inf
        self._mean_query_ms: float | None = None
        self._database_bytes: int | None = None

    async def sample(self) -> None:
        now = self._clock()
        server = self._server
        bounded_wal_bytes = None
        async with statistics.transaction(server.connect, server.statistics_database) as connection:
            metrics = await statistics.read_metrics(connection)
            extra = self._extra_metrics()
            if extra.volume_bytes and extra.volume_used_bytes is not None:
                free_bytes = extra.volume_bytes - extra.volume_used_bytes
                bounded_wal_bytes = await statistics.read_bounded_wal_bytes(connection, free_bytes)
            transactions_per_second = await self._traffic.transactions_per_second(connection, now)
            if abs(now - self._statements_time) >= STATEMENT_SECONDS:
                self._statements_time = now
                self._database_bytes = await statistics.read_database_bytes(connection, server)
                await self._sample_statements(connection, now)
            indexes_due = abs(now - self._indexes_time) >= INDEX_SECONDS
            databases = await statistics.list_databases(connection, server) if indexes_due else []
            if indexes_due:
                limits = await statistics.read_limits(connection)
                await asyncio.to_thread(self.store.record_limits, server.instance, now, limits)
        errors = self._increase("errors", extra.errors)
        connection_failures = self._increase("connection failures", extra.connection_failures)
        point = MetricPoint(
            now,
            server.instance,
            transactions_per_second=transactions_per_second,
            errors_per_second=self._rate("errors", extra.errors, now),
            connection_failures_per_second=self._rate("connection failures", extra.connection_failures, now),
            mean_query_ms=self._mean_query_ms,
            database_bytes=self._database_bytes,
            volume_used_bytes=extra.volume_used_bytes,
            volume_bytes=extra.volume_bytes,
            cpu_cores=self._rate("cpu", extra.cpu_seconds, now),
            memory_bytes=extra.memory_bytes,
            errors=errors,
            connection_failures=connection_failures,
            bounded_wal_bytes=bounded_wal_bytes,
            **metrics,
        )
        await asyncio.to_thread(self.store.record_metrics, point)
        if databases:
            self._indexes_time = now
            await self._sample_indexes(databases[: statistics.MAX_DATABASES], now)
            await self._sample_sequences(databases[: statistics.MAX_DATABASES], now)

    async def history(self, seconds: float) -> History:
        return await asyncio.to_thread(self.store.metrics, seconds, self._clock())

    async def report(self) -> Report:
        from matriarch.insights.postgresql.report import build_report

        return await build_report(self._server, self.store, self._clock())

    async def forecast(self) -> Forecasts:
        from matriarch.insights.forecast.report import build_forecasts

        return await asyncio.to_thread(build_forecasts, self.store, self._server.instance, self._clock())

    async def inspect(self, topic: Topic) -> Inspection:
        from matriarch.insights.postgresql.inspections import inspect

        return await inspect(self._server, topic)

    async def queries(self, seconds: int) -> QueryList:
        from matriarch.insights.postgresql.report import list_queries

        return await list_queries(self._server, self.store, self._clock(), seconds)

    async def activity(self) -> Activity:
        async with open_reader(self._server.connect, self._server.statistics_database, []) as reader:
            return await read_activity(reader, self._server.instance)

    async def cancel(self, statement_id: str) -> Cancellation:
        async with open_reader(self._server.connect, self._server.statistics_database, []) as reader:
            (await read_activity(reader, self._server.instance)).cancellable(statement_id)
            return await cancel_statement(reader.fetch, self._server.instance, statement_id)

    async def _sample_statements(self, connection: Connection, now: float) -> None:
        self._mean_query_ms = None
        try:
            snapshot = await statistics.read_snapshot(connection, self._server, now)
        except Refused:  # The report explains what is missing.
            return
        changes = await asyncio.to_thread(self.store.record_statements, self._server.instance, snapshot)
        keys = await self._traffic.application_statements(
            connection, {key: counters.calls for key, counters in changes.items()}
        )
        if keys:
            self._mean_query_ms = sum(changes[key].total_ms for key in keys) / sum(changes[key].calls for key in keys)
        busiest = sorted(changes, key=lambda key: -changes[key].total_ms)[:TEXTS_PER_SNAPSHOT]
        if unknown := await asyncio.to_thread(self.store.without_text, busiest, now):
            texts = await statistics.read_texts(connection, self._server, set(unknown))
            await asyncio.to_thread(self.store.record_texts, self._server.instance, now, texts)

    async def _sample_indexes(self, databases: list[str], now: float) -> None:
        scans: dict[Key, int] = {}
        for database in databases:
            with contextlib.suppress(MatriarchError):  # One unreadable database must not hide the others.
                async with statistics.transaction(self._server.connect, database) as connection:
                    scans |= await statistics.read_index_scans(
                        connection, database, statistics.MAX_INDEXES - len(scans)
                    )
        await asyncio.to_thread(self.store.record_index_scans, self._server.instance, now, scans)

    async def _sample_sequences(self, databases: list[str], now: float) -> None:
        usages: dict[Key, Usage] = {}
        for database in databases:
            with contextlib.suppress(MatriarchError):
                async with statistics.transaction(self._server.connect, database) as connection:
                    if not await connection.fetchval("SELECT EXISTS (SELECT FROM pg_sequence)"):
                        continue
                async with statistics.transaction(self._server.connect_as_owner, database) as connection:
                    usages |= await statistics.read_sequences(connection, database)
        if fullest := sorted(usages.items(), key=lambda item: -item[1].used / item[1].limit)[:MAX_SEQUENCES]:
            await asyncio.to_thread(self.store.record_sequences, self._server.instance, now, dict(fullest))

    def _increase(self, name: str, count: float | None) -> int | None:
        """Return a counter's increase since `_rate` last saw it. After a reset, all of its value is new."""
        if count is None or name not in self._counters:
            return None
        before = self._counters[name][1]
        return round(count - before if count >= before else count)

    def _rate(self, name: str, count: float | None, now: float) -> float | None:
        """Return a counter's increase per second, or None at its first sample and after a reset."""
        if count is None:
            return None
        then, before = self._counters.get(name, (now, count))
        self._counters[name] = (now, count)
        return (count - before) / (now - then) if now > then and count >= before else None
