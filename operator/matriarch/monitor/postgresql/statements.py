"""Query latency and the most expensive statements, from pg_stat_statements and without query text."""

from __future__ import annotations

import bisect
import itertools
from array import array
from collections.abc import Sequence
from typing import NamedTuple

from matriarch.common.exposition import Metrics
from matriarch.monitor.postgresql.collectors import Collector
from matriarch.monitor.postgresql.connections import Connection

# ruff: noqa: S608 - only constants and a schema name that PostgreSQL has quoted are interpolated
TOP_STATEMENTS = 50
BUCKETS = (0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60)  # seconds

_WORKLOAD = """{schema}.pg_stat_statements(false) s JOIN pg_roles r ON r.oid = userid JOIN pg_database d ON d.oid = dbid
    WHERE toplevel AND rolname NOT LIKE 'matriarch\\_%' """
# A statement that was reset or evicted returns with a new key, because the key includes stats_since.
_TOTALS = f"""SELECT array_agg(key ORDER BY key), array_agg(calls ORDER BY key), array_agg(seconds ORDER BY key)
    FROM (SELECT hash_record_extended((userid, dbid, queryid, stats_since), 0) AS key, calls,
                 total_exec_time / 1000 AS seconds FROM {_WORKLOAD}) statements"""
_TOP = Collector(
    "pg_stat_statements",
    "One of the statements that took the most time",
    f"""SELECT rolname AS user, datname, queryid, calls AS calls_total, total_exec_time / 1000 AS seconds_total,
               rows AS rows_total, shared_blk_read_time / 1000 AS block_read_seconds_total,
               shared_blk_write_time / 1000 AS block_write_seconds_total
          FROM {_WORKLOAD} ORDER BY total_exec_time DESC LIMIT {TOP_STATEMENTS}""",
    ("user", "datname", "queryid"),
)


class Totals(NamedTuple):
    """The counters of all statements, sorted by key. Arrays take a tenth of the memory of a dictionary."""

    keys: Sequence[int]
    calls: Sequence[int]
    seconds: Sequence[float]

    def find(self, key: int) -> tuple[int, float]:
        at = bisect.bisect_left(self.keys, key)
        return (self.calls[at], self.seconds[at]) if at < len(self.keys) and self.keys[at] == key else (0, 0.0)


class QueryLatency:
    """A histogram that never decreases, although PostgreSQL evicts and resets statements.

    PostgreSQL does not record single calls. The calls of a statement between two scrapes all count with their mean.
    """

    def __init__(self) -> None:
        self._previous: Totals | None = None
        self._calls = [0] * (len(BUCKETS) + 1)
        self._seconds = 0.0

    def observe(self, totals: Totals) -> None:
        """Count the increase of each statement's calls and seconds. The first observation is only the baseline."""
        previous = self._previous
        self._previous = totals
        if previous is None:
            return
        for key, calls, seconds in zip(*totals, strict=True):
            calls_before, seconds_before = previous.find(key)
            if calls > calls_before:
                new_calls = calls - calls_before
                new_seconds = max(0.0, seconds - seconds_before)
                self._calls[bisect.bisect_left(BUCKETS, new_seconds / new_calls)] += new_calls
                self._seconds += new_seconds

    def add_to(self, metrics: Metrics) -> None:
        name = "matriarch_query_duration_seconds"
        description = "Execution time of the clients' statements."
        for bound, calls in zip((*BUCKETS, "+Inf"), itertools.accumulate(self._calls), strict=True):
            metrics.add(name, description, calls, {"le": bound}, kind="histogram", suffix="_bucket")
        metrics.add(name, description, self._seconds, suffix="_sum")
        metrics.add(name, description, sum(self._calls), suffix="_count")


async def add_statements(metrics: Metrics, connection: Connection, latency: QueryLatency) -> None:
    """Add nothing while the extension is not installed."""
    schema = await connection.fetchval(
        "SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'pg_stat_statements'"
    )
    if schema is None:
        return
    _TOP.add_rows(metrics, await connection.fetch(_TOP.sql.format(schema=schema)))
    ((keys, calls, seconds),) = await connection.fetch(_TOTALS.format(schema=schema))
    latency.observe(Totals(array("q", keys or ()), array("q", calls or ()), array("d", seconds or ())))
    latency.add_to(metrics)
