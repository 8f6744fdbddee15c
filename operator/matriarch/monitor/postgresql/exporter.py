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
from typing import NamedTuple

import asyncpg

from matriarch.common.cache import Cached
from matriarch.common.error_counters import read_error_counts
from matriarch.common.error_text import safe_error_text
from matriarch.common.exposition import Metrics
from matriarch.monitor.postgresql import collectors
from matriarch.monitor.postgresql.connections import DATABASE_ERRORS, STATISTICS_DATABASE, Connection, session
from matriarch.monitor.postgresql.custom_queries import run_custom_query
from matriarch.monitor.postgresql.expiry import SEQUENCES, add_certificate_expiry
from matriarch.monitor.postgresql.statements import QueryLatency, add_statements
from matriarch.monitor.settings import Settings
from matriarch.postgres.monitoring import INSIGHTS_ROLE

log = logging.getLogger(__name__)

# In seconds.
SERVER_TIMEOUT = 8.0  # Prometheus waits for 10 by default
COLLECTOR_TIMEOUT = 4.0
BACKGROUND_WAIT = 0.3
SIZES_MAX_AGE = 30.0
SIZES_TIMEOUT = 15.0  # for each database
CUSTOM_MAX_AGE = 10.0

MAX_TABLE_DATABASES = 5
_TABLE_DATABASES = f"""SELECT datname FROM pg_database
    WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 AND has_database_privilege(oid, 'CONNECT')
      AND datname <> '{STATISTICS_DATABASE}' ORDER BY datname <> $1, oid LIMIT {MAX_TABLE_DATABASES}"""  # noqa: S608


class _CollectorStep(NamedTuple):
    collector: str
    database: str = ""
    is_custom: bool = False  # a user's query, and not a built-in collector


class _Failure(NamedTuple):
    cause: str  # one of a few words, for a label
    message: str


