"""Collect the metrics of the controller, the clusters and their backups, and render them for Prometheus."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from prometheus_client import Metric, generate_latest

from matriarch.controller.metrics.cluster import ClusterMetrics, Place
from matriarch.controller.queue import Key
from matriarch.reports.metrics import HELP

FORMAT = "text/plain; version=0.0.4; charset=utf-8"
"""The content type of `Metrics.text`. Prometheus 3 rejects a response that does not declare its format."""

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
