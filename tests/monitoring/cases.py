"""For each alert: the value that means trouble, the nearest one that does not, and what the alert says.

Both lie on either side of the limit. Times are those of a Prometheus that began at 0, so a backup that is 24 hours old
at minute 0 ended at -86400, and one that stays that old ends a minute later each minute.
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
    """`trouble` and `well`: figures by full name, None where it is not exported; `about`: the labels of the figures."""

    alert: str
    severity: str
    trouble: Mapping[str, Value | None]
    well: Mapping[str, Value | None]
    summary: str
    about: Mapping[str, str] = field(default_factory=lambda: PLACE)
    what: str = ""

    @property
    def name(self) -> str:
        return f"{self.alert}-{self.what}" if self.what else self.alert


def _flag(alert: str, severity: str, figure: str, summary: str, about: Mapping[str, str] = PLACE) -> Case:
    return Case(alert, severity, {figure: YES}, {figure: NO}, summary, about)


def condition(kind: str, status: str, reason: str) -> str:
    return f'matriarch_cluster_condition{{type="{kind}",status="{status}",reason="{reason}"}}'


OLD = {"matriarch_cluster_new": NO}
SERVES = {condition("Available", "True", "PrimaryServes"): YES, **OLD}
GONE = {condition("Available", "False", "FailingOver"): YES, **OLD}
FOLLOWS = {condition("Available", "False", "ReplicaCluster"): YES, **OLD}
RESTORED = {condition("Restoring", "True", "RestoreInProgress"): YES}


def _unavailable(what: str, trouble: Mapping[str, Value | None], well: Mapping[str, Value | None]) -> Case:
    return Case(
        "MatriarchClusterUnavailable", "critical", trouble, well, "prod/orders is not accepting writes.", what=what
    )


def _condition(
    alert: str, severity: str, trouble: str, summary: str, **others: Mapping[str, Value | None]
) -> list[Case]:
    """While the cluster serves; `others`: by what they are, states that are none of this alert's."""
    states = {"": SERVES, **others}
    return [Case(alert, severity, {**SERVES, trouble: YES}, well, summary, what=what) for what, well in states.items()]


def _not_archived(what: str, trouble: Mapping[str, Value | None], well: Mapping[str, Value | None]) -> Case:
    failing = {"matriarch_wal_archive_failing": YES}
    summary = "WAL archiving is failing for prod/orders."
    return Case(
        "MatriarchWalArchiveFailing", "critical", {**failing, **trouble}, {**failing, **well}, summary, what=what
    )


_NO_STORE = condition("ArchivingWal", "False", "StoreUnavailable")
_NO_WORD = condition("ArchivingWal", "Unknown", "NotStarted")
_ALONE = condition("SyncDegraded", "True", "Alone")
_NO_POOLER = condition("PoolerAvailable", "False", "NoPod")
_TOO_FEW = condition("SyncDegraded", "True", "TooFewReplicas")
_NO_STREAM = condition("ReplicasHealthy", "False", "NoStream")
_NO_SOURCE = condition("FollowsSource", "False", "NoStream")
_STALLED = condition("Stalled", "True", "CertificatesUnreadable")

