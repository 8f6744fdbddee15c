"""Rule tests for the alerts that need a history or the metrics of database Pods.

A series is a number or promtool's `start+step`, with one sample per minute. It belongs to orders-1 by default.
For example, `0+0x39 6` is 0 until minute 39, and 6 from then on.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.monitoring.cases import condition_selector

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


def _gauge_case(alert, severity, at, metric, limit, context=None, silent=(), **options):
    """Build the case of a gauge that fires just above `limit` and is silent at it. `context` holds other series."""
    just_above = limit * 1.01 if limit else 1
    firing = {metric: just_above, **(context or {})}
    return DatabaseCase(alert, severity, at=at, firing=firing, silent=[{metric: limit}, *silent], **options)


ESTABLISHED = {"matriarch_cluster_new": 0}
NEW = {"matriarch_cluster_new": 1}
RESTORING = {condition_selector("Restoring", "True", "RestoreInProgress"): 1}
HIBERNATING = {condition_selector("Hibernated", "False", "Hibernating"): 1}
HIBERNATED = {condition_selector("Hibernated", "True", "Hibernated"): 1}
REPLICA_CLUSTER = {
    condition_selector("FollowsSource", "True", "Streaming"): 1,
    condition_selector("Available", "False", "ReplicaCluster"): 1,
}
BACKING_UP = {"matriarch_backup_running": 1}
VOLUME = {"matriarch_volume_size_bytes": 1000}

_READY = "matriarch_cluster_instances_ready"
_CREATED = "matriarch_cluster_creation_timestamp_seconds"
_NO_BACKUP = condition_selector("BackupHealthy", "False", "NoBackup")
_FAILURES = 'matriarch_connection_failures_total{reason="authentication"}'
_SESSIONS = "pg_stat_database_sessions"
_ROLLBACKS = "pg_stat_database_xact_rollback"
_COMMITS = "pg_stat_database_xact_commit"
_READS = "pg_stat_database_blks_read"
_HITS = "pg_stat_database_blks_hit"
_FORCED = "pg_stat_checkpointer_num_requested_total"
_TIMED = "pg_stat_checkpointer_num_timed_total"
_VOLUME_FULL_SECONDS = "matriarch_forecast_volume_full_seconds"
_CONFLICTS = "matriarch_writer_conflicts"
_DISK_FORECAST = 'matriarch_forecast_limit_seconds{resource="disk"}'
_IDLE = 'pg_stat_activity_max_tx_duration{state="idle in transaction"}'
_XID = "pg_database_wraparound_age_datfrozenxid_seconds"
_MULTIXACT = "pg_database_wraparound_age_datminmxid_seconds"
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
_LOCK_LIMIT = 64 * 100 // 5  # a fifth of the lock table
_GROWTH_OF_257_MIB = f"0+0x399 {257 * MIB}"
_GROWTH_ALERT_MINUTE = 400 + 15  # the database grows at minute 400, and the rule waits for 15 minutes

DATABASE_CASES = (
    DatabaseCase(
        "MatriarchInstancesNotReady",
        "warning",
        at=15,
        firing={_READY: 2, "matriarch_cluster_instances_wanted": 3},
        silent=[{_READY: 3}, NEW, RESTORING, HIBERNATED, {condition_selector("Available", "False", "QuorumLost"): 1}],
        labels={},
    ),
    DatabaseCase(
        "MatriarchPrimaryChanged",
        "info",
        at=20,
        firing={"matriarch_cluster_epoch": "1+0x19 2"},
        silent=[{"matriarch_cluster_epoch": 2}, {"matriarch_cluster_epoch": "0+0x19 1"}],
        labels={},
    ),
    DatabaseCase(
        "MatriarchBackupMissing",
        "critical",
        at=10,
        firing={_CREATED: -DAY - 1, _NO_BACKUP: 1},
        silent=[
            {_CREATED: -DAY + 3600},
            {"matriarch_backup_last_success_timestamp_seconds": 0},
            HIBERNATED,
            {_NO_BACKUP: None, condition_selector("BackupHealthy", "False", "NotConfigured"): 1},
            REPLICA_CLUSTER,
            {condition_selector("Shipping", "True", "ShippingUnencrypted"): 1},
        ],
        labels={},
    ),
    _gauge_case(
        "MatriarchMigrationPending",
        "warning",
        at=30,
        metric='matriarch_migration_pending{migration="shop"}',
        limit=0,
        silent=[{'matriarch_migration_failed{migration="shop"}': 1}, HIBERNATED],
        labels={"migration": "shop"},
    ),
    _gauge_case(
        "MatriarchImportBlocked",
        "warning",
        at=10,
        metric='matriarch_import_blocked{import="shop"}',
        limit=0,
        labels={"import": "shop"},
    ),
    _gauge_case(
        "MatriarchImportRetainsWal",
        "warning",
        at=5,
        metric='matriarch_import_retained_wal_bytes{import="shop"}',
        limit=500,
        context={'matriarch_import_retained_wal_limit_bytes{import="shop"}': 1000},
        labels={"import": "shop"},
    ),
    _gauge_case(
        "MatriarchSearchIndexLagging",
        "warning",
        at=10,
        metric='matriarch_search_lag_seconds{search_index="items"}',
        limit=300,
        labels={"search_index": "items"},
    ),
    _gauge_case(
        "MatriarchSearchDocumentsRejected",
        "warning",
        at=10,
        metric='matriarch_search_rejected_documents{search_index="items"}',
        limit=0,
        labels={"search_index": "items"},
    ),
    DatabaseCase(
        "MatriarchInstanceDown",
        "warning",
        at=5,
        firing={"pg_up": 0, **ESTABLISHED},
        silent=[{"pg_up": 1}, NEW, RESTORING, HIBERNATING, REPLICA_CLUSTER],
    ),
    DatabaseCase(
        "MatriarchInstanceDown",
        "warning",
        at=5,
        firing={"pg_up": 0, 'pg_up{instance="orders-2"}': 1, **ESTABLISHED, **REPLICA_CLUSTER},
        silent=[{"pg_up": 1}],
    ),
    DatabaseCase(
        "MatriarchInstanceDown",
        "warning",
        at=5,
        firing={"matriarch_sqlite_up": 0, **ESTABLISHED},
        silent=[{"matriarch_sqlite_up": 1}],
    ),
    DatabaseCase(
        "MatriarchInstanceMetricsAbsent",
        "warning",
        at=15,
        firing={_READY: 2, "matriarch_cluster_monitoring_enabled": 1, **VOLUME},
        silent=[{_READY: 1}],
        labels={},
    ),
    DatabaseCase(
        "MatriarchInstanceMetricsAbsent",
        "warning",
        at=15,
        firing={_READY: 1, "matriarch_cluster_monitoring_enabled": 1},
        silent=[{"matriarch_cluster_monitoring_enabled": 0, "up": 0}, {_READY: 0, **HIBERNATED}],
        labels={},
    ),
    DatabaseCase(
        "MatriarchMultiplePrimaries",
        "critical",
        at=1,
        firing={"pg_replication_is_replica": 0, 'pg_replication_is_replica{instance="orders-2"}': 0},
        silent=[{"pg_replication_is_replica": 1}, {"pg_replication_is_replica": "0 1"}],
        labels={},
    ),
    # The silent certificates stay exactly at the threshold, because their expiry advances with the clock.
    DatabaseCase(
        "MatriarchCertificateExpiring",
        "warning",
        at=60,
        firing={_EXPIRY: 14 * DAY - 1},
        silent=[{_EXPIRY: f"{14 * DAY}+60"}],
    ),
    DatabaseCase(
        "MatriarchCertificateExpiring",
        "critical",
        at=60,
        firing={_EXPIRY: 3 * DAY - 1},
        silent=[{_EXPIRY: f"{3 * DAY}+60"}],
    ),
    _gauge_case(
        "MatriarchConnectionsHigh",
        "warning",
        at=5,
        metric="pg_stat_activity_count",
        limit=80,
        context=_CONNECTION_LIMITS,
    ),
    _gauge_case(
        "MatriarchConnectionsHigh",
        "critical",
        at=5,
        metric="pg_stat_activity_count",
        limit=95,
        context=_CONNECTION_LIMITS,
    ),
    # Counters start at 0, so `rate` reaches their true rate only when its range is full.
    DatabaseCase(
        "MatriarchConnectionFailures",
        "warning",
        at=10,
        firing={_FAILURES: "0+61", _SESSIONS: "0+9000", "pg_up": 1},
        silent=[{_FAILURES: "0+59"}],  # less than one failure per second
    ),
    DatabaseCase(
        "MatriarchConnectionFailures",
        "warning",
        at=10,
        firing={_FAILURES: "0+7", _SESSIONS: "0+130", "pg_up": 1},
        silent=[
            {_SESSIONS: "0+135"},  # less than 5% of the attempts fail
            {_FAILURES: "0+5", _SESSIONS: 0},  # less than one failure in ten seconds
            {"pg_up": 0, **REPLICA_CLUSTER},  # the instance is not meant to accept connections
        ],
    ),
    _gauge_case("MatriarchIdleInTransaction", "warning", at=1, metric=_IDLE, limit=300, silent=[BACKING_UP, RESTORING]),
    _gauge_case(
        "MatriarchIdleInTransaction", "critical", at=1, metric=_IDLE, limit=900, silent=[BACKING_UP, RESTORING]
    ),
    _gauge_case(
        "MatriarchLongTransaction",
        "warning",
        at=1,
        metric='pg_stat_activity_max_tx_duration{state="active"}',
        limit=300,
        silent=[BACKING_UP, RESTORING],
    ),
    DatabaseCase(
        "MatriarchDeadlocks",
        "warning",
        at=10,
        firing={"pg_stat_database_deadlocks": "0+6"},
        silent=[{"pg_stat_database_deadlocks": "0+4.9"}],  # fewer than five per minute
    ),
    _gauge_case(
        "MatriarchLocksHigh",
        "warning",
        at=5,
        metric="pg_locks_count",
        limit=_LOCK_LIMIT,
        context=_LOCK_TABLE,
        silent=[BACKING_UP, RESTORING],
    ),
    DatabaseCase(
        "MatriarchRollbacksHigh",
        "warning",
        at=10,
        firing={_ROLLBACKS: "0+7", _COMMITS: "0+62"},
        silent=[
            {_COMMITS: "0+64"},  # less than 10% of the transactions roll back
            {_ROLLBACKS: "0+5", _COMMITS: 0},  # less than one rollback in ten seconds
            {_ROLLBACKS: 0, _ROLLBACKS + '{datname="postgres"}': "0+99"},  # the maintenance database is ignored
        ],
    ),
    DatabaseCase(
        "MatriarchCacheHitLow",
        "info",
        at=20,
        firing={_READS: "0+6100", _HITS: "0+290000"},
        silent=[
            {_HITS: "0+300000"},  # the hit ratio is above 98%
            {_READS: "0+5900", _HITS: 0},  # fewer than 100 reads per second
            BACKING_UP,
        ],
    ),
    DatabaseCase(
        "MatriarchCheckpointsForced",
        "info",
        at=45,
        firing={_FORCED: "0+0x39 6", _TIMED: 0},
        silent=[
            {_FORCED: "0+0x39 4"},  # fewer than five in 30 minutes
            {_TIMED: "0+0x39 7"},  # most checkpoints are timed
        ],
    ),
    _gauge_case("MatriarchWraparound", "warning", at=1, metric=_XID, limit=3e8, labels={}),
    _gauge_case("MatriarchWraparound", "warning", at=1, metric=_MULTIXACT, limit=6e8, labels={}),
    _gauge_case("MatriarchWraparound", "critical", at=1, metric=_XID, limit=15e8, labels={}),
    _gauge_case("MatriarchWraparound", "critical", at=1, metric=_MULTIXACT, limit=15e8, labels={}),
    _gauge_case(
        "MatriarchSequenceExhaustion",
        "warning",
        at=60,
        metric='matriarch_sequence_used_ratio{sequence="id_seq"}',
        limit=0.75,
        labels={"sequence": "id_seq"},
    ),
    DatabaseCase(
        "MatriarchDatabaseGrowingFast",
        "warning",
        at=_GROWTH_ALERT_MINUTE,
        firing={_SIZE: _GROWTH_OF_257_MIB},
        silent=[
            {_SIZE: f"0+0x399 {256 * MIB}"},  # exactly at the threshold
            {_SIZE: f"0 {300 * MIB}+0x398 {599 * MIB}"},  # the database grew by more before
            RESTORING,
        ],
        labels={},
    ),
    DatabaseCase(
        "MatriarchDatabaseGrowingFast",
        "warning",
        at=_GROWTH_ALERT_MINUTE,
        firing={"matriarch_sqlite_size_bytes": _GROWTH_OF_257_MIB},
        silent=[],
        labels={},
    ),
    _gauge_case("MatriarchVolumeUsageHigh", "warning", at=5, metric=_USED, limit=800, context=VOLUME),
    _gauge_case("MatriarchVolumeUsageHigh", "critical", at=5, metric=_USED, limit=900, context=VOLUME),
    DatabaseCase(
        "MatriarchVolumeFillingUp",
        "warning",
        at=61,
        firing={_USED: "600+0.07", **VOLUME},
        silent=[
            {_USED: "600+0.06"},  # the free space lasts for more than four days
            {_USED: "300+1"},  # less than half of the volume is used
            {_DISK_FORECAST: 5 * DAY},  # a forecast overrides the linear trend
            {_USED: "500 700+0"},  # a single jump is not a trend
        ],
    ),
    DatabaseCase(
        "MatriarchVolumeFillingUp",
        "warning",
        at=60,
        firing={_USED: 600, _DISK_FORECAST: 4 * DAY, **VOLUME},
        silent=[{_DISK_FORECAST: 4 * DAY + 1}, {_USED: 500}],
    ),
    DatabaseCase(
        "MatriarchVolumeFillingUp",
        "critical",
        at=0,
        firing={_VOLUME_FULL_SECONDS: DAY / 2},
        silent=[{_VOLUME_FULL_SECONDS: DAY / 2 + 1}],
    ),
    # Silent for old conflicts, a failover that resets one writer's count, and a writer that briefly does not report.
    DatabaseCase(
        "MatriarchWriterConflicts",
        "warning",
        at=61,
        firing={_CONFLICTS: "9+0x60 10+0"},
        silent=[{_CONFLICTS: 9}, {_CONFLICTS: "9+0x60 4+0"}, {_CONFLICTS: "9+0x40 4+0x10 9+0"}],
        labels={},
    ),
    DatabaseCase(
        "MatriarchSlotInactive",
        "warning",
        at=30,
        firing={_SLOT: 0, "pg_replication_is_replica": 0},
        silent=[{_SLOT: 1}, {"pg_replication_is_replica": 1}],
        labels={"instance": "orders-1", "slot_name": "cdc"},
    ),
    _gauge_case(
        "MatriarchSlotInactive",
        "warning",
        at=30,
        metric='matriarch_replica_slot_inactive_seconds{slot_name="cdc"}',
        limit=120,
        labels={"instance": "orders-1", "slot_name": "cdc"},
    ),
    _gauge_case(
        "MatriarchSlotRetainsWal",
        "warning",
        at=30,
        metric='pg_replication_slots_pg_wal_lsn_diff{slot_name="cdc"}',
        limit=150,
        context=VOLUME,
        labels={"slot_name": "cdc"},
    ),
    _gauge_case("MatriarchChecksumFailure", "critical", at=0, metric="pg_stat_database_checksum_failures", limit=0),
    _gauge_case(
        "MatriarchSqliteWalLarge",
        "warning",
        at=5,
        metric=_WAL,
        limit=1024 * MIB,
        context={"matriarch_sqlite_size_bytes": 999 * MIB},
        labels={},
    ),
    _gauge_case(
        "MatriarchSqliteWalLarge",
        "warning",
        at=5,
        metric=_WAL,
        limit=64 * MIB,
        context={"matriarch_sqlite_size_bytes": 16 * MIB},
        silent=[{"matriarch_sqlite_size_bytes": 17 * MIB}],
        labels={},
    ),
)
