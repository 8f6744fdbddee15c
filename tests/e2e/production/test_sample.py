"""The production sample works as it is. Only the store's address, the Secrets and the time of maintenance are set.

It is applied inside its maintenance window, with the samples that extend it, and raises no alarm. Neither does
planned work.
"""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest

from bench.availability.production import ProductionSample
from dev.clients.kubectl import has_condition, wait
from dev.host import PROJECT
from matriarch.common.units import quantity
from matriarch.decide.health.cluster import assess_cluster
from tests.e2e.operations import pick_replica, run_maintain
from tests.e2e.production.alarms import forbidding_critical_problems

pytestmark = pytest.mark.timeout(1200)

TIMEOUT = 420
QUIET_AFTER = 180  # seconds
EXTENDING = (
    "roles",
    "database",
    "database-age",
    "database-timescaledb",
    "migration-sql",
    "network-policy",
    "schedule-retention",
)
ALLOCATABLE = {"cpu": "1500m", "memory": "2560Mi"}  # of 2 CPUs and 4 GiB, after the kubelet's reserve and DaemonSets


def total_requests(pod_spec, resource):
    return sum(quantity(container["resources"]["requests"][resource]) for container in pod_spec["containers"])


def test_the_production_sample(kube_cluster, namespace):
    sample = ProductionSample(kube_cluster, namespace)
    with forbidding_critical_problems(sample.cluster):
        applied_at = time.monotonic()
        manifests = sample.apply(is_window_open=True)
        extend(sample.cluster)
        check_nothing_is_reported(sample.cluster, applied_at + QUIET_AFTER)
        check_features(sample, manifests)
        scale_roll_and_hibernate(sample.cluster)
    spread_poolers(sample.cluster)


def extend(cluster):
    password = "--from-literal=password=only-for-this-test"
    cluster.kubectl.run("create", "secret", "generic", "billing-password", password, "-n", cluster.namespace)
    files = [PROJECT / f"manifests/samples/{name}.yaml" for name in EXTENDING]
    cluster.kubectl.apply(*files, namespace=cluster.namespace)


def check_nothing_is_reported(cluster, not_before):
    kubectl = cluster.kubectl
    namespace = cluster.namespace

    def maintenance():
        return kubectl.require("maintenanceschedule", "orders", namespace).get("status", {})

    def is_maintained():
        return maintenance().get("lastWindow") and time.monotonic() > not_before

    wait("the first maintenance", is_maintained, timeout=TIMEOUT, poll=2, show=lambda: str(maintenance()))
    assert {task["outcome"] for task in maintenance()["tasks"]} <= {"done", "skipped"}
    assessment = assess_cluster(cluster.get(), datetime.now(UTC))
    assert assessment.problems == ()
    assert assessment.restore_proved_at is not None
    assert [
        pod["metadata"]["name"] for pod in kubectl.list("pod", namespace) if pod["status"]["phase"] == "Failed"
    ] == []
    # Kubernetes itself warns of probes and Pods that wait while they start.
    events = [e for e in kubectl.list("event", namespace) if "matriarch" in e["involvedObject"].get("apiVersion", "")]
    assert {event["reason"] for event in events if event["type"] == "Warning"} <= {"MaintenanceNeedsAttention"}
    # That Event may report only the tests' image, whose packages can be older than a release allows.
    stored = kubectl.require("configmap", maintenance()["reports"][0]["configMap"], namespace)
    findings = [finding for task in json.loads(stored["data"]["report.json"])["tasks"] for finding in task["findings"]]
    assert [
        finding for finding in findings if finding["severity"] != "info" and finding["id"] != "outdated-vector"
    ] == []

    assert kubectl.require("databaserole", "orders-owner", namespace)["status"]["secret"] == "orders-app"
    for database in kubectl.list("database", namespace):
        assert has_condition(database, "Ready")
        assert database["status"]["owner"] == cluster.status()["effective"]["owner"]


def check_features(sample, manifests):
    cluster = sample.cluster
    kubectl = cluster.kubectl
    namespace = cluster.namespace
    for name in ("PoolerAvailable", "ArchivingWal"):
        wait(name, lambda name=name: has_condition(cluster.get(), name), timeout=TIMEOUT, show=cluster.describe)
    assert len({cluster.node_of(f"orders-{n}") for n in (1, 2, 3)}) == 3

    pooled = sample.database()
    pooled.execute("CREATE TABLE item AS SELECT generate_series(1, 1000) AS id")
    assert pooled.value("SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == "TLSv1.3"

    assert [task["outcome"] for task in run_maintain(cluster, "--task", "analyze")["tasks"]] == ["done"]

    instance = cluster.pod("orders-1")["spec"]
    pooler = kubectl.require("deployment", "orders-pooler-rw", namespace)["spec"]["template"]["spec"]
    drill_pod = kubectl.list("job", namespace, "matriarch.dev/job=drill")[0]["spec"]["template"]["spec"]
    fullest_node = (instance, pooler, pooler, drill_pod)
    for resource, allocatable in ALLOCATABLE.items():
        assert sum(total_requests(pod, resource) for pod in fullest_node) <= quantity(allocatable)
    affinity = manifests["DatabaseCluster"]["spec"]["scheduling"]["nodeAffinity"]
    assert all(pod["affinity"]["nodeAffinity"] == affinity for pod in fullest_node)

    target = pick_replica(cluster)
    cluster.hand_over(target)
    cluster.wait_primary(target)
    assert pooled.value("WITH gone AS (DELETE FROM item RETURNING id) SELECT count(*) FROM gone") == 1000


def scale_roll_and_hibernate(cluster):
    for change in ({"instances": 2}, {"instances": 3}, {"resources": {"requests": {"cpu": "400m"}}}):
        cluster.patch(change)
        cluster.wait_ready(timeout=TIMEOUT)

    cluster.patch({"hibernate": True})
    wait("hibernation", lambda: has_condition(cluster.get(), "Hibernated"), timeout=TIMEOUT, show=cluster.describe)
    later = assess_cluster(cluster.get(), datetime.now(UTC) + timedelta(minutes=10))
    assert later.recoverable_until > cluster.status()["backup"]["coveredUntil"]
    assert later.loss_seconds < 180
    assert [problem for problem in later.problems if problem.severity == "critical"] == []
    cluster.patch({"hibernate": False})
    cluster.wait_ready(timeout=TIMEOUT)


def spread_poolers(cluster):
    """A rolling update must finish although every node already has a pooler that requires a node of its own."""
    kubectl = cluster.kubectl
    namespace = cluster.namespace
    scheduling = {"spread": [{"topologyKey": "kubernetes.io/hostname", "rule": "required"}]}
    cluster.patch({"pooler": {"instances": 3, "scheduling": scheduling}})
    wait(
        "three poolers",
        lambda: kubectl.require("deployment", "orders-pooler-rw", namespace)["spec"]["replicas"] == 3,
        timeout=60,
    )
    for action in ("status", "restart", "status"):
        kubectl.run("rollout", action, "-n", namespace, "deployment/orders-pooler-rw", timeout=TIMEOUT)
    poolers = kubectl.list("pod", namespace, "matriarch.dev/pooler-of=orders")
    assert len({pod["spec"]["nodeName"] for pod in poolers if "deletionTimestamp" not in pod["metadata"]}) == 3