OF_CLUSTERS = (
    *_condition(
        "MatriarchTablesUnprotected",
        "critical",
        condition("TablesProtected", "False", "WaitingForTables"),
        "A declared policy, audit trigger or redaction of prod/orders is not in place.",
    ),
    *_condition(
        "MatriarchMaintenanceFailed",
        "warning",
        condition("Maintained", "False", "TaskFailed"),
        "Maintenance of prod/orders has failed or did not run.",
        unfinished={condition("Maintained", "False", "TaskUnfinished"): YES},
    ),
    *_condition(
        "MatriarchVolumeNotExpanded",
        "warning",
        condition("VolumesExpanded", "False", "ExpansionFailed"),
        "A volume of prod/orders has not grown to its requested size.",
    ),
    _not_archived(
        "held-restart",
        {condition("ArchivingWal", "False", "WaitingForRestart"): YES, **RESTORED},
        {"matriarch_wal_archive_failing": NO},
    ),
    _unavailable("no-primary", GONE, SERVES),
    _unavailable("commits-wait", {**SERVES, _TOO_FEW: YES}, {**SERVES, _ALONE: YES}),
    _unavailable("a-new-one", GONE, {condition("Available", "False", "Creating"): YES, "matriarch_cluster_new": YES}),
    _unavailable("restored-in-place", GONE, {**GONE, **RESTORED}),
    _unavailable("replica-cluster", GONE, FOLLOWS),
    *_condition(
        "MatriarchClusterStalled",
        "warning",
        _STALLED,
        "prod/orders cannot reach its desired state and needs manual intervention.",
        no_primary={**GONE, _STALLED: YES},
    ),
    *_condition(
        "MatriarchPossibleLoss",
        "critical",
        condition("PossibleLoss", "True", "AsyncFailover"),
        "A failover of prod/orders may have lost acknowledged writes.",
    ),
    *_condition(
        "MatriarchVolumePressure",
        "warning",
        condition("VolumePressure", "True", "SeeMessage"),
        "A volume of prod/orders is nearly full.",
    ),
    *_condition(
        "MatriarchPrimarySlow",
        "warning",
        condition("PrimarySlow", "True", "SlowDisk"),
        "The primary of prod/orders responds slowly. The condition PrimarySlow gives the likely cause.",
    ),
    *_condition(
        "MatriarchSyncDegraded",
        "warning",
        _ALONE,
        "prod/orders has too few synchronous replicas: losing the primary could lose writes.",
        synchronous={**SERVES, condition("SyncDegraded", "False", "Synchronous"): YES},
        writes_stand={**SERVES, _TOO_FEW: YES},
        no_primary={**GONE, _ALONE: YES},
        restored={**SERVES, **RESTORED, _ALONE: YES},
    ),
    *_condition(
        "MatriarchReplicasUnhealthy",
        "warning",
        _NO_STREAM,
        "A replica of prod/orders is not receiving WAL or needs repair.",
        healthy={**SERVES, condition("ReplicasHealthy", "True", "NothingFound"): YES},
        no_primary={**GONE, _NO_STREAM: YES},
        restored={**SERVES, **RESTORED, _NO_STREAM: YES},
    ),
    Case(
        "MatriarchReplicasUnhealthy",
        "warning",
        {**FOLLOWS, _NO_STREAM: YES},
        FOLLOWS,
        "A replica of prod/orders is not receiving WAL or needs repair.",
        what="replica-cluster",
    ),
    Case(
        "MatriarchReplicaLagging",
        "warning",
        {"matriarch_cluster_replica_lag_seconds": Value(301)},
        {"matriarch_cluster_replica_lag_seconds": Value(300)},
        "A replica of prod/orders is lagging by more than five minutes.",
    ),
    Case(
        "MatriarchWritersLagging",
        "critical",
        {"matriarch_writer_links_down": Value(1), "matriarch_writer_lag_seconds": Value(0)},
        {"matriarch_writer_links_down": Value(0), "matriarch_writer_lag_seconds": Value(300)},
        "A writer of prod/orders is not receiving another writer's changes.",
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
        condition("Shipping", "False", "ShippingFailed"),
        "Changes to the SQLite database prod/orders are not reaching its store.",
        shipping={**SERVES, condition("Shipping", "True", "ShippingUnencrypted"): YES},
        off={**SERVES, condition("Shipping", "False", "NotEnabled"): YES},
    ),
    *_condition(
        "MatriarchPoolerUnavailable",
        "warning",
        _NO_POOLER,
        "A pooler of prod/orders is not accepting connections.",
        ready={**SERVES, condition("PoolerAvailable", "True", "PodsReady"): YES},
        new={_NO_POOLER: YES, "matriarch_cluster_new": YES},
    ),
    *(
        Case(
            "MatriarchSourceNotFollowed",
            "warning",
            {**FOLLOWS, _NO_SOURCE: YES},
            well,
            "The replica cluster prod/orders is not receiving WAL from its source.",
            what=what,
        )
        for what, well in {
            "": {**FOLLOWS, condition("FollowsSource", "True", "ReplayingArchive"): YES},
            "a-new-one": {_NO_SOURCE: YES, "matriarch_cluster_new": YES},
        }.items()
    ),
)