class Exporter:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._latency = QueryLatency()
        self._sizes = Cached(self._collect_sizes, SIZES_MAX_AGE)
        self._custom = Cached(self._collect_custom, CUSTOM_MAX_AGE)
        self._last_settings = Metrics()  # alerts divide by these, so they stay when a scrape times out
        self._failures: dict[_CollectorStep, _Failure] = {}
        """The error of each step that failed at its last attempt."""

    async def collect(self) -> Metrics:
        started = time.monotonic()
        metrics = Metrics()
        with self._attempt("server"):
            async with asyncio.timeout(SERVER_TIMEOUT), session(self._settings.config) as connection:
                await self._collect_server(metrics, connection)
        metrics.include(self._last_settings)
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
        failed = {step: failure for step, failure in self._failures.items() if not step.is_custom}
        for step, failure in failed.items():
            labels = {"collector": step.collector, "datname": step.database, "cause": failure.cause}
            metrics.add("matriarch_collector_skipped", "A built-in collector that could not run.", 1, labels)
        metrics.add("pg_up", "Whether PostgreSQL accepts the monitor's connection and answers.", is_up)
        metrics.add("pg_exporter_last_scrape_error", "Whether a built-in collector failed.", bool(failed))
        metrics.add("pg_exporter_last_scrape_duration_seconds", "Duration of this scrape.", time.monotonic() - started)
        for name, result in (custom or {}).items():
            self._add_custom(metrics, name, result)
        return metrics

    async def _collect_server(self, metrics: Metrics, connection: Connection) -> None:
        version = await connection.fetchval("SELECT version()")
        short_version = f"{version.split()[1]}.0"
        metrics.add("pg_static", "PostgreSQL's version.", 1, {"version": version, "short_version": short_version})
        is_first = not self._last_settings.families
        if is_first:  # otherwise they come late, because they rarely change
            await self._read_settings(connection)
        for collector in collectors.SERVER_COLLECTORS:
            with self._attempt(collector.prefix):
                collector.add_rows(metrics, await connection.fetch(collector.sql, timeout=COLLECTOR_TIMEOUT))
        if not is_first:
            await self._read_settings(connection)
        with self._attempt("pg_stat_statements"):
            await add_statements(metrics, connection, self._latency)

    async def _read_settings(self, connection: Connection) -> None:
        with self._attempt("pg_settings"):
            current = Metrics()
            collectors.add_settings(current, await connection.fetch(collectors.SETTINGS_SQL))
            self._last_settings = current

    async def _collect_sizes(self) -> Metrics:
        config = self._settings.config
        metrics = Metrics()
        databases = [config.database]
        with self._attempt(collectors.DATABASE_SIZES.prefix):
            async with asyncio.timeout(SIZES_TIMEOUT), session(config) as connection:
                databases = [name for (name,) in await connection.fetch(_TABLE_DATABASES, config.database)]
                collectors.DATABASE_SIZES.add_rows(metrics, await connection.fetch(collectors.DATABASE_SIZES.sql))
        self._failures = {
            step: failure for step, failure in self._failures.items() if step.database in ("", *databases)
        }
        for database in databases:
            with self._attempt(collectors.TABLES.prefix, database):
                async with asyncio.timeout(SIZES_TIMEOUT), session(config, database) as connection:
                    await _add_tables(metrics, connection)
        if config.database in databases:
            with self._attempt(SEQUENCES.prefix, config.database):
                async with (
                    asyncio.timeout(SIZES_TIMEOUT),
                    session(config, config.database, INSIGHTS_ROLE) as connection,
                ):
                    SEQUENCES.add_rows(metrics, await connection.fetch(SEQUENCES.sql))
        return metrics

    async def _collect_custom(self) -> dict[str, Metrics | None]:
        """Return each query's metrics by its name, or None for a query that failed."""
        config = self._settings.config
        results: dict[str, Metrics | None] = {}
        for query in config.queries:
            results[query.name] = None
            with self._attempt(f"the query {query.name}", is_custom=True):
                results[query.name] = await run_custom_query(config, query)
        return results

    def _add_custom(self, metrics: Metrics, name: str, result: Metrics | None) -> None:
        is_added = False
        if result is not None:
            with self._attempt(f"the query {name} under its name", is_custom=True):
                for family in result.families:
                    if family in metrics.families or family.startswith("matriarch_"):
                        raise ValueError(f"the name {family} is reserved or already in use; rename the query")
                metrics.include(result)
                is_added = True
        metrics.add("matriarch_custom_query_failed", "Whether a user's query failed.", not is_added, {"query": name})

    @contextlib.contextmanager
    def _attempt(self, collector: str, database: str = "", *, is_custom: bool = False) -> Iterator[None]:
        """Continue after a step that fails, and log its error unless it is the same as last time."""
        step = _CollectorStep(collector, database, is_custom)
        try:
            yield
        except (*DATABASE_ERRORS, ValueError, OverflowError) as error:
            failure = _explain(error)
            if self._failures.get(step) != failure:
                source = f"{collector} in {database}" if database else collector
                log.warning("cannot export the metrics of %s: %s", source, failure.message)
            self._failures[step] = failure
        else:
            self._failures.pop(step, None)


async def _add_tables(metrics: Metrics, connection: Connection) -> None:
    """The second attempt sees a lock that was taken during the first. The third measures no sizes."""
    for with_sizes in (True, True, False):
        try:
            return collectors.TABLES.add_rows(metrics, await connection.fetch(collectors.TABLES.sql, with_sizes))
        except (asyncpg.LockNotAvailableError, asyncpg.QueryCanceledError):
            if not with_sizes:
                raise
    return None


def _explain(error: Exception) -> _Failure:
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return _Failure("unavailable", "PostgreSQL is not running")
    if isinstance(error, TimeoutError):
        return _Failure("timeout", "it took too long")
    causes = {"55P03": "locked", "57014": "timeout", "42501": "permission"}
    return _Failure(causes.get(getattr(error, "sqlstate", ""), "error"), safe_error_text(error))
