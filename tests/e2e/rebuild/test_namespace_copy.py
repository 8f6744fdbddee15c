"""A namespace that is restored under another name touches neither the original's database nor its store folder.

The restore ignores the label that excludes objects from Velero's backups, as another tool would.
"""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.common.processes import first_process, pod_processes
from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.inside import VOLUME, PodShell, wait_archived, wait_condition
from tests.e2e.operations import endpoint_addresses
from tests.support.velero import FILLED, WAITER, restored_copy, with_waiter

BUCKET = "namespace-copy"
TIMEOUT = 240
EARLY = (
    "pvc",
    "serviceaccount",
    "role",
    "rolebinding",
    "secret",
    "configmap",
    "pod",
    "service",
    "endpointslice",
    "job",
)
LATE = ("backups.matriarch.dev", "databasecluster", "lease")

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def original(kubectl, namespace, nodes):
    s3 = nodes.s3()
    s3.make_bucket(BUCKET)
    access = {"ACCESS_KEY_ID": s3.access_key, "SECRET_ACCESS_KEY": s3.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=access), namespace=namespace)
    shop = Cluster(kubectl, namespace, "shop")
    shop.apply(
        instances=2,
        pooler={"instances": 1},
        backup={"stores": [s3_store("s3", BUCKET, s3.endpoint, "s3")], "walArchive": {"store": "s3"}},
        env=[{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}],
    )
    shop.wait_ready(timeout=TIMEOUT)
    shop.database().execute("CREATE TABLE items AS SELECT generate_series(1, 100) AS id")
    one_shot(kubectl, resource("Backup", "before", {"cluster": "shop"}), namespace, timeout=TIMEOUT)
    return shop


@pytest.fixture
def copy(kubectl, namespace):
    name = f"copy-{namespace}"
    kubectl.run("create", "namespace", name)
    yield Cluster(kubectl, name, "shop")
    kubectl.delete("namespace", name, None, "--wait=false")


def restore(original, copy, kinds):
    objects = []
    for kind in kinds:
        for saved in original.kubectl.list(kind, original.namespace):
            name = saved["metadata"]["name"]
            is_finished_pod = kind == "pod" and saved["status"]["phase"] == "Succeeded"
            if not is_finished_pod and name not in ("default", "kube-root-ca.crt"):
                obj = restored_copy(saved, copy.namespace)
                objects.append(with_waiter(obj) if kind == "pod" and name in original.instances() else obj)
    copy.kubectl.apply(*objects)


def volume_of(cluster, instance):
    pod = cluster.pod(instance)
    return Path(f"/proc/{first_process(pod_processes(pod['metadata']['uid']))}/root{VOLUME}")


def fill_volume(original, copy, instance):
    """Copy the files of an idle instance, and let the restored Pod start."""

    def is_waiting():
        return any("running" in c["state"] for c in copy.pod(instance)["status"].get("initContainerStatuses", ()))

    wait(f"the init container of {instance}", is_waiting, timeout=TIMEOUT)
    folders = [volume_of(original, instance) / name for name in ("pgdata", "member")]
    with_vanished_files = (0, 1)
    assert (
        subprocess.run(["cp", "-a", *folders, volume_of(copy, instance)], check=False).returncode in with_vanished_files
    )
    copy.kubectl.run("exec", instance, "-n", copy.namespace, "-c", WAITER, "--", "touch", FILLED)


def wait_for_refusal(original, copy, selector):
    def has_refused():
        log = copy.kubectl.run("logs", "-n", copy.namespace, "-l", selector)
        return f"copied from namespace {original.namespace}" in log

    wait(f"the refusal of {selector}", has_refused, timeout=TIMEOUT, poll=2)


def promote(cluster):
    """Promote the instance with the most WAL. Both refuse until the former primary has been silent for 15 s."""
    command = [sys.executable, "-m", "matriarch.cli.main", "promote", "--force", "--yes", "-n", cluster.namespace]

    def is_promoted():
        for instance in cluster.instances():
            if subprocess.run([*command, cluster.name, instance], timeout=TIMEOUT, check=False).returncode == 0:
                return True
        return False

    wait("the forced promotion", is_promoted, timeout=TIMEOUT, poll=3, show=cluster.describe)


def stored_keys(nodes, cluster):
    listed = nodes.s3().client().list_objects_v2(Bucket=BUCKET, Prefix=f"{cluster.namespace}/")
    return {entry["Key"] for entry in listed.get("Contents", ()) if "/running/" not in entry["Key"]}


def test_copy_leaves_the_original_alone(original, copy, kubectl, operator, nodes, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(kubectl.kubeconfig))
    epoch = original.epoch()
    keys_before = stored_keys(nodes, original)

    # Without the operator, the restored processes refuse to start.
    with operator.stopped():
        restore(original, copy, EARLY)
        assert endpoint_addresses(copy, "rw") == endpoint_addresses(original, "rw")
        filling = copy.pod("shop-2")["metadata"]["uid"]
        fill_volume(original, copy, "shop-1")
        for label in ("instance=shop-1", "pooler=rw", "job=backup"):
            wait_for_refusal(original, copy, f"matriarch.dev/{label}")

    # The operator removes the original's addresses before there is a DatabaseCluster.
    services = ("rw", "ro", "r", "members", "pooler-rw")
    wait("empty Services", lambda: not any(endpoint_addresses(copy, s) for s in services), timeout=TIMEOUT)
    wait("the Secret", lambda: f".{original.namespace}.svc" not in str(copy.credentials()), timeout=60)
    wait("the deletion of the Jobs", lambda: not kubectl.list("job", copy.namespace), timeout=60)

    restore(original, copy, LATE)
    wait_condition(copy, "Ready", "Restoring")
    assert copy.pod("shop-2")["metadata"]["uid"] == filling
    fill_volume(original, copy, "shop-2")
    wait_condition(copy, "Stalled", "QuorumLost", status="True", timeout=TIMEOUT)
    promote(copy)
    copy.wait_ready(timeout=TIMEOUT)

    # The copy is a cluster of its own.
    copy.database().execute("DELETE FROM items WHERE id <= 10")
    pooler_uri = copy.credentials()["pooler-uri"]
    Database(pooler_uri, kubectl.resolve(pooler_uri)).execute("DELETE FROM items WHERE id <= 20")
    assert copy.database().value("SELECT count(*) FROM items") == 80
    one_shot(kubectl, resource("Backup", "after", {"cluster": "shop"}), copy.namespace, timeout=TIMEOUT)
    wait_archived(copy)
    assert any("/wal/00000002/" in key for key in stored_keys(nodes, copy))
    copied_backup = kubectl.require("backups.matriarch.dev", "before", copy.namespace)
    assert condition(copied_backup, "Failed")["reason"] == "Recreated"
    streams = PodShell(original, original.primary).sql("SELECT host(client_addr) FROM pg_stat_replication")
    assert streams.split() == endpoint_addresses(original, "ro")
    kubectl.run("delete", "backups.matriarch.dev,databasecluster", "--all", "-n", copy.namespace)

    assert original.database().value("SELECT count(*) FROM items") == 100
    assert original.epoch() == epoch
    keys = stored_keys(nodes, original)
    assert keys >= keys_before
    # The original's own archiver and maintenance Job continue. The copy has another timeline and UID.
    own = (
        "/wal/00000001/",
        "/open/00000001/",
        "/idle/",
        "/expire/wal.json",
        f"/tended/{original.get()['metadata']['uid']}",
    )
    assert [key for key in keys - keys_before if not any(part in key for part in own)] == []
