"""Upgrade the operator past a release, under write load. Its clusters keep running, and get out by the printed way."""

from __future__ import annotations

import json
import subprocess
import time
from pathlib import Path

import pytest

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, Object, condition, wait
from dev.clients.product import Cluster, cluster_manifest, one_shot, resource
from dev.clusters.cluster import KubeCluster
from dev.host import DevError
from tests.compat.release import Checkout
from tests.upgrade.conftest import Version
from tests.upgrade.steps import (
    TIMEOUT,
    back_up,
    backup_settings,
    check_restore_in_place,
    fail_over,
    images_of,
    in_place_restore,
    wait_for_image,
)


@pytest.mark.timeout(3000)  # includes building the images of three versions on a new machine
def test_clusters_that_are_too_old_keep_running_and_get_out(
    kube_cluster: KubeCluster, namespace: str, too_old: Version, released: Version, present: Version, tmp_path: Path
) -> None:
    too_old.install()
    kubectl = Kubectl(kube_cluster.kubeconfig)
    backup = backup_settings(kube_cluster, namespace)
    orders = Cluster(kubectl, namespace, "orders")  # follows the chart's image
    pinned = Cluster(kubectl, namespace, "pinned")
    kubectl.apply(
        cluster_manifest(orders.name, backup=backup),
        cluster_manifest(pinned.name, instances=1, backup=backup, image=too_old.postgres_image),
        namespace=namespace,
    )
    for cluster in (orders, pinned):
        cluster.wait_ready(timeout=TIMEOUT)
    pods = instance_uids(orders) | instance_uids(pinned)

    with Load(orders.database(), tmp_path / "load.log", interval=0.05) as load:
        load.flowing(more=50)
        started = time.monotonic_ns()
        present.install()
        wait_for_refused_image(orders, present.postgres_image)
        check_commands_report_it(orders)
        check_backups_and_refusals(orders, pinned)
        pinned.patch({"image": present.postgres_image})
        wait_for_refused_image(pinned, present.postgres_image)
        assert instance_uids(orders) | instance_uids(pinned) == pods

        fail_over(orders)
        load.flowing(more=50)
        orders.wait_ready(timeout=TIMEOUT)
        wait_for_image(kubectl, namespace, too_old.postgres_image)

        # One cluster gets out through its spec, and the other through the chart.
        pinned.patch({"image": released.postgres_image})
        present.install(postgres_image=released.postgres_image)
        wait_for_image(kubectl, namespace, released.postgres_image)
        for cluster in (orders, pinned):
            assert condition(cluster.wait_ready(timeout=TIMEOUT), "ImageSupported") == {}
        load.flowing(more=50)

        present.install()
        check_restore_in_place(pinned, "on-previous-release")
        assert images_of(pinned.pod(pinned.primary)) == {released.postgres_image}
        pinned.patch({"image": None})
        wait_for_image(kubectl, namespace, present.postgres_image)
        orders.wait_ready(timeout=TIMEOUT)
        load.flowing(more=50)
        load.stop()
        assert load.figures(started).lost == (), "acknowledged writes were lost"

    assert kubectl.list("job", namespace, "matriarch.dev/job=release") == []
    check_restore_in_place(orders, "on-present-release")


def instance_uids(cluster: Cluster) -> set[str]:
    return {cluster.pod(instance)["metadata"]["uid"] for instance in cluster.instances()}


def wait_for_refused_image(cluster: Cluster, image: str) -> None:
    def is_refused() -> bool:
        reported = condition(cluster.get(), "ImageSupported")
        return reported.get("reason") == "ImageTooOld" and image in reported["message"]

    wait(f"the refusal of {image}", is_refused, timeout=TIMEOUT, show=cluster.describe)
    cluster.wait_ready(timeout=TIMEOUT)


def matriarch(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    product = Checkout()
    command = product.command(*arguments, cluster.name, "-n", cluster.namespace)
    return product.run(command, {"KUBECONFIG": str(cluster.kubectl.kubeconfig)})


def check_commands_report_it(cluster: Cluster) -> None:
    message = condition(cluster.get(), "ImageSupported")["message"]
    for command in ("status", "doctor"):
        assert json.dumps(message)[1:-1] in matriarch(cluster, command, "-o", "json").stdout
        assert "spec.image" in matriarch(cluster, command).stdout
    restart = matriarch(cluster, "restart")
    assert restart.returncode != 0
    assert "ImageTooOld" in restart.stderr


def check_backups_and_refusals(orders: Cluster, pinned: Cluster) -> None:
    """The Jobs of `orders` run the present image, and those of `pinned` its own."""
    back_up(orders, "of-orders")
    back_up(pinned, "of-pinned")
    back_up(pinned, "dump-of-pinned", method="logical")
    copy = {"source": {"backup": {"name": "of-pinned"}}, "target": {"cluster": "copy"}}
    check_refused(orders, in_place_restore(orders, "in-place", "of-orders"))
    check_refused(pinned, resource("Restore", "inherits-image", copy))


def check_refused(cluster: Cluster, restore: Object) -> None:
    with pytest.raises(DevError, match="failed: ImageTooOld"):
        one_shot(cluster.kubectl, restore, cluster.namespace, timeout=TIMEOUT)
