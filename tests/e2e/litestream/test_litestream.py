"""A SQLite cluster that ships its changes to S3, and is restored to points in time."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

import pytest

from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster
from dev.clusters import cluster as dev_cluster
from dev.clusters.install import CHART, RELEASE, Helm
from dev.containers import litestream
from dev.host import DevError
from tests.e2e.fixtures import Operator
from tests.e2e.sqlite_cluster.application import (
    NOTES,
    TIMEOUT,
    Application,
    bucket,
    create_sqlite_cluster,
    run_to_completion,
)

__all__ = ["bucket"]

pytestmark = pytest.mark.timeout(900)

IN_PLACE = {"confirm": "notes", "applicationSelector": {"matchLabels": {"app": "notes"}}}


@pytest.fixture
def _litestream_image(kube_cluster: dev_cluster.KubeCluster, operator: Operator) -> None:
    value = f"litestream.image={kube_cluster.load(litestream.build_image())}"
    Helm(kube_cluster.kubeconfig).run(
        "upgrade", RELEASE, CHART, "-n", operator.namespace, "--reuse-values", "--set", value, "--wait"
    )


def mark_recovery_target() -> str:
    """Return a recovery target that is clear of the writes before and after it."""
    time.sleep(3)
    target = datetime.now(UTC).isoformat()
    time.sleep(1)
    return target


def wait_shipping(cluster: Cluster) -> None:
    wait("shipping", lambda: has_condition(cluster.get(), "Shipping") or None, timeout=TIMEOUT, show=cluster.describe)


@pytest.mark.usefixtures("_litestream_image")
def test_restores_to_points_in_time_and_keeps_shipping(kubectl: Kubectl, namespace: str, bucket: Object) -> None:
    backup = {"stores": [bucket], "shipping": {"unencrypted": "i-accept-plaintext-backups"}}
    cluster, application = create_sqlite_cluster(
        kubectl, namespace, bucket, backup=backup, replication={"syncIntervalMilliseconds": 1000}
    )
    wait_shipping(cluster)
    assert condition(cluster.get(), "Shipping")["reason"] == "ShippingUnencrypted"
    shipping = cluster.status()["sqlite"]["shipping"]
    assert (shipping["store"], shipping["encrypted"], "shippedUntil" in shipping) == ("offsite", False, True)

    application.deploy(runAsGroup=1000)
    application.sql(NOTES)
    run_to_completion(cluster, "Backup", "base", {"cluster": "notes"})
    application.sql("INSERT INTO notes VALUES ('second')")
    before_mistake = mark_recovery_target()
    application.sql("DELETE FROM notes")

    def restore(name: str, **spec: object) -> Object:
        full_spec = {"source": {"backup": {"name": "base"}}, "target": {"cluster": "notes"}, **spec}
        status: Object = run_to_completion(cluster, "Restore", name, full_spec)["status"]
        return status

    future = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    with pytest.raises(DevError, match="TargetTooLate"):
        restore("future", recoveryTarget={"time": future}, inPlace=IN_PLACE)

    undone = restore("undo", recoveryTarget={"time": before_mistake}, inPlace=IN_PLACE)
    assert datetime.fromisoformat(undone["recovered"]["time"]) <= datetime.fromisoformat(before_mistake)
    written = application.sql("INSERT INTO notes VALUES ('third'); SELECT text FROM notes")
    assert written == [["first"], ["second"], ["third"]]
    before_backup_restore = mark_recovery_target()

    restore("backup", inPlace=IN_PLACE)
    assert application.sql("INSERT INTO notes VALUES ('fourth'); SELECT text FROM notes") == [["first"], ["fourth"]]

    # Both the time before the last restore and the writes after it are in the store.
    store = {"s3": bucket["s3"], "method": "litestream"}
    restore("lost", source={"store": store}, recoveryTarget={"time": before_backup_restore}, target={"cluster": "old"})
    restore("latest", recoveryTarget={"to": "latest"}, target={"cluster": "copy"})
    for name, expected in (("old", written), ("copy", [["first"], ["fourth"]])):
        restored = Cluster(kubectl, namespace, name)
        restored.wait_ready()
        Application(restored).deploy()
        assert Application(restored).sql("SELECT text FROM notes") == expected
    wait_shipping(Cluster(kubectl, namespace, "copy"))
