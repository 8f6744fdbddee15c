"""A cluster moves to other storage while clients write, and measures directory volumes correctly."""

from __future__ import annotations

import re
import urllib.request

import pytest

from bench.common.load import Load
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.kubebox import provisioner
from matriarch.postgres.monitoring import METRICS_PORT
from tests.e2e.inside import VOLUME, PodShell, event_messages, wait_condition

pytestmark = [pytest.mark.timeout(900, func_only=True), pytest.mark.usefixtures("nodes")]

DIRECTORY = provisioner.DIRECTORY_CLASS


def claims(cluster):
    found = cluster.kubectl.list("pvc", cluster.namespace)
    return {
        c["metadata"]["uid"]: (c["spec"]["storageClassName"], c["spec"]["resources"]["requests"]["storage"])
        for c in found
    }


def volume_metrics(cluster):
    address = cluster.pod(cluster.primary)["status"]["podIP"]
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
        f"http://{address}:{METRICS_PORT}/metrics", timeout=30
    ) as response:
        found = re.findall(r"^matriarch_volume_(\w+)_bytes (\S+)", response.read().decode(), re.MULTILINE)
    return {name: float(value) for name, value in found}


def test_three_instances_on_three_nodes_move_to_directory_volumes(kubectl, namespace, operator, artifacts):
    kubectl.apply(provisioner.directory_class())
    cluster = Cluster(kubectl, namespace, "moved")
    cluster.apply(size="2Gi", scheduling={"spread": [{"topologyKey": "kubernetes.io/hostname", "rule": "required"}]})
    cluster.wait_ready(timeout=300)
    original = claims(cluster)
    with Load(cluster.database(), artifacts / "load" / "storage-switchover.log", interval=0.05) as load:
        start = load.flowing()
        cluster.hand_over("moved-2")
        cluster.wait_primary("moved-2")
        cluster.wait_ready()
        load.flowing()
        load.stop()
        switchover = load.figures(start)
    epoch = cluster.epoch()

    with Load(cluster.database(), artifacts / "load" / "storage-class.log", interval=0.05) as load:
        start = load.flowing()
        cluster.patch({"storage": {"storageClassName": "mistyped"}})
        wait_condition(cluster, "Ready", "StorageClassUnavailable")
        cluster.patch({"storage": {"storageClassName": None}})
        cluster.wait_ready()
        assert claims(cluster) == original

        cluster.patch({"storage": {"storageClassName": DIRECTORY, "size": "1Gi"}})
        wait(
            "a deleted volume",
            lambda: original.keys() - claims(cluster).keys() or None,
            timeout=240,
            show=cluster.describe,
        )
        with operator.stopped():
            assert PodShell(cluster, "moved-4").sql("SELECT count(*) > 0 FROM outage_writes") == "t"
        cluster.wait_ready(timeout=480)
        load.flowing()
        load.stop()
        replacement = load.figures(start)
    print(f"switchover: {switchover}\nreplacement: {replacement}")
    assert list(claims(cluster).values()) == [(DIRECTORY, "1Gi")] * 3
    assert replacement.lost == ()
    assert (cluster.epoch(), event_messages(cluster, "FailedOver")) == (epoch + 1, [])
    assert replacement.gap.seconds < switchover.gap.seconds + 2  # two switchovers differ on a busy machine

    assert cluster.database().value("SHOW max_slot_wal_keep_size") == "204MB"
    metrics = volume_metrics(cluster)
    files = PodShell(cluster, cluster.primary).run("du", "-sB1", VOLUME)
    print(f"metrics: {metrics}, du: {files}")
    assert metrics == {"size": 1 << 30, "used": pytest.approx(int(files.split()[0]), abs=100 << 20)}
    cluster.patch({"autoscaling": {"storage": {"maxSize": "500Gi", "thresholdPercent": 50}}})
    wait_condition(cluster, "Autoscaling", "Active", timeout=120)
    assert "volumeSize" not in cluster.status().get("autoscaling", {})


def test_a_single_instance_shrinks_with_a_second_one(kubectl, namespace, artifacts):
    cluster = Cluster(kubectl, namespace, "single")
    cluster.apply(instances=1, size="2Gi")
    cluster.wait_ready()
    with Load(cluster.database(), artifacts / "load" / "storage-single.log", interval=0.05) as load:
        start = load.flowing()
        cluster.patch({"instances": 2, "storage": {"size": "1Gi"}})
        cluster.wait_ready(timeout=480)
        cluster.patch({"instances": 1})
        cluster.wait_ready()
        load.flowing()
        load.stop()
        result = load.figures(start)
    print(result)
    assert result.lost == ()
    assert list(claims(cluster).values()) == [(provisioner.CLASS, "1Gi")]
