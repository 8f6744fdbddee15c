"""For each alert: metric values that fire it, the nearest values that do not, and its summary.

The two sets of values lie just on either side of the threshold. Prometheus's clock starts at 0, so a backup that is 24
hours old at minute 0 finished at -86400. To keep that age, its timestamp advances by 60 each minute.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from tests.monitoring.engine import Value

NO = Value(0)
YES = Value(1)
PLACE = {"namespace": "prod", "cluster": "orders"}
RESOURCE = {"kind": "Restore", "namespace": "prod", "name": "shop"}
SCHEDULE = {**PLACE, "schedule": "nightly"}


@dataclass(frozen=True, slots=True)
class Case:
    """One scenario for an alert.

    `firing` and `healthy` map series names to values, or to None if the series is not exported. `labels` are added to
    each series.
    """

    alert: str
    severity: str
    firing: Mapping[str, Value | None]
    healthy: Mapping[str, Value | None]
    summary: str
    labels: Mapping[str, str] = field(default_factory=lambda: PLACE)
    variant: str = ""

    @property
    def name(self) -> str:
        return f"{self.alert}-{self.variant}" if self.variant else self.alert


def _flag(alert: str, severity: str, metric: str, summary: str, labels: Mapping[str, str] = PLACE) -> Case:
    return Case(alert, severity, firing={metric: YES}, healthy={metric: NO}, summary=summary, labels=labels)


def condition_selector(kind: str, status: str, reason: str) -> str:
    return f'matriarch_cluster_condition{{type="{kind}",status="{status}",reason="{reason}"}}'


ESTABLISHED = {"matriarch_cluster_new": NO}
SERVES = {condition_selector("Available", "True", "PrimaryServes"): YES, **ESTABLISHED}
NO_PRIMARY = {condition_selector("Available", "False", "FailingOver"): YES, **ESTABLISHED}
FOLLOWS = {condition_selector("Available", "False", "ReplicaCluster"): YES, **ESTABLISHED}
RESTORED = {condition_selector("Restoring", "True", "RestoreInProgress"): YES}


def _unavailable(variant: str, firing: Mapping[str, Value | None], healthy: Mapping[str, Value | None]) -> Case:
    return Case(
        "MatriarchClusterUnavailable",
        "critical",
        firing=firing,
        healthy=healthy,
        summary="prod/orders is not accepting writes.",
        variant=variant,
    )


def _condition(
    alert: str, severity: str, firing: str, summary: str, **others: Mapping[str, Value | None]
) -> list[Case]:
    """Build cases for a condition of a serving cluster. `others` names further states that must not fire the alert."""
    states = {"": SERVES, **others}
    return [
        Case(alert, severity, firing={**SERVES, firing: YES}, healthy=healthy, summary=summary, variant=variant)
        for variant, healthy in states.items()
    ]


def _not_archived(variant: str, firing: Mapping[str, Value | None], healthy: Mapping[str, Value | None]) -> Case:
    failing = {"matriarch_wal_archive_failing": YES}
    summary = "WAL archiving is failing for prod/orders."
    return Case(
        "MatriarchWalArchiveFailing",
        "critical",
        firing={**failing, **firing},
        healthy={**failing, **healthy},
        summary=summary,
        variant=variant,
    )


_NO_STORE = condition_selector("ArchivingWal", "False", "StoreUnavailable")
_NOT_STARTED = condition_selector("ArchivingWal", "Unknown", "NotStarted")
_ALONE = condition_selector("SyncDegraded", "True", "Alone")
_NO_POOLER = condition_selector("PoolerAvailable", "False", "NoPod")
_TOO_FEW = condition_selector("SyncDegraded", "True", "TooFewReplicas")
_NO_STREAM = condition_selector("ReplicasHealthy", "False", "NoStream")
_NO_SOURCE = condition_selector("FollowsSource", "False", "NoStream")
_STALLED = condition_selector("Stalled", "True", "CertificatesUnreadable")

CLUSTER_CASES = (
    *_condition(
        "MatriarchTablesUnprotected",
        "critical",
        condition_selector("TablesProtected", "False", "WaitingForTables"),
        "A declared policy, audit trigger or redaction of prod/orders is not in place.",
    ),
    *_condition(
        "MatriarchMaintenanceFailed",
        "warning",
        condition_selector("Maintained", "False", "TaskFailed"),
        "Maintenance of prod/orders has failed or did not run.",
        unfinished={condition_selector("Maintained", "False", "TaskUnfinished"): YES},
    ),
    *_condition(
        "MatriarchVolumeNotExpanded",
        "warning",
        condition_selector("VolumesExpanded", "False", "ExpansionFailed"),
        "A volume of prod/orders has not grown to its requested size.",
    ),
    _not_archived(
        "held-restart",
        {condition_selector("ArchivingWal", "False", "WaitingForRestart"): YES, **RESTORED},
        {"matriarch_wal_archive_failing": NO},
    ),
    _unavailable("no-primary", NO_PRIMARY, SERVES),
    _unavailable("commits-wait", {**SERVES, _TOO_FEW: YES}, {**SERVES, _ALONE: YES}),
    _unavailable(
        "new-cluster",
        NO_PRIMARY,
        {condition_selector("Available", "False", "Creating"): YES, "matriarch_cluster_new": YES},
    ),
    _unavailable("restored-in-place", NO_PRIMARY, {**NO_PRIMARY, **RESTORED}),
    _unavailable("replica-cluster", NO_PRIMARY, FOLLOWS),
    *_condition(
        "MatriarchClusterStalled",
        "warning",
        _STALLED,
        "prod/orders cannot reach its desired state and needs manual intervention.",
        no_primary={**NO_PRIMARY, _STALLED: YES},
    ),
    *_condition(
        "MatriarchPossibleLoss",
        "critical",
        condition_selector("PossibleLoss", "True", "AsyncFailover"),
        "A failover of prod/orders may have lost acknowledged writes.",
    ),
    *_condition(
        "MatriarchVolumePressure",
        "warning",
        condition_selector("VolumePressure", "True", "SeeMessage"),
        "A volume of prod/orders is nearly full.",
    ),
    *_condition(
        "MatriarchPrimarySlow",
        "warning",
        condition_selector("PrimarySlow", "True", "SlowDisk"),
        "The primary of prod/orders responds slowly. The condition PrimarySlow gives the likely cause.",
    ),
    *_condition(
        "MatriarchSyncDegraded",
        "warning",
        _ALONE,
        "prod/orders has too few synchronous replicas: losing the primary could lose writes.",
        synchronous={**SERVES, condition_selector("SyncDegraded", "False", "Synchronous"): YES},
        writes_stand={**SERVES, _TOO_FEW: YES},
        no_primary={**NO_PRIMARY, _ALONE: YES},
        restored={**SERVES, **RESTORED, _ALONE: YES},
    ),
    *_condition(
        "MatriarchReplicasUnhealthy",
        "warning",
        _NO_STREAM,
        "A replica of prod/orders is not receiving WAL or needs repair.",
        healthy={**SERVES, condition_selector("ReplicasHealthy", "True", "NothingFound"): YES},
        no_primary={**NO_PRIMARY, _NO_STREAM: YES},
        restored={**SERVES, **RESTORED, _NO_STREAM: YES},
    ),
    Case(
        "MatriarchReplicasUnhealthy",
        "warning",
        firing={**FOLLOWS, _NO_STREAM: YES},
        healthy=FOLLOWS,
        summary="A replica of prod/orders is not receiving WAL or needs repair.",
        variant="replica-cluster",
    ),
    Case(
        "MatriarchReplicaLagging",
        "warning",
        firing={"matriarch_cluster_replica_lag_seconds": Value(301)},
        healthy={"matriarch_cluster_replica_lag_seconds": Value(300)},
        summary="A replica of prod/orders is lagging by more than five minutes.",
    ),
    Case(
        "MatriarchWritersLagging",
        "critical",
        firing={"matriarch_writer_links_down": Value(1), "matriarch_writer_lag_seconds": Value(0)},
        healthy={"matriarch_writer_links_down": Value(0), "matriarch_writer_lag_seconds": Value(300)},
        summary="A writer of prod/orders is not receiving another writer's changes.",
    ),
    _flag(
        "MatriarchWritersDiverged",
        "critical",
        "matriarch_writer_divergent_rows",
        "The writers of prod/orders have different rows.",
    ),
    _flag(
        "MatriarchOrphanedRows",
        "critical",
        "matriarch_writer_orphaned_rows",
        "Rows of prod/orders violate a foreign key.",
    ),
    *_condition(
        "MatriarchShippingFailing",
        "critical",
        condition_selector("Shipping", "False", "ShippingFailed"),
        "Changes to the SQLite database prod/orders are not reaching its store.",
        shipping={**SERVES, condition_selector("Shipping", "True", "ShippingUnencrypted"): YES},
        off={**SERVES, condition_selector("Shipping", "False", "NotEnabled"): YES},
    ),
    *_condition(
        "MatriarchPoolerUnavailable",
        "warning",
        _NO_POOLER,
        "A pooler of prod/orders is not accepting connections.",
        ready={**SERVES, condition_selector("PoolerAvailable", "True", "PodsReady"): YES},
        new={_NO_POOLER: YES, "matriarch_cluster_new": YES},
    ),
    *(
        Case(
            "MatriarchSourceNotFollowed",
            "warning",
            firing={**FOLLOWS, _NO_SOURCE: YES},
            healthy=healthy,
            summary="The replica cluster prod/orders is not receiving WAL from its source.",
            variant=variant,
        )
        for variant, healthy in {
            "": {**FOLLOWS, condition_selector("FollowsSource", "True", "ReplayingArchive"): YES},
            "new-cluster": {_NO_SOURCE: YES, "matriarch_cluster_new": YES},
        }.items()
    ),
)

CASES = (
    *CLUSTER_CASES,
    Case(
        "MatriarchMetricsAbsent",
        "critical",
        firing={},
        healthy={"matriarch_controller_active": YES},
        summary="No active Matriarch controller is reporting metrics, so no other Matriarch alert can fire.",
        labels={},
    ),
    Case(
        "MatriarchMetricsAbsent",
        "critical",
        firing={"matriarch_controller_active": NO},
        healthy={"matriarch_controller_active": YES},
        summary="No active Matriarch controller is reporting metrics, so no other Matriarch alert can fire.",
        labels={},
        variant="standing-by",
    ),
    Case(
        "MatriarchReconcileFailing",
        "warning",
        firing={"matriarch_reconcile_failing_seconds": Value(901)},
        healthy={"matriarch_reconcile_failing_seconds": Value(900)},
        summary="Restore prod/shop has failed to reconcile for 15 minutes, so its spec is not being applied.",
        labels=RESOURCE,
    ),
    Case(
        "MatriarchBackupTooOld",
        "critical",
        firing={"matriarch_backup_last_success_timestamp_seconds": Value(-86401, 60), "matriarch_backup_running": NO},
        healthy={"matriarch_backup_last_success_timestamp_seconds": Value(-86400, 60), "matriarch_backup_running": NO},
        summary="The newest backup of prod/orders is older than 24 hours.",
    ),
    Case(
        "MatriarchBackupTooOld",
        "critical",
        firing={"matriarch_backup_last_success_timestamp_seconds": Value(-93601, 60), "matriarch_backup_running": YES},
        healthy={"matriarch_backup_last_success_timestamp_seconds": Value(-93600, 60), "matriarch_backup_running": YES},
        summary="The newest backup of prod/orders is older than 24 hours.",
        variant="the-next-one-runs",
    ),
    Case(
        "MatriarchBackupFailed",
        "warning",
        firing={"matriarch_backup_last_failure_timestamp_seconds": Value(-3599, 60)},
        healthy={"matriarch_backup_last_failure_timestamp_seconds": Value(-3600, 60)},
        summary="A backup of prod/orders failed within the last hour.",
    ),
    _flag(
        "MatriarchBackupUnhealthy",
        "critical",
        "matriarch_backup_unhealthy",
        "Backups of prod/orders are failing, overdue or have never run.",
    ),
    Case(
        "MatriarchBackupUnhealthy",
        "critical",
        firing={"matriarch_backup_schedule_stalled": YES},
        healthy={"matriarch_backup_schedule_stalled": NO},
        summary="Backups of prod/orders are failing, overdue or have never run.",
        variant="no-such-cluster",
    ),
    Case(
        "MatriarchBackupUnhealthy",
        "critical",
        firing={"matriarch_backup_unhealthy": YES},
        healthy={"matriarch_backup_unhealthy": YES, condition_selector("Hibernated", "True", "Hibernated"): YES},
        summary="Backups of prod/orders are failing, overdue or have never run.",
        variant="hibernated",
    ),
    _flag(
        "MatriarchBackupKeyGone",
        "critical",
        "matriarch_backup_key_gone",
        "A backup encryption key of prod/orders is missing from its Secret.",
    ),
    _not_archived("", {**SERVES, _NO_STORE: YES}, {"matriarch_wal_archive_failing": NO}),
    _not_archived("not-started", {**SERVES, _NOT_STARTED: YES}, {**NO_PRIMARY, **RESTORED, _NOT_STARTED: YES}),
    _not_archived(
        "restored-by-sql", {**SERVES, **RESTORED, _NO_STORE: YES}, {_NOT_STARTED: YES, "matriarch_cluster_new": YES}
    ),
    Case(
        "MatriarchWalArchiveBehind",
        "warning",
        firing={"matriarch_wal_archive_oldest_pending_seconds": Value(301)},
        healthy={"matriarch_wal_archive_oldest_pending_seconds": Value(300)},
        summary="WAL archiving for prod/orders is more than five minutes behind.",
    ),
    _flag(
        "MatriarchWalArchiveGap",
        "critical",
        "matriarch_wal_archive_gap",
        "The WAL archive of prod/orders has a gap: later writes cannot be restored.",
    ),
    Case(
        "MatriarchWalSummariesBehind",
        "warning",
        firing={"matriarch_wal_summaries_behind_bytes": Value((256 << 20) + 1)},
        healthy={"matriarch_wal_summaries_behind_bytes": Value(256 << 20)},
        summary="The WAL summarizer of an instance of prod/orders has been over 256 MiB behind for 30 minutes.",
    ),
    _flag(
        "MatriarchBackupStoreLost",
        "critical",
        "matriarch_backup_store_lost",
        "Backups or WAL have disappeared from a store of prod/orders.",
    ),
    Case(
        "MatriarchWalExpiryFrozen",
        "warning",
        firing={"matriarch_wal_expiry_frozen_seconds": Value(259201), "matriarch_backup_store_look_failures": NO},
        healthy={"matriarch_wal_expiry_frozen_seconds": Value(259200), "matriarch_backup_store_look_failures": NO},
        summary="Old WAL of prod/orders is not being deleted, or its store cannot be checked.",
        variant="in-doubt",
    ),
    Case(
        "MatriarchWalExpiryFrozen",
        "warning",
        firing={"matriarch_wal_expiry_frozen_seconds": NO, "matriarch_backup_store_look_failures": Value(3)},
        healthy={"matriarch_wal_expiry_frozen_seconds": NO, "matriarch_backup_store_look_failures": Value(2)},
        summary="Old WAL of prod/orders is not being deleted, or its store cannot be checked.",
        variant="not-seen",
    ),
    Case(
        "MatriarchWalExpiryFrozen",
        "warning",
        firing={"matriarch_wal_expiry_frozen_seconds": Value(259201), "matriarch_backup_store_look_failures": Value(3)},
        healthy={
            "matriarch_wal_expiry_frozen_seconds": Value(259200),
            "matriarch_backup_store_look_failures": Value(2),
        },
        summary="Old WAL of prod/orders is not being deleted, or its store cannot be checked.",
        variant="both-and-still-one-alert",
    ),
    _flag(
        "MatriarchDrillFailed",
        "critical",
        "matriarch_drill_failed",
        "The newest backup of prod/orders from schedule nightly failed its restore drill.",
        SCHEDULE,
    ),
    _flag(
        "MatriarchDrillOverdue",
        "warning",
        "matriarch_drill_overdue",
        "A restore drill of prod/orders for schedule nightly is overdue.",
        SCHEDULE,
    ),
    _flag(
        "MatriarchObjectiveMissed",
        "critical",
        "matriarch_objectives_missed",
        "A recovery of prod/orders would miss its RPO or RTO.",
    ),
    _flag(
        "MatriarchMigrationFailed",
        "critical",
        "matriarch_migration_failed",
        "Migration shop of prod/orders has stopped and needs manual intervention.",
        {**PLACE, "migration": "shop"},
    ),
)
