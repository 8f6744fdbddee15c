"""Rule tests for the alerts that need a history or the metrics of database Pods.

A series is a number or promtool's `start+step`, with one sample per minute. It belongs to orders-1 by default.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.monitoring.cases import condition

Series = Mapping[str, float | str | None]
MIB = 1 << 20
DAY = 86400


@dataclass(frozen=True)
class DatabaseCase:
    """The alert starts to fire at minute `at` of `firing`. Each of `silent` changes `firing` so that it does not."""

    alert: str
    severity: str
    at: int
    firing: Series
    silent: Sequence[Series]
    labels: Mapping[str, str] = field(default_factory=lambda: {"instance": "orders-1"})


def _above(alert, severity, at, metric, limit, context=None, silent=(), **options):
    """A gauge that fires just above `limit`."""
    firing = {metric: limit * 1.01 or 1, **(context or {})}
    return DatabaseCase(alert, severity, at, firing, [{metric: limit}, *silent], **options)


ESTABLISHED = {"matriarch_cluster_new": 0}
NEW = {"matriarch_cluster_new": 1}
RESTORING = {condition("Restoring", "True", "RestoreInProgress"): 1}
HIBERNATING = {condition("Hibernated", "False", "Hibernating"): 1}
HIBERNATED = {condition("Hibernated", "True", "Hibernated"): 1}
REPLICA_CLUSTER = {
    condition("FollowsSource", "True", "Streaming"): 1,
    condition("Available", "False", "ReplicaCluster"): 1,
}
BACKING_UP = {"matriarch_backup_running": 1}
VOLUME = {"matriarch_volume_size_bytes": 1000}

_READY = "matriarch_cluster_instances_ready"
_CREATED = "matriarch_cluster_creation_timestamp_seconds"
_NO_BACKUP = condition("BackupHealthy", "False", "NoBackup")
_FAILURES = 'matriarch_connection_failures_total{reason="authentication"}'
_SESSIONS = "pg_stat_database_sessions"
_ROLLBACKS = "pg_stat_database_xact_rollback"
_COMMITS = "pg_stat_database_xact_commit"
_READS = "pg_stat_database_blks_read"
_HITS = "pg_stat_database_blks_hit"
_FORCED = "pg_stat_checkpointer_num_requested_total"
_TIMED = "pg_stat_checkpointer_num_timed_total"
_FILLS_IN = "matriarch_forecast_volume_full_seconds"
_CONFLICTS = "matriarch_writer_conflicts"
_FULL_IN = 'matriarch_forecast_limit_seconds{resource="disk"}'
_IDLE = 'pg_stat_activity_max_tx_duration{state="idle in transaction"}'
_XID, _MULTIXACT = (f"pg_database_wraparound_age_{age}_seconds" for age in ("datfrozenxid", "datminmxid"))
_SIZE = "pg_database_size_bytes"
_USED = "matriarch_volume_used_bytes"
_SLOT = 'pg_replication_slot_slot_is_active{slot_name="cdc",slot_type="logical"}'
_EXPIRY = "matriarch_certificate_expiry_timestamp_seconds"
_WAL = "matriarch_sqlite_wal_size_bytes"
_CONNECTION_LIMITS = {
    "pg_settings_max_connections": 108,
    "pg_settings_superuser_reserved_connections": 4,
    "pg_settings_reserved_connections": 4,
}
_LOCK_TABLE = {"pg_settings_max_locks_per_transaction": 64, "pg_settings_max_connections": 100}
_JUMP = f"0+0x399 {257 * MIB}"

# fmt: off
DATABASE_CASES = (
    DatabaseCase("MatriarchInstancesNotReady", "warning", 15, {_READY: 2, "matriarch_cluster_instances_wanted": 3},
                 [{_READY: 3}, NEW, RESTORING, HIBERNATED, {condition("Available", "False", "QuorumLost"): 1}], {}),
    DatabaseCase("MatriarchPrimaryChanged", "info", 20, {"matriarch_cluster_epoch": "1+0x19 2"},
                 [{"matriarch_cluster_epoch": 2}, {"matriarch_cluster_epoch": "0+0x19 1"}], {}),
    DatabaseCase("MatriarchBackupMissing", "critical", 10, {_CREATED: -DAY - 1, _NO_BACKUP: 1},
                 [{_CREATED: -DAY + 3600}, {"matriarch_backup_last_success_timestamp_seconds": 0}, HIBERNATED,
                  {_NO_BACKUP: None, condition("BackupHealthy", "False", "NotConfigured"): 1}, REPLICA_CLUSTER,
                  {condition("Shipping", "True", "ShippingUnencrypted"): 1}], {}),
    _above("MatriarchMigrationPending", "warning", 30, 'matriarch_migration_pending{migration="shop"}', 0,
           silent=[{'matriarch_migration_failed{migration="shop"}': 1}, HIBERNATED], labels={"migration": "shop"}),
    _above("MatriarchImportBlocked", "warning", 10, 'matriarch_import_blocked{import="shop"}', 0,
           labels={"import": "shop"}),
    _above("MatriarchImportRetainsWal", "warning", 5, 'matriarch_import_retained_wal_bytes{import="shop"}', 500,
           {'matriarch_import_retained_wal_limit_bytes{import="shop"}': 1000}, labels={"import": "shop"}),
    _above("MatriarchSearchIndexLagging", "warning", 10, 'matriarch_search_lag_seconds{search_index="items"}', 300,
           labels={"search_index": "items"}),
    _above("MatriarchSearchDocumentsRejected", "warning", 10,
           'matriarch_search_rejected_documents{search_index="items"}', 0, labels={"search_index": "items"}),

    DatabaseCase("MatriarchInstanceDown", "warning", 5, {"pg_up": 0, **ESTABLISHED},
                 [{"pg_up": 1}, NEW, RESTORING, HIBERNATING, REPLICA_CLUSTER]),
    DatabaseCase("MatriarchInstanceDown", "warning", 5,
                 {"pg_up": 0, 'pg_up{instance="orders-2"}': 1, **ESTABLISHED, **REPLICA_CLUSTER}, [{"pg_up": 1}]),
    DatabaseCase("MatriarchInstanceDown", "warning", 5, {"matriarch_sqlite_up": 0, **ESTABLISHED},
                 [{"matriarch_sqlite_up": 1}]),
    DatabaseCase("MatriarchInstanceMetricsAbsent", "warning", 15,
                 {_READY: 2, "matriarch_cluster_monitoring_enabled": 1, **VOLUME}, [{_READY: 1}], {}),
    DatabaseCase("MatriarchInstanceMetricsAbsent", "warning", 15,
                 {_READY: 1, "matriarch_cluster_monitoring_enabled": 1},
                 [{"matriarch_cluster_monitoring_enabled": 0, "up": 0}, {_READY: 0, **HIBERNATED}], {}),
    DatabaseCase("MatriarchMultiplePrimaries", "critical", 1,
                 {"pg_replication_is_replica": 0, 'pg_replication_is_replica{instance="orders-2"}': 0},
                 [{"pg_replication_is_replica": 1}, {"pg_replication_is_replica": "0 1"}], {}),
    *(DatabaseCase("MatriarchCertificateExpiring", severity, 60, {_EXPIRY: days * DAY - 1},
                   [{_EXPIRY: f"{days * DAY}+60"}]) for severity, days in (("warning", 14), ("critical", 3))),
    *(_above("MatriarchConnectionsHigh", severity, 5, "pg_stat_activity_count", limit, _CONNECTION_LIMITS)
      for severity, limit in (("warning", 80), ("critical", 95))),
    # Counters start at 0, so `rate` reaches their true rate only when its range is full.
    DatabaseCase("MatriarchConnectionFailures", "warning", 10, {_FAILURES: "0+61", _SESSIONS: "0+9000", "pg_up": 1},
                 [{_FAILURES: "0+59"}]),
    DatabaseCase("MatriarchConnectionFailures", "warning", 10, {_FAILURES: "0+7", _SESSIONS: "0+130", "pg_up": 1},
                 [{_SESSIONS: "0+135"}, {_FAILURES: "0+5", _SESSIONS: 0}, {"pg_up": 0, **REPLICA_CLUSTER}]),
    *(_above("MatriarchIdleInTransaction", severity, 1, _IDLE, limit, silent=[BACKING_UP, RESTORING])
      for severity, limit in (("warning", 300), ("critical", 900))),
    _above("MatriarchLongTransaction", "warning", 1, 'pg_stat_activity_max_tx_duration{state="active"}', 300,
           silent=[BACKING_UP, RESTORING]),
    DatabaseCase("MatriarchDeadlocks", "warning", 10, {"pg_stat_database_deadlocks": "0+6"},
                 [{"pg_stat_database_deadlocks": "0+4.9"}]),
    _above("MatriarchLocksHigh", "warning", 5, "pg_locks_count", 1280, _LOCK_TABLE, [BACKING_UP, RESTORING]),
    DatabaseCase("MatriarchRollbacksHigh", "warning", 10, {_ROLLBACKS: "0+7", _COMMITS: "0+62"},
                 [{_COMMITS: "0+64"}, {_ROLLBACKS: "0+5", _COMMITS: 0},
                  {_ROLLBACKS: 0, _ROLLBACKS + '{datname="postgres"}': "0+99"}]),
    DatabaseCase("MatriarchCacheHitLow", "info", 20, {_READS: "0+6100", _HITS: "0+290000"},
                 [{_HITS: "0+300000"}, {_READS: "0+5900", _HITS: 0}, BACKING_UP]),
    DatabaseCase("MatriarchCheckpointsForced", "info", 45, {_FORCED: "0+0x39 6", _TIMED: 0},
                 [{_FORCED: "0+0x39 4"}, {_TIMED: "0+0x39 7"}]),
    *(_above("MatriarchWraparound", severity, 1, metric, limit, labels={}) for severity, metric, limit in (
        ("warning", _XID, 3e8), ("warning", _MULTIXACT, 6e8),
        ("critical", _XID, 15e8), ("critical", _MULTIXACT, 15e8))),
    _above("MatriarchSequenceExhaustion", "warning", 60, 'matriarch_sequence_used_ratio{sequence="id_seq"}', 0.75,
           labels={"sequence": "id_seq"}),

    DatabaseCase("MatriarchDatabaseGrowingFast", "warning", 415, {_SIZE: _JUMP},
                 [{_SIZE: f"0+0x399 {256 * MIB}"}, {_SIZE: f"0 {300 * MIB}+0x398 {599 * MIB}"}, RESTORING], {}),
    DatabaseCase("MatriarchDatabaseGrowingFast", "warning", 415, {"matriarch_sqlite_size_bytes": _JUMP}, [], {}),
    *(_above("MatriarchVolumeUsageHigh", severity, 5, _USED, limit, VOLUME)
      for severity, limit in (("warning", 800), ("critical", 900))),
    DatabaseCase("MatriarchVolumeFillingUp", "warning", 61, {_USED: "600+0.07", **VOLUME},
                 [{_USED: "600+0.06"}, {_USED: "300+1"}, {_FULL_IN: 5 * DAY}, {_USED: "500 700+0"}]),
    DatabaseCase("MatriarchVolumeFillingUp", "warning", 60, {_USED: 600, _FULL_IN: 4 * DAY, **VOLUME},
                 [{_FULL_IN: 4 * DAY + 1}, {_USED: 500}]),
    DatabaseCase("MatriarchVolumeFillingUp", "critical", 0, {_FILLS_IN: DAY / 2}, [{_FILLS_IN: DAY / 2 + 1}]),
    # Silent for old conflicts, a failover that resets one writer's count, and a writer that briefly does not report.
    DatabaseCase("MatriarchWriterConflicts", "warning", 61, {_CONFLICTS: "9+0x60 10+0"},
                 [{_CONFLICTS: 9}, {_CONFLICTS: "9+0x60 4+0"}, {_CONFLICTS: "9+0x40 4+0x10 9+0"}], {}),
    DatabaseCase("MatriarchSlotInactive", "warning", 30, {_SLOT: 0, "pg_replication_is_replica": 0},
                 [{_SLOT: 1}, {"pg_replication_is_replica": 1}], {"instance": "orders-1", "slot_name": "cdc"}),
    _above("MatriarchSlotInactive", "warning", 30, 'matriarch_replica_slot_inactive_seconds{slot_name="cdc"}', 120,
           labels={"instance": "orders-1", "slot_name": "cdc"}),
    _above("MatriarchSlotRetainsWal", "warning", 30, 'pg_replication_slots_pg_wal_lsn_diff{slot_name="cdc"}', 150,
           VOLUME, labels={"slot_name": "cdc"}),
    _above("MatriarchChecksumFailure", "critical", 0, "pg_stat_database_checksum_failures", 0),
    _above("MatriarchSqliteWalLarge", "warning", 5, _WAL, 1024 * MIB, {"matriarch_sqlite_size_bytes": 999 * MIB},
           labels={}),
    _above("MatriarchSqliteWalLarge", "warning", 5, _WAL, 64 * MIB, {"matriarch_sqlite_size_bytes": 16 * MIB},
           [{"matriarch_sqlite_size_bytes": 17 * MIB}], labels={}),
)
# fmt: on
