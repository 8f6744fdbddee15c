"""Upgrade a cluster of the latest release to the present sources with Helm, under write load.

The upgrade has two steps. The operator comes first and must work with Pods and Jobs that still run the released
PostgreSQL image. The PostgreSQL image follows in a rolling update.
"""

from __future__ import annotations

import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, condition, wait
from dev.clients.product import Cluster, cluster_manifest, one_shot, resource
from dev.clusters import install
from dev.clusters.cluster import KubeCluster
from tests.upgrade.application import Application
from tests.upgrade.conftest import Version
from tests.upgrade.steps import TIMEOUT, back_up, backup_settings, fail_over, images_of, wait_for_image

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
        time.sleep(1)  # The window begins with the next whole second.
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
        fail_over(cluster)
        load.flowing(more=50)
        cluster.wait_ready(timeout=TIMEOUT)
        assert condition(cluster.get(), "ImageSupported") == {}

        present.install()
        wait_for_image(cluster.kubectl, namespace, present.postgres_image)
        cluster.wait_ready(timeout=TIMEOUT)
        load.flowing(more=50)

        fail_over(cluster)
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
    check_unsaved_key(cluster)
    restore(cluster, "by-new-image", recovery_target, rows_at_target, present.postgres_image)


def create_cluster(kube_cluster: KubeCluster, namespace: str) -> Cluster:
    """Create three instances with a pooler, an S3 store and WAL archiving. The release generates their key."""
    kubectl = Kubectl(kube_cluster.kubeconfig)
    password = {"password": OWNER_PASSWORD}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "owner"}, "stringData": password}
    manifest = cluster_manifest(
        "orders",
        backup=backup_settings(kube_cluster, namespace),
        pooler={"instances": 1, "parameters": {"default_pool_size": 15}},
        failover=FAILOVER,
        disruptionBudget=False,
        passwords={"owner": {"secretKeyRef": {"name": "owner"}}},
    )
    kubectl.apply(secret, manifest, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "orders")
    cluster.wait_ready(timeout=TIMEOUT)
    return cluster


def check_unsaved_key(cluster: Cluster) -> None:
    """The key that the release generated stays in use, but no recovery point is stated until it is saved."""
    assert condition(cluster.get(), "BackupKeySaved")["reason"] == "NotSaved"
    assert "recoverableUntil" not in cluster.status()
    backup = back_up(cluster, "new-image", method="logical")
    first = cluster.kubectl.require("backup", "released", cluster.namespace)
    assert backup["status"]["keyId"] == first["status"]["keyId"]
    cluster.kubectl.run("annotate", "secret", "orders-backup-key", "matriarch.dev/saved=true", "-n", cluster.namespace)
    wait("a recovery point", lambda: cluster.status().get("recoverableUntil"), timeout=TIMEOUT, show=cluster.describe)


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
