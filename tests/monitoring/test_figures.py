"""Test that Prometheus accepts the controller's real metrics, and that the alert rules match them."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta
from typing import Any

import aiohttp
import pytest
import yaml

from dev.host import PROJECT
from dev.machine.ports import free_port
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.backup import objectives
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.event_handlers import EventHandlers
from matriarch.controller.health import Health
from matriarch.controller.metrics import backup as metrics_backup
from matriarch.controller.metrics import cluster as metrics_cluster
from matriarch.controller.metrics.registry import FORMAT, METRICS, Metrics
from matriarch.controller.migration.status import migration_gauges
from matriarch.controller.online_import.status import import_gauges
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.schedule import drill_status
from matriarch.controller.search.status import search_gauges
from matriarch.decide.cluster.hibernation import HIBERNATED
from matriarch.decide.conditions import hibernation_conditions
from matriarch.decide.objects import rfc3339
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.reports.metrics import HELP
from matriarch.sql.replication import LogicalSlot
from tests.monitoring.cases import RESOURCE
from tests.monitoring.database_cases import DATABASE_CASES
from tests.monitoring.engine import (
    Engine,
    Object,
    alerting_rules,
    expect_alerts,
    firing_alert,
    input_series,
    metric_names,
)

NOW = datetime(2026, 11, 25, 12, tzinfo=UTC)
HOUR = timedelta(hours=1)
SLOT = LogicalSlot(active_pid=1, is_ready=True, is_lost=False, is_local=True, lag_bytes=0, retained_bytes=0)
CONDITIONS = {
    "orders": {
        "Available": ("True", "PrimaryServes"),
        "FollowsSource": ("False", "NoStream"),
        "PossibleLoss": ("True", "AsyncFailover"),
        "PoolerAvailable": ("False", "NoPod"),
        "PrimarySlow": ("True", "CpuLimited"),
        "ReplicasHealthy": ("False", "NoStream"),
        "Shipping": ("False", "ShippingFailed"),
        "Stalled": ("True", "CertificatesUnreadable"),
        "SyncDegraded": ("True", "Alone"),
        "VolumePressure": ("True", "SeeMessage"),
        "VolumesExpanded": ("False", "VolumeNotGrown"),
        "TablesProtected": ("False", "TableMissing"),
        "Maintained": ("False", "TaskFailed"),
    },
    "billing": {
        "Available": ("True", "PrimaryServes"),
        "FollowsSource": ("True", "Streaming"),
        "PoolerAvailable": ("True", "PodsReady"),
        "ReplicasHealthy": ("True", "NothingFound"),
        "SyncDegraded": ("False", "Synchronous"),
    },
    "lost": {
        "Available": ("False", "QuorumLost"),
        "PoolerAvailable": ("True", "PodsReady"),
        "SyncDegraded": ("True", "Alone"),
    },
}
"""`orders` has every fault that is possible while a primary serves. `lost` has no primary."""
STATUS_RULES = [rule for rule in alerting_rules() if rule.alert not in {case.alert for case in DATABASE_CASES}]
"""The rules that one scrape of the controller can fire."""
_SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
_LABEL = re.compile(r'(\w+)="([^"]*)"')


@pytest.fixture
async def exported(monkeypatch: pytest.MonkeyPatch) -> str:
    """Scrape an active controller with a healthy cluster, an unhealthy one and one without a primary."""
    for name in ("reconciles", "events", "clusters", "schedules", "migrations", "search_indexes", "imports", "seen"):
        monkeypatch.setattr(METRICS, name, type(getattr(METRICS, name))())
    METRICS.reconciles["DatabaseCluster", "ok"] += 1
    METRICS.events["Pod"] += 1
    for name, healthy in (("orders", False), ("billing", True)):
        METRICS.clusters["prod", name] = _cluster_gauges(name, healthy=healthy)
        METRICS.schedules["prod", name, "nightly"] = _schedule_gauges(healthy=healthy)
        METRICS.migrations["prod", name, "shop"] = migration_gauges(
            {"phase": "Complete" if healthy else "Failed", "history": {"pendingCount": 0 if healthy else 2}}
        )
        index = {"rejectedDocuments": 0} if healthy else {"rejectedDocuments": 3, "behindSince": rfc3339(NOW - HOUR)}
        METRICS.search_indexes["prod", name, "items"] = search_gauges(index, "Streaming", SLOT, NOW)
        following = {"phase": "Following", "lagBytes": 0, "retainedWalBytes": 0 if healthy else 900 << 20}
        verdict = Verdict(Readiness.READY if healthy else Readiness.STALLED, "Following", "")
        METRICS.imports["prod", name, "shop"] = import_gauges(following, verdict, "1Gi")
    feed = EventHandlers(lambda key, seconds: None, ["DatabaseCluster"], ("", ""))
    for name, conditions in CONDITIONS.items():
        await feed._resource({"type": "MODIFIED"}, _cluster_resource(name, conditions))
    await feed._resource({"type": "MODIFIED"}, _writers())
    queue = WorkQueue()
    for name, healthy in (("shop", False), ("other", True)):
        key = Key("Restore", "prod", name)
        queue.retry(key)
        queue._failing[key] -= 901  # it has been failing for just over 15 minutes
        if healthy:
            queue.forget(key)
    health = Health(queue, active=True)
    port = free_port("127.0.0.1")
    await health.serve(port)
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://127.0.0.1:{port}/metrics") as answer,
        ):
            assert answer.headers["Content-Type"] == FORMAT
            return await answer.text()
    finally:
        await health.close()


def test_prometheus_accepts_exported_metrics(engine: Engine, exported: str) -> None:
    result = engine.run("check", "metrics", text=exported)
    assert (result.returncode, result.stdout, result.stderr) == (0, "", ""), exported


def test_every_metric_has_help_text(exported: str) -> None:
    names = {name for name, _, _ in _samples(exported)}
    assert names == set(HELP), "a metric is missing from HELP, or this test does not produce it"


def test_rules_use_only_exported_metrics_and_labels(exported: str) -> None:
    labels = {name: set(found) for name, found, _ in _samples(exported)}
    for rule in STATUS_RULES:
        used = metric_names(rule.spec["expr"])
        assert used
        assert used <= set(labels), rule.alert
        by_clauses = re.findall(r"by \(([^)]*)\)", rule.spec["expr"])
        grouped = {label for clause in by_clauses for label in re.split(r",\s*", clause)}
        referenced = set(re.findall(r"\$labels\.(\w+)", json.dumps(rule.spec["annotations"])))
        assert referenced <= grouped, rule.alert
        assert all(grouped <= labels[name] for name in used), rule.alert


def test_every_alert_fires_only_for_the_unhealthy_cluster(engine: Engine, exported: str) -> None:
    """The rules are evaluated on the real scrape, repeated every minute."""
    length = max(rule.after for rule in STATUS_RULES) + 5
    inputs = []
    for name, labels, text in _samples(exported):
        value = float(text)
        if name.endswith("_timestamp_seconds"):
            value -= int(NOW.timestamp())  # promtool's clock begins at 0
        inputs.append(input_series(name, {**labels, "pod": "matriarch-a"}, f"{value:.10g}+0x{length}"))
    expected = []
    for rule in STATUS_RULES:
        alert_labels = {"namespace": "prod", "cluster": "orders"}
        if rule.alert == "MatriarchClusterUnavailable":
            alert_labels["cluster"] = "lost"
        if "matriarch_writer_" in rule.spec["expr"]:
            alert_labels["cluster"] = "writers"
        if ", schedule)" in rule.spec["expr"]:
            alert_labels["schedule"] = "nightly"
        if ", migration)" in rule.spec["expr"]:
            alert_labels["migration"] = "shop"
        if "kind" in rule.spec["expr"]:
            alert_labels = dict(RESOURCE)
        annotations = {key: _expand_labels(text, alert_labels) for key, text in rule.spec["annotations"].items()}
        of_controller = rule.alert in ("MatriarchMetricsAbsent", "MatriarchControllerRestarts")
        alerts = [] if of_controller else [firing_alert({**alert_labels, **rule.spec["labels"]}, annotations)]
        expected.append(expect_alerts(rule.alert, rule.after + 1, *alerts))
    engine.judge("exported", [{"interval": "1m", "input_series": inputs, "alert_rule_test": expected}])


def test_cluster_without_status_raises_no_alert(engine: Engine) -> None:
    gauges = {**metrics_backup.backup_gauges({}, {}, []), **metrics_cluster.cluster_gauges({}).gauges}
    assert drill_status.drill_gauges({}, asked=True, overdue=False) == {}
    inputs = [input_series(n, {"namespace": "prod", "cluster": "new"}, f"{value}+0x90") for n, value in gauges.items()]
    inputs.append(input_series("matriarch_controller_active", {}, "1+0x90"))
    quiet = [expect_alerts(rule.alert, 90) for rule in alerting_rules()]
    engine.judge("nothing", [{"interval": "1m", "input_series": inputs, "alert_rule_test": quiet}])


def test_a_hibernated_cluster_raises_no_alert(engine: Engine) -> None:
    stopped = hibernation_conditions(HIBERNATED, stopped=True)
    resource = _cluster_resource(
        "orders", {c.type: (c.status, c.reason) for c in stopped} | {"BackupHealthy": ("False", "NoBackup")}
    )
    resource["metadata"]["creationTimestamp"] = "1969-01-01T00:00:00Z"
    resource["status"] |= {"readyInstances": 0, "instanceStatuses": []}
    metrics = Metrics(seen={("prod", "orders"): metrics_cluster.cluster_gauges(resource)})
    scrape = metrics.text({"matriarch_controller_active": 1}, {})
    inputs = [input_series(name, labels, f"{float(value):.0f}+0x90") for name, labels, value in _samples(scrape)]
    quiet = [expect_alerts(rule.alert, 90) for rule in alerting_rules()]
    engine.judge("hibernated", [{"interval": "1m", "input_series": inputs, "alert_rule_test": quiet}])


def _cluster_resource(name: str, conditions: dict[str, tuple[str, str]]) -> Object:
    entries = [{"type": kind, "status": status, "reason": reason} for kind, (status, reason) in conditions.items()]
    return {
        "kind": "DatabaseCluster",
        "metadata": {"namespace": "prod", "name": name, "creationTimestamp": rfc3339(NOW)},
        "spec": {"instances": 3},
        "status": {
            "conditions": entries,
            "systemIdentifier": "7",
            "readyInstances": 1,
            "leadership": {"epoch": 4},
            "instanceStatuses": [{"name": f"{name}-2", "lagSeconds": 900 if name == "orders" else 0}],
        },
    }


def _writers() -> Object:
    """Return a multi-primary cluster with a broken link, divergent rows and an orphan."""
    resource = _cluster_resource("writers", {})
    resource["status"] |= {
        "topology": {"members": [{"ready": True, "state": "Active"}] * 2, "links": [{"up": False}, {"up": True}]},
        "comparison": {"result": {"comparedAt": rfc3339(NOW), "divergentRows": 2, "orphanedRows": 1}},
    }
    return resource


def _cluster_gauges(name: str, *, healthy: bool) -> dict[str, float]:
    """Compute a cluster's gauges as the controller does, from realistic statuses."""
    ended = NOW - HOUR if healthy else NOW - 48 * HOUR
    archiving = {"type": "ArchivingWal", "status": str(healthy), "reason": "X", "lastTransitionTime": rfc3339(ended)}
    status: Object = {
        "systemIdentifier": "1",
        "conditions": [archiving],
        "walArchive": {
            "pending": 0 if healthy else 9,
            "oldestPendingSeconds": 0 if healthy else 900,
            "lastStoredAt": rfc3339(ended),
        },
        "instanceStatuses": [
            {"name": f"{name}-1", "summariesBehindBytes": 0},
            {"name": f"{name}-2", "summariesBehindBytes": 0 if healthy else 1 << 30},
            {"name": f"{name}-3"},
        ],
    }
    gap = {"since": rfc3339(NOW - HOUR), "lacking": "000000010000000000000007 is missing."}
    wal: Object = {} if healthy else {"frozenSince": rfc3339(NOW - 96 * HOUR), "gaps": [gap]}
    summary: Object = {
        "lastSuccessAt": rfc3339(ended),
        "lastFailureAt": rfc3339(NOW - 50 * HOUR if healthy else NOW),
        "stores": [{"name": "offsite", "lost": [] if healthy else ["x"], "failures": 0 if healthy else 4, "wal": wal}],
    }
    location = {"store": _resource()["spec"]["backup"]["stores"][0], "folder": f"prod/{name}-1"}
    backup = {
        "metadata": {"name": "one"},
        "spec": {"cluster": name, "method": "physical"},
        "status": {"phase": "Complete", "startedAt": rfc3339(ended), "finishedAt": rfc3339(ended), **location},
    }
    backup_condition = ("True", "BackedUp") if healthy else ("False", "Overdue")
    found = metrics_backup.backup_gauges(
        status, summary, [backup], backup_condition, NOW, key_gone=not healthy, recovery_point=ended
    )
    return {**found, **objectives.evaluate_objectives(_backup_context(name, status, backup, healthy=healthy)).figures}


