"""The production sample works as it is. Only the store's address, the Secrets and the time of maintenance are set."""

import pytest

from bench.availability.production import ProductionSample
from dev.clients.kubectl import has_condition, wait
from matriarch.common.units import quantity
from tests.e2e.operations import pick_replica, run_drill, run_maintain

pytestmark = pytest.mark.timeout(1200)

TIMEOUT = 420
ALLOCATABLE = {"cpu": "1500m", "memory": "2560Mi"}  # of 2 CPUs and 4 GiB, after the kubelet's reserve and DaemonSets


def total_requests(pod_spec, resource):
    return sum(quantity(container["resources"]["requests"][resource]) for container in pod_spec["containers"])


def test_the_production_sample(kube_cluster, kubectl, namespace):
    sample = ProductionSample(kube_cluster, namespace)
    manifests = sample.apply()
    cluster = sample.cluster
    cluster.wait_ready(timeout=TIMEOUT)
    for name in ("PoolerAvailable", "ArchivingWal"):
        wait(name, lambda name=name: has_condition(cluster.get(), name), timeout=TIMEOUT, show=cluster.describe)
    assert len({cluster.node_of(f"orders-{n}") for n in (1, 2, 3)}) == 3

    pooled = sample.database()
    pooled.execute("CREATE TABLE item AS SELECT generate_series(1, 1000) AS id")
    assert pooled.value("SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == "TLSv1.3"

    def schedule():
        return kubectl.require("backupschedule", "orders-nightly", namespace)

    def show():
        return str(schedule()["status"])

    wait("the first backup", lambda: schedule()["status"].get("lastSuccess"), timeout=TIMEOUT, show=show)
    run_drill(kubectl, namespace, "orders-nightly")
    wait("a passed drill", lambda: has_condition(schedule(), "Restorable"), timeout=60, show=show)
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

    # A rolling update must finish although every node already has a pooler that requires a node of its own.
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
