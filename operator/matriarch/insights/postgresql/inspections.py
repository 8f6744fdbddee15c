# ruff: noqa: S608 - queries are composed of constants only
"""Tables about a PostgreSQL server for `matriarch inspect`. They never contain query text or row data."""

from __future__ import annotations

from typing import Any

from matriarch.insights.postgresql.health_collectors import CLIENTS, read_connection_limits
from matriarch.insights.postgresql.integrity import inspect_integrity
from matriarch.insights.postgresql.locked import LOCKED_TABLES
from matriarch.insights.postgresql.reader import (
    USER_SCHEMA,
    list_databases,
    note_failure,
    note_hidden_sessions,
    open_reader,
)
from matriarch.insights.postgresql.server import Server
from matriarch.reports.insights import Inspection, Topic

MAX_ROWS = 200
TIME_LIMIT = 15.0  # seconds; the REST API waits 20 for a monitor

_SIZE_COLUMNS = ("name", "kind", "sizeBytes")
_SIZES = f"""
    SELECT datname, 'database', CASE WHEN has_database_privilege(oid, 'CONNECT')
                                       OR pg_has_role('pg_read_all_stats', 'USAGE') THEN pg_database_size(oid) END
    FROM pg_database WHERE NOT datistemplate AND ($1::text[] IS NULL OR datname = ANY ($1))
    ORDER BY 3 DESC NULLS LAST LIMIT {MAX_ROWS}
"""
_WAL_SIZE = "SELECT 'pg_wal', 'wal', sum(size)::bigint FROM pg_ls_waldir()"

_CONNECTION_COLUMNS = (
    "database",
    "role",
    "application",
    "state",
    "connections",
    "waitingForLock",
    "oldestTransactionSeconds",
)
_CONNECTIONS = f"""
    SELECT datname, usename, application_name, state, count(*),
           count(*) FILTER (WHERE pid IN (SELECT pid FROM pg_locks WHERE NOT granted)),
           round(extract(epoch FROM now() - min(xact_start))::numeric, 1)::float8
    FROM ({CLIENTS} AND pid <> pg_backend_pid()) clients
    GROUP BY datname, usename, application_name, state
    ORDER BY count(*) DESC, datname, usename, application_name, state LIMIT {MAX_ROWS}
"""

# Measuring a relation opens it, which takes memory in the backend and waits for exclusive locks. Therefore estimates
# select the largest relations, and only those that are not locked are measured.
_LOCKED = f"locked AS MATERIALIZED ({LOCKED_TABLES})"
_TABLE_COLUMNS = (
    "database",
    "table",
    "sizeBytes",
    "indexBytes",
    "estimatedRows",
    "deadRows",
    "sequentialScans",
    "sinceVacuumSeconds",
    "sinceAnalyzeSeconds",
    "vacuum",
    "locked",
)
_OPTION = "coalesce(options ->> '{0}', current_setting('{0}'))::float8"  # a table's option, or the server's
# relpages can be stale, so `largest` also estimates pages from live rows: 100 per table page, 400 per index page.
_TABLES = f"""
    WITH {_LOCKED}, largest AS MATERIALIZED (
        SELECT c.oid, c.reltuples, c.reloptions, c.relpages::bigint + coalesce(toast.relpages, 0) AS pages,
               count(*) OVER () AS total
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        LEFT JOIN pg_class toast ON toast.oid = c.reltoastrelid
        WHERE c.relkind IN ('r', 'm') AND {USER_SCHEMA}
        ORDER BY greatest(c.relpages::bigint + coalesce(toast.relpages, 0), pg_stat_get_live_tuples(c.oid) / 100) DESC,
                 c.oid
        LIMIT {MAX_ROWS})
    SELECT oid::regclass::text,
           CASE WHEN oid IN (TABLE locked) THEN pages * current_setting('block_size')::int ELSE pg_table_size(oid) END,
           CASE WHEN oid NOT IN (TABLE locked) THEN pg_indexes_size(oid) END,
           coalesce(nullif(pg_stat_get_live_tuples(oid), 0), greatest(reltuples, 0)::bigint),
           pg_stat_get_dead_tuples(oid), pg_stat_get_numscans(oid),
           extract(epoch FROM now() - greatest(pg_stat_get_last_vacuum_time(oid),
                                               pg_stat_get_last_autovacuum_time(oid)))::bigint,
           extract(epoch FROM now() - greatest(pg_stat_get_last_analyze_time(oid),
                                               pg_stat_get_last_autoanalyze_time(oid)))::bigint,
           CASE WHEN pg_is_in_recovery() THEN NULL
                WHEN oid IN (SELECT relid FROM pg_stat_progress_vacuum WHERE datname = current_database())
                THEN 'running'
                WHEN NOT (current_setting('autovacuum')::bool
                          AND coalesce(options ->> 'autovacuum_enabled', 'on')::bool)
                THEN 'off'
                WHEN pg_stat_get_dead_tuples(oid) > {_OPTION.format("autovacuum_vacuum_threshold")}
                     + greatest(reltuples, 0) * {_OPTION.format("autovacuum_vacuum_scale_factor")} THEN 'due'
                ELSE 'ok' END,
           oid IN (TABLE locked), total
    FROM largest,
         LATERAL (SELECT jsonb_object_agg(option_name, option_value) FROM pg_options_to_table(reloptions)) o (options)
"""
_INDEX_COLUMNS = ("database", "index", "sizeBytes", "table", "columns", "scans", "unique", "valid")
_INDEXES = f"""
    WITH {_LOCKED}, largest AS MATERIALIZED (
        SELECT indexrelid, indrelid, indkey, indnkeyatts, indisunique, indisvalid, relpages, count(*) OVER () AS total
        FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind = 'i' AND {USER_SCHEMA}
        ORDER BY greatest(relpages, pg_stat_get_live_tuples(indrelid) / 400) DESC, indexrelid LIMIT {MAX_ROWS})
    SELECT indexrelid::regclass::text,
           CASE WHEN indrelid IN (TABLE locked) THEN relpages::bigint * current_setting('block_size')::int
                ELSE pg_relation_size(indexrelid) END,
           indrelid::regclass::text,
           (SELECT string_agg(coalesce(attname, '(expression)'), ', ' ORDER BY position)
            FROM unnest(indkey) WITH ORDINALITY AS keys (number, position)
            LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = number WHERE position <= indnkeyatts),
           pg_stat_get_numscans(indexrelid), indisunique, indisvalid, total
    FROM largest
"""