def _schedule_gauges(*, healthy: bool) -> dict[str, float]:
    stalled = {"matriarch_backup_schedule_stalled": float(not healthy)}
    return {**drill_status.drill_gauges(_drills(healthy=healthy), asked=True, overdue=not healthy), **stalled}


def _drills(*, healthy: bool) -> Object:
    good: Object = {
        "result": "Passed",
        "finishedAt": rfc3339(NOW - HOUR),
        "downloadSeconds": 3.5,
        "replaySeconds": 9.0,
        "checkSeconds": 2.0,
        "rtoSeconds": 12.5,
        "rpoSeconds": 41.0,
    }
    failed = {"result": "Failed", "reason": "WalMissing", "finishedAt": rfc3339(NOW)}
    return {"lastDrill": good if healthy else failed, "drills": [good] if healthy else [failed, good]}


def _resource() -> Object:
    found: Object = yaml.safe_load((PROJECT / "manifests/samples/cluster-gcs.yaml").read_text())
    found["spec"]["objectives"] = {"rpo": "user-data", "rto": "important"}
    return found


def _backup_context(name: str, status: Object, backup: Object, *, healthy: bool) -> BackupContext:
    resource = _resource() | {"metadata": {"name": name, "namespace": "prod"}, "status": status}
    cluster = DatabaseCluster.model_validate(resource)
    schedule = {"metadata": {"name": "nightly"}, "spec": {"cluster": name}, "status": _drills(healthy=healthy)}
    return BackupContext(
        namespace="prod",
        name=name,
        now=NOW,
        cluster_object=resource,
        cluster=cluster,
        defaults=fill(name, cluster.spec),
        backups=(backup,),
        restores=(),
        schedules=(schedule,),
        proven=(),
    )


def _samples(text: str) -> list[tuple[str, dict[str, str], str]]:
    """Parse a scrape into (name, labels, value) tuples. Every line must be a sample or a comment."""
    found: list[tuple[str, dict[str, str], str]] = []
    for line in text.splitlines():
        if not line.startswith("#"):
            match = _SAMPLE.fullmatch(line)
            assert match, line
            found.append((match[1], dict(_LABEL.findall(match[2] or "")), match[3]))
    return found


def _expand_labels(text: str, labels: dict[str, Any]) -> str:
    return re.sub(r"\{\{ \$labels\.(\w+) \}\}", lambda m: str(labels[m[1]]), text)
