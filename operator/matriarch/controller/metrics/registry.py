"""Collect the metrics of the controller, the clusters and their backups, and render them for Prometheus."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from prometheus_client import Metric, generate_latest

from matriarch.controller.metrics.cluster import ClusterMetrics, Place
from matriarch.controller.queue import Key

FORMAT = "text/plain; version=0.0.4; charset=utf-8"
"""The content type of `Metrics.text`. Prometheus 3 rejects a response that does not declare its format."""
HELP: Mapping[str, str] = {
    "matriarch_controller_active": "1 on the active controller replica, 0 on standby replicas.",
    "matriarch_controller_active_since_timestamp_seconds": "Unix time at which this controller became the leader.",
    "matriarch_controller_events_total": "Watch events seen, by kind.",
    "matriarch_controller_oldest_reconcile_seconds": "Age of the oldest running reconcile.",
    "matriarch_controller_queue_length": "Resources waiting for a reconcile.",
    "matriarch_controller_reconciles_total": "Reconciles by kind and result (ok, conflict, unavailable, error).",
    "matriarch_reconcile_failing_seconds": "Time for which every reconcile of a resource has failed.",
    "matriarch_cluster_condition": "1 for each condition of a DatabaseCluster, labelled with its status and reason.",
    "matriarch_cluster_creation_timestamp_seconds": "Unix time at which a DatabaseCluster was created.",
    "matriarch_cluster_epoch": "Epoch of the cluster; increases whenever an instance becomes primary.",
    "matriarch_cluster_instances_ready": "Instances of a DatabaseCluster that are ready.",
    "matriarch_cluster_instances_wanted": "Instances requested in the spec.",
    "matriarch_cluster_members": "Writers, or the coordinator and shards, of a multi-primary or sharded cluster.",
    "matriarch_cluster_members_ready": "Members that are ready, and neither joining nor leaving.",
    "matriarch_writer_clock_skew_seconds": "Largest difference between the clocks of two writers.",
    "matriarch_writer_comparison_timestamp_seconds": "When the writers were last compared.",
    "matriarch_writer_divergent_rows": "Rows that differed between writers in the last comparison.",
    "matriarch_writer_orphaned_rows": "Rows that violated a foreign key in the last comparison.",
    "matriarch_writer_conflicts": "Conflicts that the writers have resolved.",
    "matriarch_writer_lag_seconds": "Largest lag of replication between writers.",
    "matriarch_writer_links_down": "Replication links between writers that are down.",
    "matriarch_cluster_monitoring_enabled": "1 if the instances of a DatabaseCluster should export metrics.",
    "matriarch_cluster_new": "1 until a DatabaseCluster accepts clients for the first time.",
    "matriarch_cluster_replica_lag_seconds": "Largest replay lag of any replica, excluding delayed replicas.",
    "matriarch_backup_failed": "Failed Backups that have not been deleted.",
    "matriarch_backup_key_gone": "1 if the encryption key of a retained backup is missing from its Secret.",
    "matriarch_backup_last_failure_timestamp_seconds": "Unix time at which the newest failed backup ended.",
    "matriarch_backup_last_success_timestamp_seconds": "Unix time at which the newest complete backup ended.",
    "matriarch_backup_running": "Backups in progress.",
    "matriarch_backup_schedule_stalled": "1 if a schedule takes no backups until it is corrected.",
    "matriarch_backup_store_look_failures": "Highest number of consecutive failed checks of any store.",
    "matriarch_backup_store_lost": "1 if a store has lost backups or WAL.",
    "matriarch_backup_unhealthy": "1 if the condition BackupHealthy is False.",
    "matriarch_wal_archive_failing": "1 if the condition ArchivingWal is not True.",
    "matriarch_wal_archive_last_stored_timestamp_seconds": "Unix time of the newest archived WAL file or idle record.",
    "matriarch_wal_archive_oldest_pending_seconds": "Time for which the oldest pending WAL file has waited.",
    "matriarch_wal_archive_pending_files": "Completed WAL files that are not archived yet.",
    "matriarch_wal_archive_gap": "1 if the WAL archive has a gap and no physical backup was taken after it.",
    "matriarch_wal_expiry_frozen_seconds": "Time for which the expiry of old WAL has been blocked; 0 if it is not.",
    "matriarch_wal_summaries_behind_bytes": "Largest amount of WAL not yet summarized on any instance.",
    "matriarch_drill_check_seconds": "Duration of the checks in the latest successful drill.",
    "matriarch_drill_download_seconds": "Duration of the download in the latest successful drill.",
    "matriarch_drill_failed": "1 if the latest drill failed.",
    "matriarch_drill_last_success_timestamp_seconds": "Unix time at which the latest successful drill ended.",
    "matriarch_drill_overdue": "1 if a scheduled drill is overdue.",
    "matriarch_drill_replay_seconds": "Duration of WAL replay in the latest successful drill.",
    "matriarch_drill_rpo_seconds": "Data loss window (RPO) measured by the latest successful drill.",
    "matriarch_drill_rto_seconds": "Time until the data was usable (RTO) in the latest successful drill.",
    "matriarch_import_blocked": "1 if an Import has not reached its stage, and is not copying or switching.",
    "matriarch_import_lag_bytes": "WAL of an Import's writable side that the other side has not confirmed.",
    "matriarch_import_retained_wal_bytes": "WAL that the slot of an Import retains.",
    "matriarch_import_retained_wal_limit_bytes": "Retained WAL at which an Import drops its slot.",
    "matriarch_migration_failed": "1 if a Migration has stopped and needs manual intervention.",
    "matriarch_migration_pending": "Migrations that are not applied yet. At least 1 until a release has ended.",
    "matriarch_search_lag_bytes": "WAL that the worker of a SearchIndex has not confirmed.",
    "matriarch_search_lag_seconds": "Time for which a search index may have lacked a committed change.",
    "matriarch_search_rejected_documents": "Rows that are missing from a search index because it rejected them.",
    "matriarch_search_retained_wal_bytes": "WAL that the slot of a SearchIndex retains.",
    "matriarch_objective_rpo_seconds": "The RPO set in the spec.",
    "matriarch_objective_rto_seconds": "The RTO set in the spec.",
    "matriarch_objectives_missed": "1 if the condition ObjectivesMet is False.",
    "matriarch_rpo_exposure_seconds": "Data loss window if the cluster and its volumes were lost now.",
}
"""The help text of each metric. Add a line for every new metric; one without a line is still exported."""

_Sample = tuple[dict[str, str], float]  # labels and value
_LabelValues = TypeVar("_LabelValues", bound=tuple[str, ...])


@dataclass(slots=True)
class Metrics:
    """The metrics of this process. Counters start at zero when the process starts."""

    reconciles: Counter[tuple[str, str]] = field(default_factory=Counter)
    """By kind and result (ok, conflict, unavailable, error)."""
    events: Counter[str] = field(default_factory=Counter)
    """Watch events seen, by kind."""
    clusters: dict[tuple[str, str], dict[str, float]] = field(default_factory=dict)
    """Backup gauges by namespace and cluster, then by metric name. They are refreshed once a minute."""

    schedules: dict[tuple[str, str, str], dict[str, float]] = field(default_factory=dict)
    """Gauges for stalled schedules and for drills, by namespace, cluster and schedule."""

    migrations: dict[tuple[str, str, str], dict[str, float]] = field(default_factory=dict)
    """Gauges by namespace, cluster and Migration."""

    search_indexes: dict[tuple[str, str, str], dict[str, float]] = field(default_factory=dict)
    """Gauges by namespace, cluster and SearchIndex."""

    imports: dict[tuple[str, str, str], dict[str, float]] = field(default_factory=dict)
    """Gauges by namespace, target cluster and Import."""

    seen: dict[Place, ClusterMetrics] = field(default_factory=dict)
    """The metrics of every DatabaseCluster, from its last watch event.

    The watch thread writes them, so they stay current even while all workers are busy.
    """

    progress: dict[Place, dict[str, float]] = field(default_factory=dict)
    """Newer values for gauges in `seen` and `clusters`, from health checks. A large fleet has older statuses."""

    def forget_missing(self, before: Mapping[Place, ClusterMetrics], existing: Container[Place]) -> None:
        """Drop the metrics of clusters that were deleted while the watch was disconnected, which causes no event.

        `existing` is the result of a list request, and `before` is a copy of `seen` from just before that request.
        Entries that changed since then are newer than the list, and are kept.
        """
        for place, cluster in before.items():
            if place not in existing and self.seen.get(place) is cluster:
                self.seen.pop(place, None)

    def forget_schedule(self, namespace: str, name: str) -> None:
        forget(self.schedules, namespace, name)

    def text(self, gauges: dict[str, float], failing: Mapping[Key, float]) -> str:
        """Render all metrics.

        `gauges` holds current values by metric name, and `failing` the seconds for which each key has been failing.
        """
        return generate_latest(_Scrape(list(self._families(gauges, failing)))).decode()

    def _newest(self, place: Place, gauges: Mapping[str, float]) -> dict[str, float]:
        newer = self.progress.get(place, {})
        return {name: newer.get(name, value) for name, value in gauges.items()}

    def _families(self, gauges: dict[str, float], failing: Mapping[Key, float]) -> Iterator[Metric]:
        yield _family(
            "matriarch_controller_reconciles_total",
            (({"kind": kind, "result": result}, n) for (kind, result), n in sorted(self.reconciles.items())),
            "counter",
        )
        yield _family(
            "matriarch_controller_events_total",
            (({"kind": kind}, n) for kind, n in sorted(self.events.items())),
            "counter",
        )
        yield from _gauges((), {(): gauges})
        yield _family(
            "matriarch_reconcile_failing_seconds",
            (
                ({"kind": kind, "namespace": namespace, "name": name}, seconds)
                for (kind, namespace, name), seconds in sorted(failing.items())
            ),
        )
        seen = sorted(self.seen.copy().items())  # copied first, because the watch thread writes to it
        yield _family(
            "matriarch_cluster_condition",
            (
                ({"namespace": place[0], "cluster": place[1], "type": kind, "status": status, "reason": reason}, 1)
                for place, cluster in seen
                for kind, status, reason in cluster.conditions
            ),
        )
        yield from _gauges(("namespace", "cluster"), {place: self._newest(place, c.gauges) for place, c in seen})
        yield from _gauges(("namespace", "cluster"), {p: self._newest(p, found) for p, found in self.clusters.items()})
        yield from _gauges(("namespace", "cluster", "schedule"), self.schedules)
        yield from _gauges(("namespace", "cluster", "migration"), self.migrations)
        yield from _gauges(("namespace", "cluster", "search_index"), self.search_indexes)
        yield from _gauges(("namespace", "cluster", "import"), self.imports)


@dataclass(frozen=True, slots=True)
class _Scrape:
    """The metrics of one request, as a collector for prometheus_client."""

    families: list[Metric]

    def collect(self) -> list[Metric]:
        return self.families


def forget(gauges: dict[tuple[str, str, str], dict[str, float]], namespace: str, name: str) -> None:
    """Drop a resource's gauges for all clusters. Its cluster is unknown once it is deleted or changed."""
    for key in [k for k in gauges if (k[0], k[2]) == (namespace, name)]:
        del gauges[key]


def _gauges(labels: tuple[str, ...], values: Mapping[_LabelValues, Mapping[str, float]]) -> Iterator[Metric]:
    """Regroup gauges from "by label values, then by name" into one family per name."""
    rows = [(dict(zip(labels, key, strict=True)), values[key]) for key in sorted(values)]
    for name in sorted({name for _, gauges in rows for name in gauges}):
        yield _family(name, ((labelled, gauges[name]) for labelled, gauges in rows if name in gauges))


def _family(name: str, samples: Iterable[_Sample], kind: str = "gauge") -> Metric:
    # prometheus_client names a counter's family without the suffix of its samples.
    family = Metric(name.removesuffix("_total") if kind == "counter" else name, HELP.get(name, ""), kind)
    for labels, value in samples:
        family.add_sample(name, labels, value)
    return family


METRICS = Metrics()
