"""Connect the exporter and the insights to a PostgreSQL instance."""

from __future__ import annotations

import contextlib

from matriarch.common.error_counters import read_error_counts
from matriarch.common.exposition import Metrics
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.source import ExtraMetrics, PostgresSource
from matriarch.monitor import container
from matriarch.monitor.postgresql.connections import STATISTICS_DATABASE, connect
from matriarch.monitor.postgresql.cpu import postgres_cpu_seconds
from matriarch.monitor.postgresql.exporter import Exporter
from matriarch.monitor.settings import Settings
from matriarch.postgres.monitoring import INSIGHTS_ROLE, MONITOR_ROLE

REPORT_SECONDS = 40.0  # leaves time to finish the current database before `analysis.TIMEOUT`


class PostgresEngine:
    def __init__(self, settings: Settings) -> None:
        config = self._config = settings.config
        server = Server(
            config.instance,
            connect=lambda database: connect(config, MONITOR_ROLE, database),
            connect_as_owner=lambda database: connect(config, INSIGHTS_ROLE, database),
            statistics_database=STATISTICS_DATABASE,
            report_seconds=REPORT_SECONDS,
        )
        self.source = PostgresSource(server, settings.history_path, extra_metrics=self._extra_metrics)
        self._volume_usage = settings.volume_usage
        self._exporter = Exporter(settings)

    async def collect(self) -> Metrics:
        return await self._exporter.collect()

    def analyzing(self) -> contextlib.AbstractContextManager[object]:
        return contextlib.nullcontext()

    def _extra_metrics(self) -> ExtraMetrics:
        used, size = self._volume_usage() or (None, None)
        counts = read_error_counts(self._config.socket_directory)
        return ExtraMetrics(
            volume_used_bytes=used,
            volume_bytes=size,
            memory_bytes=container.memory_bytes(),
            cpu_seconds=postgres_cpu_seconds(self._config.socket_directory, self._config.postgres_port),
            errors=sum(counts.errors.values()) if counts else None,
            connection_failures=sum(counts.connection_failures.values()) if counts else None,
        )