CASES = (
    *OF_CLUSTERS,
    Case(
        "MatriarchMetricsAbsent",
        "critical",
        {},
        {"matriarch_controller_active": YES},
        "No active Matriarch controller is reporting metrics, so no other Matriarch alert can fire.",
        {},
    ),
    Case(
        "MatriarchMetricsAbsent",
        "critical",
        {"matriarch_controller_active": NO},
        {"matriarch_controller_active": YES},
        "No active Matriarch controller is reporting metrics, so no other Matriarch alert can fire.",
        {},
        "standing-by",
    ),
    Case(
        "MatriarchReconcileFailing",
        "warning",
        {"matriarch_reconcile_failing_seconds": Value(901)},
        {"matriarch_reconcile_failing_seconds": Value(900)},
        "Restore prod/shop has failed to reconcile for 15 minutes, so its spec is not being applied.",
        RESOURCE,
    ),
    Case(
        "MatriarchBackupTooOld",
        "critical",
        {"matriarch_backup_last_success_timestamp_seconds": Value(-86401, 60), "matriarch_backup_running": NO},
        {"matriarch_backup_last_success_timestamp_seconds": Value(-86400, 60), "matriarch_backup_running": NO},
        "The newest backup of prod/orders is older than 24 hours.",
    ),
    Case(
        "MatriarchBackupTooOld",
        "critical",
        {"matriarch_backup_last_success_timestamp_seconds": Value(-93601, 60), "matriarch_backup_running": YES},
        {"matriarch_backup_last_success_timestamp_seconds": Value(-93600, 60), "matriarch_backup_running": YES},
        "The newest backup of prod/orders is older than 24 hours.",
        what="the-next-one-runs",
    ),
    Case(
        "MatriarchBackupFailed",
        "warning",
        {"matriarch_backup_last_failure_timestamp_seconds": Value(-3599, 60)},
        {"matriarch_backup_last_failure_timestamp_seconds": Value(-3600, 60)},
        "A backup of prod/orders failed within the last hour.",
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
        {"matriarch_backup_schedule_stalled": YES},
        {"matriarch_backup_schedule_stalled": NO},
        "Backups of prod/orders are failing, overdue or have never run.",
        what="no-such-cluster",
    ),
    Case(
        "MatriarchBackupUnhealthy",
        "critical",
        {"matriarch_backup_unhealthy": YES},
        {"matriarch_backup_unhealthy": YES, condition("Hibernated", "True", "Hibernated"): YES},
        "Backups of prod/orders are failing, overdue or have never run.",
        what="hibernated",
    ),
    _flag(
        "MatriarchBackupKeyGone",
        "critical",
        "matriarch_backup_key_gone",
        "A backup encryption key of prod/orders is missing from its Secret.",
    ),
    _not_archived("", {**SERVES, _NO_STORE: YES}, {"matriarch_wal_archive_failing": NO}),
    _not_archived("no-word", {**SERVES, _NO_WORD: YES}, {**GONE, **RESTORED, _NO_WORD: YES}),
    _not_archived(
        "restored-by-sql", {**SERVES, **RESTORED, _NO_STORE: YES}, {_NO_WORD: YES, "matriarch_cluster_new": YES}
    ),
    Case(
        "MatriarchWalArchiveBehind",
        "warning",
        {"matriarch_wal_archive_oldest_pending_seconds": Value(301)},
        {"matriarch_wal_archive_oldest_pending_seconds": Value(300)},
        "WAL archiving for prod/orders is more than five minutes behind.",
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
        {"matriarch_wal_summaries_behind_bytes": Value((256 << 20) + 1)},
        {"matriarch_wal_summaries_behind_bytes": Value(256 << 20)},
        "The WAL summarizer of an instance of prod/orders has been over 256 MiB behind for 30 minutes.",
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
        {"matriarch_wal_expiry_frozen_seconds": Value(259201), "matriarch_backup_store_look_failures": NO},
        {"matriarch_wal_expiry_frozen_seconds": Value(259200), "matriarch_backup_store_look_failures": NO},
        "Old WAL of prod/orders is not being deleted, or its store cannot be checked.",
        what="in-doubt",
    ),
    Case(
        "MatriarchWalExpiryFrozen",
        "warning",
        {"matriarch_wal_expiry_frozen_seconds": NO, "matriarch_backup_store_look_failures": Value(3)},
        {"matriarch_wal_expiry_frozen_seconds": NO, "matriarch_backup_store_look_failures": Value(2)},
        "Old WAL of prod/orders is not being deleted, or its store cannot be checked.",
        what="not-seen",
    ),
    Case(
        "MatriarchWalExpiryFrozen",
        "warning",
        {"matriarch_wal_expiry_frozen_seconds": Value(259201), "matriarch_backup_store_look_failures": Value(3)},
        {"matriarch_wal_expiry_frozen_seconds": Value(259200), "matriarch_backup_store_look_failures": Value(2)},
        "Old WAL of prod/orders is not being deleted, or its store cannot be checked.",
        what="both-and-still-one-alert",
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
