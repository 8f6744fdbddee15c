"""Collect the metrics of a PostgreSQL instance.

Server-wide statistics are read at every scrape. Sizes, tables and users' queries can be slow, so they are refreshed in
the background, and a scrape waits only briefly for them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Iterator

from matriarch.common.error_text import safe_error_text
from matriarch.common.exposition import Metrics
from matriarch.monitor.cache import Cached
from matriarch.monitor.postgresql import collectors
from matriarch.monitor.postgresql.connections import DATABASE_ERRORS, STATISTICS_DATABASE, Connection, session
from matriarch.monitor.postgresql.custom_queries import run_custom_query
from matriarch.monitor.postgresql.error_counters import read_error_counts
from matriarch.monitor.postgresql.expiry import SEQUENCES, add_certificate_expiry
from matriarch.monitor.postgresql.statements import QueryLatency, add_statements
from matriarch.monitor.settings import Settings
from matriarch.postgres.monitoring import INSIGHTS_ROLE

log = logging.getLogger(__name__)

# In seconds.
SERVER_TIMEOUT = 5.0
BACKGROUND_WAIT = 0.3
SIZES_MAX_AGE = 30.0
SIZES_TIMEOUT = 30.0
CUSTOM_MAX_AGE = 10.0

MAX_TABLE_DATABASES = 5
_TABLE_DATABASES = f"""SELECT datname FROM pg_database
    WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 AND has_database_privilege(oid, 'CONNECT')
      AND datname <> '{STATISTICS_DATABASE}' ORDER BY datname <> $1, oid LIMIT {MAX_TABLE_DATABASES}"""  # noqa: S608


class Exporter:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._latency = QueryLatency()
        self._sizes = Cached(self._collect_sizes, SIZES_MAX_AGE)
        self._custom = Cached(self._collect_custom, CUSTOM_MAX_AGE)
        self._failures: dict[str, str] = {}
        """The error of each step that failed at its last attempt."""

    async def collect(self) -> Metrics:
        started, metrics = time.monotonic(), Metrics()
        with self._attempt("the server"):
            async with asyncio.timeout(SERVER_TIMEOUT), session(self._settings.config) as connection:
                await self._collect_server(metrics, connection)
        is_up = "pg_static" in metrics.families
        custom: dict[str, Metrics | None] | None = None
        if is_up:
            sizes, custom = await asyncio.gather(
                self._sizes.latest(BACKGROUND_WAIT), self._custom.latest(BACKGROUND_WAIT)
            )
            metrics.include(sizes or Metrics())
        if counts := read_error_counts(self._settings.config.socket_directory):
            counts.add_to(metrics)
        add_certificate_expiry(metrics, self._settings.config.tls_directory)
        has_failed = any(not step.startswith("the query ") for step in self._failures)
        metrics.add("pg_up", "Whether PostgreSQL accepts the monitor's connection and answers.", is_up)
        metrics.add("pg_exporter_last_scrape_error", "Whether a built-in collector failed.", has_failed)
        metrics.add("pg_exporter_last_scrape_duration_seconds", "Duration of this scrape.", time.monotonic() - started)
        for name, result in (custom or {}).items():
            self._add_custom(metrics, name, result)
        return metrics

    async def _collect_server(self, metrics: Metrics, connection: Connection) -> None:
        version = await connection.fetchval("SELECT version()")
        short_version = f"{version.split()[1]}.0"
        metrics.add("pg_static", "PostgreSQL's version.", 1, {"version": version, "short_version": short_version})
        for collector in collectors.SERVER_COLLECTORS:
            with self._attempt(collector.prefix):
                collector.add_rows(metrics, await connection.fetch(collector.sql))
        with self._attempt("pg_settings"):
            collectors.add_settings(metrics, await connection.fetch(collectors.SETTINGS_SQL))
        with self._attempt("pg_stat_statements"):
            await add_statements(metrics, connection, self._latency)

    async def _collect_sizes(self) -> Metrics:
        config, metrics = self._settings.config, Metrics()
        with self._attempt("sizes and tables"):
            async with asyncio.timeout(SIZES_TIMEOUT):
                async with session(config) as connection:
                    databases = await connection.fetch(_TABLE_DATABASES, config.database)
                    collectors.DATABASE_SIZES.add_rows(metrics, await connection.fetch(collectors.DATABASE_SIZES.sql))
                for (database,) in databases:
                    async with session(config, database) as connection:
                        collectors.TABLES.add_rows(metrics, await connection.fetch(collectors.TABLES.sql))
                if (config.database,) in map(tuple, databases):
                    async with session(config, config.database, INSIGHTS_ROLE) as connection:
                        SEQUENCES.add_rows(metrics, await connection.fetch(SEQUENCES.sql))
        return metrics

    async def _collect_custom(self) -> dict[str, Metrics | None]:
        """Return each query's metrics by its name, or None for a query that failed."""
        config = self._settings.config
        results: dict[str, Metrics | None] = {}
        for query in config.queries:
            results[query.name] = None
            with self._attempt(f"the query {query.name}"):
                results[query.name] = await run_custom_query(config, query)
        return results

    def _add_custom(self, metrics: Metrics, name: str, result: Metrics | None) -> None:
        is_added = False
        if result is not None:
            with self._attempt(f"the query {name} under its name"):
                if taken := [
                    each for each in result.families if each in metrics.families or each.startswith("matriarch_")
                ]:
                    raise ValueError(f"the name {taken[0]} is reserved or already in use; rename the query")
                metrics.include(result)
                is_added = True
        metrics.add("matriarch_custom_query_failed", "Whether a user's query failed.", not is_added, {"query": name})

    @contextlib.contextmanager
    def _attempt(self, step: str) -> Iterator[None]:
        """Continue after a step that fails, and log its error unless it is the same as last time."""
        try:
            yield
        except (*DATABASE_ERRORS, ValueError, OverflowError) as error:
            message = _explain(error)
            if self._failures.get(step) != message:
                log.warning("cannot export the metrics of %s: %s", step, message)
            self._failures[step] = message
        else:
            self._failures.pop(step, None)


def _explain(error: Exception) -> str:
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return "PostgreSQL is not running"
    return "it took too long" if isinstance(error, TimeoutError) else safe_error_text(error)