async def inspect(server: Server, topic: Topic, time_limit: float = TIME_LIMIT) -> Inspection:
    """Return a table about one topic. Raises MatriarchError if the server cannot be read."""
    if topic == "integrity":
        return await inspect_integrity(server, time_limit)
    if topic == "size":
        return await _inspect_size(server)
    if topic == "connections":
        return await _inspect_connections(server)
    if topic == "tables":
        return await _inspect_relations(server, topic, _TABLE_COLUMNS, _TABLES)
    return await _inspect_relations(server, topic, _INDEX_COLUMNS, _INDEXES)


async def _inspect_size(server: Server) -> Inspection:
    notes: list[str] = []
    async with open_reader(server.connect, server.statistics_database, notes) as reader:
        rows = await reader.fetch(_SIZES, server.databases, seconds=TIME_LIMIT)
        rows += await reader.try_fetch("the size of the WAL", _WAL_SIZE) or []
    return Inspection("size", _SIZE_COLUMNS, tuple(map(tuple, rows)), notes=tuple(notes))


async def _inspect_connections(server: Server) -> Inspection:
    notes: list[str] = []
    async with open_reader(server.connect, server.statistics_database, notes) as reader:
        rows = await reader.fetch(_CONNECTIONS)
        limits = [limit for limit in await read_connection_limits(reader) if limit.scope == "server"]
        notes += [f"{limit.used} of {limit.allowed} connections are in use on {server.instance}." for limit in limits]
        await note_hidden_sessions(reader)
    return Inspection("connections", _CONNECTION_COLUMNS, tuple(map(tuple, rows)), notes=tuple(notes))


async def _inspect_relations(server: Server, topic: Topic, columns: tuple[str, ...], query: str) -> Inspection:
    """`query` returns the name and the size first, and the number of all relations last."""
    notes: list[str] = []
    async with open_reader(server.connect, server.statistics_database, notes) as reader:
        databases = await list_databases(server, reader)
    rows: list[tuple[Any, ...]] = []
    total = 0
    for database in databases:
        async with note_failure(f"the {topic} of {database}", notes), open_reader(server.connect, database, notes) as r:
            found = await r.fetch(query)
            rows += [(database, *tuple(row)[:-1]) for row in found]
            total += found[0]["total"] if found else 0
    rows.sort(key=lambda row: (-(row[2] or 0), row[:2]))
    if total > MAX_ROWS:
        notes.append(f"Only the largest {MAX_ROWS} of {total} {topic} are shown.")
    notes.append(f"Scans are those on {server.instance} since its statistics were reset. Replicas count their own.")
    return Inspection(topic, columns, tuple(rows[:MAX_ROWS]), notes=tuple(notes))
