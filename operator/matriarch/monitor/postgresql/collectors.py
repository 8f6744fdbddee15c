"""The queries behind the built-in metrics, which have the names and labels of postgres_exporter.

Every label has a bound: a query that returns a row per database, table or connection has a limit.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import asyncpg

from matriarch.common.exposition import Metrics
from matriarch.insights.postgresql.locked import LOCKED_TABLES


@dataclass(frozen=True, slots=True)
class Collector:
    """A query. Each column that is not a label becomes the metric `<prefix>_<column>`, and NULL gives no sample."""

    prefix: str
    description: str
    sql: str
    labels: tuple[str, ...] = ()
    counters: tuple[str, ...] = ()
    """The columns that are counters although they do not end in `_total`."""

    def add_rows(self, metrics: Metrics, rows: Iterable[asyncpg.Record]) -> None:
        for row in rows:
            labels = {label: row[label] for label in self.labels}
            for column, value in row.items():
                if column not in labels and value is not None:
                    name = f"{self.prefix}_{column}"
                    description = f"{self.description}: {column}."
                    metrics.add(name, description, value, labels, kind="counter" if column in self.counters else None)


TOP_TABLES = 50  # per database

_DATABASES = "(SELECT * FROM pg_database WHERE datallowconn ORDER BY oid LIMIT 100)"
_CURRENT_LSN = "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END"
_DATABASE_COUNTERS = (
    "xact_commit",
    "xact_rollback",
    "blks_read",
    "blks_hit",
    "tup_returned",
    "tup_fetched",
    "tup_inserted",
    "tup_updated",
    "tup_deleted",
    "conflicts",
    "temp_files",
    "temp_bytes",
    "deadlocks",
    "checksum_failures",
    "blk_read_time",
    "blk_write_time",
    "sessions",
    "sessions_abandoned",
    "sessions_fatal",
    "sessions_killed",
)
_CONFLICTS = ("confl_tablespace", "confl_lock", "confl_snapshot", "confl_bufferpin", "confl_deadlock")
_TABLE_COUNTERS = (
    "seq_scan",
    "seq_tup_read",
    "idx_scan",
    "idx_tup_fetch",
    "n_tup_ins",
    "n_tup_upd",
    "n_tup_del",
    "n_tup_hot_upd",
    "vacuum_count",
    "autovacuum_count",
    "analyze_count",
    "autoanalyze_count",
)

# ruff: noqa: S608 - only constants are interpolated
SERVER_COLLECTORS = (
    Collector(
        "pg_postmaster",
        "The server process",
        "SELECT extract(epoch FROM pg_postmaster_start_time()) AS start_time_seconds",
    ),
    Collector(
        "pg_stat_database",
        "Activity of a database",
        f"""SELECT datid, s.datname, numbackends, {", ".join(_DATABASE_COUNTERS)},
                   active_time / 1000 AS active_time_seconds_total,
                   coalesce(extract(epoch FROM stats_reset), 0) AS stats_reset
              FROM pg_stat_database s JOIN {_DATABASES} d ON d.oid = datid""",
        ("datid", "datname"),
        _DATABASE_COUNTERS,
    ),
    Collector(
        "pg_stat_database_conflicts",
        "Queries that recovery cancelled",
        f"""SELECT datid, s.datname, {", ".join(_CONFLICTS)}
              FROM pg_stat_database_conflicts s JOIN {_DATABASES} d ON d.oid = datid""",
        ("datid", "datname"),
        _CONFLICTS,
    ),
    Collector(
        "pg_database_wraparound",
        "Age in transactions, in spite of the name",
        f"""SELECT datname, age(datfrozenxid) AS age_datfrozenxid_seconds,
                   mxid_age(datminmxid) AS age_datminmxid_seconds FROM {_DATABASES} d""",
        ("datname",),
    ),
    Collector(
        "pg_stat_activity",
        "Client connections, and their oldest transaction in seconds",
        f"""SELECT d.datname, s.state, count(pid) AS count,
                   coalesce(max(extract(epoch FROM clock_timestamp() - xact_start)), 0) AS max_tx_duration
              FROM {_DATABASES} d
             CROSS JOIN unnest(ARRAY['active', 'idle', 'idle in transaction', 'idle in transaction (aborted)',
                                     'fastpath function call', 'disabled']) s(state)
              LEFT JOIN pg_stat_activity a ON a.datid = d.oid AND a.state = s.state AND backend_type = 'client backend'
             GROUP BY d.datname, s.state""",
        ("datname", "state"),
    ),
    Collector(
        "matriarch_sessions",
        "Client sessions that wait for a lock",
        """SELECT count(*) AS blocked,
                  coalesce(max(extract(epoch FROM clock_timestamp() - waitstart)), 0) AS longest_blocked_seconds
             FROM pg_locks WHERE NOT granted""",
    ),
    Collector(
        "pg_locks",
        "Locks that are held or awaited",
        f"""SELECT datname, m.mode, count(l.mode) AS count
              FROM {_DATABASES} d
             CROSS JOIN unnest(ARRAY['accesssharelock', 'rowsharelock', 'rowexclusivelock', 'shareupdateexclusivelock',
                                     'sharelock', 'sharerowexclusivelock', 'exclusivelock', 'accessexclusivelock',
                                     'sireadlock']) m(mode)
              LEFT JOIN pg_locks l ON l.database = d.oid AND lower(l.mode) = m.mode
                                  AND pid IS DISTINCT FROM pg_backend_pid()
             GROUP BY datname, m.mode""",
        ("datname", "mode"),
    ),
    Collector(
        "pg_replication",
        "Recovery on this instance",
        """SELECT pg_is_in_recovery() AS is_replica,
                  CASE WHEN NOT pg_is_in_recovery() OR pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn() THEN 0
                       ELSE greatest(0, age) END AS lag_seconds,
                  greatest(0, age) AS last_replay_seconds,
                  EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS is_streaming
             FROM extract(epoch FROM now() - pg_last_xact_replay_timestamp()) age""",
    ),
    Collector(
        "pg_stat_replication",
        "A connection that streams WAL from this instance",
        f"""SELECT application_name, host(client_addr) AS client_addr, state, slot_name,
                   lsn - '0/0' AS pg_current_wal_lsn_bytes,
                   greatest(0, lsn - replay_lsn) AS pg_wal_lsn_diff,
                   coalesce(extract(epoch FROM replay_lag), 0) AS replay_lag_seconds
              FROM pg_stat_replication LEFT JOIN pg_replication_slots ON active_pid = pid AND NOT temporary,
                   (SELECT {_CURRENT_LSN}) current(lsn)
             WHERE state IN ('catchup', 'streaming') LIMIT 100""",
        ("application_name", "client_addr", "state", "slot_name"),
    ),
    Collector(
        "pg_replication_slots",
        "A replication slot, and the WAL that it retains",
        f"""SELECT slot_name, database, active, {_CURRENT_LSN} - restart_lsn AS pg_wal_lsn_diff
              FROM pg_replication_slots WHERE NOT temporary LIMIT 100""",
        ("slot_name", "database"),
    ),
    Collector(
        "pg_replication_slot",
        "A replication slot",
        f"""SELECT slot_name, slot_type, active AS slot_is_active, safe_wal_size AS safe_wal_size_bytes,
                   {_CURRENT_LSN} - '0/0' AS slot_current_wal_lsn,
                   confirmed_flush_lsn - '0/0' AS slot_confirmed_flush_lsn
              FROM pg_replication_slots WHERE NOT temporary LIMIT 100""",
        ("slot_name", "slot_type"),
    ),
    Collector(
        "matriarch_replica_slot",
        "A logical slot on a replica that is not a copy of the primary's",
        """SELECT slot_name, coalesce(extract(epoch FROM now() - inactive_since), 0) AS inactive_seconds
             FROM pg_replication_slots
            WHERE pg_is_in_recovery() AND slot_type = 'logical' AND NOT (synced OR temporary) LIMIT 100""",
        ("slot_name",),
    ),
    Collector(
        "pg_stat_archiver",
        "WAL archiving",
        """SELECT archived_count, failed_count, extract(epoch FROM now() - last_archived_time) AS last_archive_age
             FROM pg_stat_archiver""",
        counters=("archived_count", "failed_count"),
    ),
    Collector(
        "pg_stat_checkpointer",
        "Checkpoints, with times in milliseconds",
        """SELECT num_timed AS num_timed_total, num_requested AS num_requested_total,
                  restartpoints_timed AS restartpoints_timed_total, restartpoints_req AS restartpoints_req_total,
                  restartpoints_done AS restartpoints_done_total, write_time AS write_time_total,
                  sync_time AS sync_time_total, buffers_written AS buffers_written_total
             FROM pg_stat_checkpointer""",
    ),
    # PostgreSQL 17 has moved most of these columns to other views, but dashboards still use the old names.
    Collector(
        "pg_stat_bgwriter",
        "Buffer writes and checkpoints, with times in milliseconds",
        """SELECT buffers_clean AS buffers_clean_total, maxwritten_clean AS maxwritten_clean_total,
                  buffers_alloc AS buffers_alloc_total, num_timed AS checkpoints_timed_total,
                  num_requested AS checkpoints_req_total, write_time AS checkpoint_write_time_total,
                  sync_time AS checkpoint_sync_time_total, buffers_written AS buffers_checkpoint_total, io.*
             FROM pg_stat_bgwriter, pg_stat_checkpointer,
                  (SELECT sum(writes) AS buffers_backend_total, sum(fsyncs) AS buffers_backend_fsync_total
                     FROM pg_stat_io WHERE backend_type = 'client backend') io""",
    ),
    Collector(
        "pg_wal", "The files in pg_wal", "SELECT count(*) AS segments, sum(size) AS size_bytes FROM pg_ls_waldir()"
    ),
    Collector(
        "pg_stat_wal",
        "WAL written by this instance",
        "SELECT wal_records AS records_total, wal_fpi AS fpi_total, wal_bytes AS bytes_total FROM pg_stat_wal",
    ),
)

# This one reads the size of every file, so it is cached like TABLES.
DATABASE_SIZES = Collector(
    "pg_database",
    "A database",
    f"SELECT datname, pg_database_size(oid) AS size_bytes, datconnlimit AS connection_limit FROM {_DATABASES} d",
    ("datname",),
)

# The sizes of a table that is locked exclusively are left out, because reading them would wait for the lock.
# With the parameter false, all sizes are.
TABLES = Collector(
    "pg_stat_user_tables",
    "One of the largest tables",
    f"""WITH largest AS MATERIALIZED (
            SELECT oid, $1 AND oid NOT IN ({LOCKED_TABLES}) AS unlocked
              FROM pg_class
             WHERE relkind IN ('r', 'm') AND relpersistence <> 't'
               AND relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
             ORDER BY relpages DESC, pg_stat_get_live_tuples(oid) DESC, oid LIMIT {TOP_TABLES})
        SELECT current_database() AS datname, schemaname, relname, {", ".join(_TABLE_COUNTERS)},
               n_live_tup, n_dead_tup, n_mod_since_analyze,
               coalesce(extract(epoch FROM last_vacuum), 0) AS last_vacuum,
               coalesce(extract(epoch FROM last_autovacuum), 0) AS last_autovacuum,
               coalesce(extract(epoch FROM last_analyze), 0) AS last_analyze,
               coalesce(extract(epoch FROM last_autoanalyze), 0) AS last_autoanalyze,
               CASE WHEN unlocked THEN pg_table_size(relid) END AS table_size_bytes,
               CASE WHEN unlocked THEN pg_indexes_size(relid) END AS index_size_bytes,
               CASE WHEN NOT unlocked THEN 1 END AS size_skipped
          FROM largest, LATERAL (SELECT * FROM pg_stat_all_tables WHERE relid = oid OFFSET 0) statistics""",
    ("datname", "schemaname", "relname"),
    _TABLE_COUNTERS,
)

_UNITS = {
    "ms": ("_seconds", 0.001),
    "s": ("_seconds", 1),
    "min": ("_seconds", 60),
    "B": ("_bytes", 1),
    "kB": ("_bytes", 2**10),
    "8kB": ("_bytes", 2**13),
    "MB": ("_bytes", 2**20),
}
# The monitor's session cannot see the server's value of a parameter that it overrides, such as statement_timeout.
SETTINGS_SQL = """SELECT name, setting, unit FROM pg_settings
                   WHERE vartype IN ('bool', 'integer', 'real') AND source NOT IN ('client', 'user')"""


def add_settings(metrics: Metrics, rows: Iterable[asyncpg.Record]) -> None:
    """Add the rows of SETTINGS_SQL, in seconds and bytes. The value -1 keeps its special meaning."""
    for name, setting, unit in rows:
        suffix, factor = _UNITS.get(unit, ("", 1))
        value = float({"on": 1, "off": 0}.get(setting, setting))
        metric = f"pg_settings_{name.replace('.', '_')}{suffix}"
        metrics.add(metric, f"The parameter {name}.", value if value == -1 else value * factor, kind="gauge")
