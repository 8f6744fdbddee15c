"""Delete the production sample with its namespace, and rebuild it from the same manifests.

The first rebuild forces an empty instance onto the node of the restored volume. Each later one restores the backup that
the one before took. REBUILDS sets their number.
"""

import base64
import os
import time
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest
import yaml

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster
from dev.host import PROJECT
from tests.e2e.bootstrap.lost_namespace import TIMEOUT, core_object, lose_namespace
from tests.e2e.inside import event_messages
from tests.e2e.operations import maintenance_window

REBUILDS = int(os.environ.get("REBUILDS", "2"))

pytestmark = pytest.mark.timeout(900 + 600 * REBUILDS)


def sample_manifests(s3):
    sample = PROJECT / "manifests/samples/cluster-production.yaml"
    manifests = {obj["kind"]: obj for obj in yaml.safe_load_all(sample.read_text())}
    spec = manifests["DatabaseCluster"]["spec"]
    spec["storage"]["size"] = "2Gi"
    spec["env"] = [{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}]
    store = spec["backup"]["stores"][0]["s3"]
    store["endpoint"] = s3.endpoint
    del store["region"]
    s3.make_bucket(store["bucket"])
    manifests["MaintenanceSchedule"]["spec"]["window"] = maintenance_window(is_open=False)
    access = {"ACCESS_KEY_ID": s3.access_key, "SECRET_ACCESS_KEY": s3.secret_key}
    return [
        core_object("Secret", "orders-s3", stringData=access),
        core_object("Secret", "orders-backup-key", stringData={"key": base64.b64encode(os.urandom(32)).decode()}),
        *manifests.values(),
    ]


@contextmanager
def only_two_nodes(kubectl):
    others = [node["metadata"]["name"] for node in kubectl.list("node")][2:]
    kubectl.run("cordon", *others)
    try:
        yield
    finally:
        kubectl.run("uncordon", *others)


@contextmanager
def pod_rejected(kubectl, namespace, pod):
    """Let an admission policy reject the creation of one Pod."""
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": namespace}}
    creation = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    policy = {
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "resourceRules": [{**creation, "resourceNames": [pod]}],
        },
        "validations": [{"expression": "false"}],
    }
    binding = {"policyName": namespace, "validationActions": ["Deny"]}
    kubectl.apply(
        {**common, "kind": "ValidatingAdmissionPolicy", "spec": policy},
        {**common, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    )
    try:
        yield
    finally:
        kubectl.delete("validatingadmissionpolicybinding,validatingadmissionpolicy", namespace)


def rebuild_with_bad_placement(cluster, manifests):
    """Keep orders-1 out until the empty instances stop waiting for it. With two nodes, one of them takes its node."""
    kubectl = cluster.kubectl

    def placed():
        found = {i["node"]: i["name"] for i in cluster.status().get("instanceStatuses", ()) if "node" in i}
        return found if len(found) == 2 else None

    with pod_rejected(kubectl, cluster.namespace, "orders-1"), only_two_nodes(kubectl):
        kubectl.apply(*manifests, namespace=cluster.namespace)
        by_node = wait("nodes for the empty instances", placed, timeout=TIMEOUT, poll=1, show=cluster.describe)
    restored = kubectl.require("pvc", "orders-1", cluster.namespace)
    blocker = by_node[restored["metadata"]["annotations"]["volume.kubernetes.io/selected-node"]]

    cluster.wait_ready(timeout=TIMEOUT)
    (deleted,) = event_messages(cluster, "VolumeDeleted")
    assert deleted.startswith(f"Volume {blocker} ")


def rebuild(cluster, manifests):
    cluster.kubectl.apply(*manifests, namespace=cluster.namespace)
    cluster.wait_ready(timeout=TIMEOUT)
    scheduled = condition(cluster.pod("orders-1"), "PodScheduled")["lastTransitionTime"]
    assert all(cluster.pod(name)["metadata"]["creationTimestamp"] >= scheduled for name in ("orders-2", "orders-3"))
    assert event_messages(cluster, "VolumeDeleted") == []


def write_until_recoverable(cluster):
    """Write until the archive has writes that no backup has. Return those acknowledged before the reported time."""

    def is_protected():
        found = cluster.get()
        return has_condition(found, "ArchivingWal") and has_condition(found, "BackupHealthy")

    wait("a backup and a working archive", is_protected, timeout=TIMEOUT, poll=1, show=lambda: str(cluster.status()))
    database = cluster.database()
    acknowledged = {}

    def write():
        row = database.value("INSERT INTO item DEFAULT VALUES RETURNING id")
        acknowledged[row] = datetime.now(UTC)
        status = cluster.status()
        if status.get("recoverableUntil", "") <= status["backup"]["lastSuccessAt"]:
            return None
        reported = datetime.fromisoformat(status["recoverableUntil"])
        return {row for row, at in acknowledged.items() if at <= reported}

    return wait("recoverable writes", write, timeout=300, poll=0.5, show=lambda: str(cluster.status()))


def test_rebuilds_need_no_manual_step_and_keep_every_recoverable_write(kube_cluster, kubectl, namespace):
    manifests = sample_manifests(kube_cluster.s3())
    cluster = Cluster(kubectl, namespace, "orders")
    kubectl.apply(*manifests, namespace=namespace)
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE item (id uuid PRIMARY KEY DEFAULT gen_random_uuid())")
    recoverable = write_until_recoverable(cluster)

    for number in range(1, REBUILDS + 1):
        lose_namespace(cluster)
        started = time.monotonic()
        if number == 1:
            rebuild_with_bad_placement(cluster, manifests)
        else:
            rebuild(cluster, manifests)
        assert recoverable <= {row for (row,) in cluster.database().rows("SELECT id FROM item")}
        assert len({cluster.node_of(name) for name in cluster.instances()}) == 3
        print(f"Rebuild {number}: Ready after {time.monotonic() - started:.0f} s, with all {len(recoverable)} writes")
        recoverable |= write_until_recoverable(cluster)
