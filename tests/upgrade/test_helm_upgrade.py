"""Upgrade a cluster of the latest release to the present sources with Helm, under write load.

The upgrade has two steps. The operator comes first and must work with Pods and Jobs that still run the released
PostgreSQL image. The PostgreSQL image follows in a rolling update.
"""

from __future__ import annotations

import time
import uuid
from datetime import UTC, datetime
from pathlib import Path

import pytest

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import install
from dev.clusters.cluster import KubeCluster
from tests.upgrade.application import Application
from tests.upgrade.conftest import Version

BUCKET = "upgrade"
TIMEOUT = 300.0  # seconds for each step
FAILOVER = {"stallTimeout": "30s", "silenceTimeout": "5s"}
OWNER_PASSWORD = "throw-away"


@pytest.mark.timeout(3000)  # includes building the images of both versions on a new machine
def test_upgrade_under_write_load(
    kube_cluster: KubeCluster, namespace: str, released: Version, present: Version, tmp_path: Path
) -> None:
    assert released.postgres_image != present.postgres_image, "the sources equal the release: nothing to upgrade"
    released.install()
    cluster = create_cluster(kube_cluster, namespace)
    application = Application.install(cluster)

    with Load(cluster.database(), tmp_path / "load.log", interval=0.05) as load:
        load.flowing(more=50)
        back_up(cluster, "released")
        load.flowing(more=50)
        recovery_target, rows_at_target = mark_recovery_target(load)
        wait_for_recovery_window(cluster, recovery_target, recovery_target)

        started = time.monotonic_ns()
        present.install(postgres_image=released.postgres_image)
        wait_for_image(cluster.kubectl, install.NAMESPACE, present.operator_image)
        increment = back_up(cluster, "new-operator", incremental={})
        assert increment["status"]["physical"]["type"] == "incremental", increment["status"]
        restore(cluster, "by-old-image", recovery_target, rows_at_target, released.postgres_image)
        cluster.wait_ready(timeout=TIMEOUT)
        wait_for_image(cluster.kubectl, namespace, released.postgres_image)
        application.check_unchanged()
        application.deploy_backfill("on_old_image")
        load.flowing(more=50)

        present.install()
        wait_for_image(cluster.kubectl, namespace, present.postgres_image)
        cluster.wait_ready(timeout=TIMEOUT)
        load.flowing(more=50)

        old_primary = cluster.primary
        cluster.kubectl.delete("pod", old_primary, namespace, "--grace-period=0", "--force")
        wait(
            "a new primary",
            lambda: cluster.status().get("primary") not in (None, "", old_primary),
            timeout=TIMEOUT,
            show=cluster.describe,
        )
        load.flowing(more=50)
        failed_over_at = datetime.now(UTC)
        load.stop()
        assert load.figures(started).lost == (), "acknowledged writes were lost"

    cluster.wait_ready(timeout=TIMEOUT)
    application.check_unchanged()
    application.deploy_backfill("on_new_image")
    application.check_drift_is_corrected()
    application.rotate_password()
    assert cluster.status()["effective"]["failover"] == FAILOVER
    wait_for_recovery_window(cluster, recovery_target, failed_over_at)
    assert cluster.credentials()["password"] == OWNER_PASSWORD
    restore(cluster, "by-new-image", recovery_target, rows_at_target, present.postgres_image)


def create_cluster(kube_cluster: KubeCluster, namespace: str) -> Cluster:
    """Create three instances with a pooler, an S3 store and WAL archiving."""
    kubectl = Kubectl(kube_cluster.kubeconfig)
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    for name, data in {"s3": keys, "owner": {"password": OWNER_PASSWORD}}.items():
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        kubectl.apply(secret, namespace=namespace)
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
    cluster = Cluster(kubectl, namespace, "orders")
    cluster.apply(
        backup={"stores": [store], "walArchive": {"store": "offsite"}},
        pooler={"instances": 1, "parameters": {"default_pool_size": 15}},
        failover=FAILOVER,
        disruptionBudget=False,
        passwords={"owner": {"secretKeyRef": {"name": "owner"}}},
    )
    cluster.wait_ready(timeout=TIMEOUT)
    return cluster


def back_up(cluster: Cluster, name: str, **spec: object) -> Object:
    backup = resource("Backup", name, {"cluster": cluster.name, "method": "physical", **spec})
    return one_shot(cluster.kubectl, backup, cluster.namespace, timeout=TIMEOUT)


def mark_recovery_target(load: Load) -> tuple[datetime, set[int]]:
    """Return a time and the ids committed by then. The load pauses so that no commit is close to that time."""

    def sample() -> tuple[datetime, set[int]] | None:
        before = load.present()
        target = load.database.value("SELECT clock_timestamp()")
        time.sleep(1)
        return (target, before) if load.present() == before else None

    load.pause()
    marked = wait("a pause in the writes", sample, timeout=60)
    load.resume()
    load.flowing(more=50)
    return marked


def wait_for_recovery_window(cluster: Cluster, since: datetime, until: datetime) -> None:
    """Wait until the status reports that every time in this period can be restored."""

    def covers_period() -> bool:
        window = cluster.status().get("recoveryWindow")
        if window is None:
            return False
        return datetime.fromisoformat(window["since"]) <= since and until <= datetime.fromisoformat(window["until"])

    wait(
        f"a recovery window from {since} to {until}",
        covers_period,
        timeout=TIMEOUT,
        poll=1,
        show=lambda: str(cluster.status().get("recoveryWindow")),
    )


def restore(cluster: Cluster, name: str, target: datetime, expected: set[int], image: str) -> None:
    """Recover the backup of the release to a time, into a new cluster on `image`, and compare its rows."""
    spec = {
        "source": {"backup": {"name": "released"}},
        "target": {"cluster": name, "overrides": {"instances": 1}},
        "recoveryTarget": {"time": target.isoformat()},
    }
    one_shot(cluster.kubectl, resource("Restore", name, spec), cluster.namespace, timeout=TIMEOUT)
    copy = Cluster(cluster.kubectl, cluster.namespace, name)
    assert {row[0] for row in copy.database().rows("SELECT id FROM outage_writes")} == expected, "restored rows differ"
    assert images_of(copy.pod(copy.primary)) == {image}
    cluster.kubectl.delete("databasecluster", name, cluster.namespace)


def images_of(pod: Object) -> set[str]:
    return {container["image"] for container in (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])}


def wait_for_image(kubectl: Kubectl, namespace: str, image: str) -> None:
    """Wait until all Pods of a namespace, except those that have finished, have this image and no other."""

    def running() -> dict[str, set[str]]:
        pods = [pod for pod in kubectl.list("pod", namespace) if pod["status"]["phase"] not in ("Succeeded", "Failed")]
        return {pod["metadata"]["name"]: images_of(pod) for pod in pods}

    wait(
        f"all Pods of {namespace} on {image}",
        lambda: set().union(*running().values()) == {image},
        timeout=TIMEOUT,
        poll=1,
        show=lambda: str(running()),
    )
