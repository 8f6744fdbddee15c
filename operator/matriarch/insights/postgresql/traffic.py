# ruff: noqa: S608 - only constants and a schema name that PostgreSQL has quoted are interpolated
"""Measure the application's traffic, without Matriarch's own.

PostgreSQL counts transactions only by database, including those of health checks, monitoring and autovacuum. But every
transaction of the application has a statement in `pg_stat_statements`, so a database's transactions are counted only
up to the number of those statements. Where the statements are unknown, all transactions count.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

import asyncpg

from matriarch.common.errors import Refused
from matriarch.insights.history import Key
from matriarch.insights.postgresql import statistics
from matriarch.insights.postgresql.own_work import is_workload
from matriarch.insights.postgresql.server import Server
from matriarch.insights.redact import redact
from matriarch.sql.running_sessions import CLIENT_SESSION, OWN_SESSION

if TYPE_CHECKING:
    from matriarch.insights.postgresql.statistics import Connection

TEXT_BATCH = 100
TEXTS_PER_SAMPLE = 500
MAX_CLASSIFIED = 5000

_TRANSACTIONS = f"""
SELECT datname, xact_commit + xact_rollback,
       (SELECT extract(epoch FROM max(state_change))::float8 FROM pg_stat_activity
         WHERE datid = d.datid AND {CLIENT_SESSION} AND NOT {OWN_SESSION} AND state = 'idle' AND query <> '')
  FROM pg_stat_database d WHERE datname IS NOT NULL AND ($1::text[] IS NULL OR datname = ANY ($1))"""

# Only the statements of this session's role can be Matriarch's, so those of other roles are summed.
_CALLS = r"""
SELECT d.datname, CASE WHEN r.rolname = current_user THEN s.queryid::text ELSE '' END AS own_query_id,
       sum(s.calls)::bigint
  FROM {schema}.pg_stat_statements(false) s JOIN pg_database d ON d.oid = s.dbid
  LEFT JOIN pg_roles r ON r.oid = s.userid
 WHERE s.toplevel AND coalesce(r.rolname, '') NOT LIKE 'matriarch\_%' AND ($1::text[] IS NULL OR d.datname = ANY ($1))
 GROUP BY d.datname, own_query_id"""


class _Reading(NamedTuple):
    time: float
    transactions: dict[str, int]
    last_statement: dict[str, float]
    """When a client that is still connected last finished a statement."""
    calls: dict[Key, int]
    generation: str | None
    """Changes when statements are reset or evicted. None without pg_stat_statements."""


class Traffic:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._is_workload: dict[int, bool] = {}  # by query ID
        self._previous: _Reading | None = None
        self._unmatched: Counter[str] = Counter()
        """Statements of the last interval whose transactions may still come: sessions report them up to 10 s late."""

    async def application_statements(self, connection: Connection, calls: Mapping[Key, int]) -> list[Key]:
        """Return the statements that a report would list. One whose text is unknown counts as the application's."""
        if len(self._is_workload) > MAX_CLASSIFIED:
            self._is_workload.clear()
        unknown = [key for key in calls if key[1] and int(key[1]) not in self._is_workload]
        unknown.sort(key=lambda key: -calls[key])
        with contextlib.suppress(Refused, asyncpg.PostgresError):
            for start in range(0, min(len(unknown), TEXTS_PER_SAMPLE), TEXT_BATCH):
                texts = await statistics.read_texts(connection, self._server, set(unknown[start : start + TEXT_BATCH]))
                self._is_workload |= {int(key[1]): is_workload(redact(text.query)) for key, text in texts.items()}
        return [key for key in calls if not key[1] or self._is_workload.get(int(key[1]), True)]

    async def transactions_per_second(self, connection: Connection, now: float) -> float | None:
        """Return the rate since the last call, or None at the first call and after a reset."""
        before = self._previous
        after = self._previous = await self._read(connection, now)
        if before is None or now <= before.time:
            return None
        counts = {name: count - before.transactions.get(name, 0) for name, count in after.transactions.items()}
        if min(counts.values(), default=0) < 0:
            return None

        # Cap each database's count at the application's statements, if the two readings of those are comparable.
        if after.generation is not None and after.generation == before.generation:
            changes = {key: new for key, calls in after.calls.items() if (new := calls - before.calls.get(key, 0)) > 0}
            statements: Counter[str] = Counter()
            for key in await self.application_statements(connection, changes):
                statements[key[0]] += changes[key]
            limits = statements + self._unmatched
            for name, count in counts.items():
                # Statements that fail are not recorded, and a role can have tracking switched off.
                is_untracked = not limits[name] and after.last_statement[name] > before.last_statement.get(name, 0)
                counts[name] = count if is_untracked else min(count, limits[name])
            # Carry over the statements without a transaction, but at most this interval's (`&` is the minimum).
            self._unmatched = (limits - Counter(counts)) & statements
        return sum(counts.values()) / (now - before.time)

    async def _read(self, connection: Connection, now: float) -> _Reading:
        databases = await connection.fetch(_TRANSACTIONS, self._server.databases)
        rows = []
        generation = None
        if schema := await statistics.extension_schema(connection, "pg_stat_statements"):
            with contextlib.suppress(asyncpg.PostgresError):  # The report explains what is missing.
                async with statistics.savepoint(connection):
                    rows = await connection.fetch(_CALLS.format(schema=schema), self._server.databases)
                    generation = await connection.fetchval(f"SELECT i::text FROM {schema}.pg_stat_statements_info i")
        return _Reading(
            now,
            {name: count for name, count, _ in databases},
            {name: finished or 0 for name, _, finished in databases},
            {(name, query_id): calls for name, query_id, calls in rows},
            generation,
        )
