"""The steps that the upgrade tests share."""

from __future__ import annotations

import uuid

from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster

BUCKET = "upgrade"
TIMEOUT = 300.0  # seconds for each step


def backup_settings(kube_cluster: KubeCluster, namespace: str) -> Object:
    """Create a bucket and its Secret, and return a `spec.backup` that archives WAL there."""
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    Kubectl(kube_cluster.kubeconfig).apply(secret, namespace=namespace)
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
    return {"stores": [store], "walArchive": {"store": "offsite"}}


def back_up(cluster: Cluster, name: str, **spec: object) -> Object:
    backup = resource("Backup", name, {"cluster": cluster.name, "method": "physical", **spec})
    return one_shot(cluster.kubectl, backup, cluster.namespace, timeout=TIMEOUT)


def in_place_restore(cluster: Cluster, name: str, backup: str) -> Object:
    spec = {
        "source": {"backup": {"name": backup}},
        "target": {"cluster": cluster.name},
        "inPlace": {"confirm": cluster.name},
    }
    return resource("Restore", name, spec)


def check_restore_in_place(cluster: Cluster, name: str) -> None:
    """Write a row, take a backup, write another row, and restore the backup."""
    cluster.database().execute("CREATE TABLE marks AS SELECT 'kept' AS mark")
    back_up(cluster, name)
    cluster.database().execute("INSERT INTO marks VALUES ('replaced')")
    one_shot(cluster.kubectl, in_place_restore(cluster, name, name), cluster.namespace, timeout=TIMEOUT)
    assert cluster.database().rows("SELECT mark FROM marks") == [("kept",)]
    cluster.database().execute("DROP TABLE marks")


def fail_over(cluster: Cluster) -> None:
    old_primary = cluster.primary
    cluster.kubectl.delete("pod", old_primary, cluster.namespace, "--grace-period=0", "--force")
    wait(
        "a new primary",
        lambda: cluster.status().get("primary") not in (None, "", old_primary),
        timeout=TIMEOUT,
        show=cluster.describe,
    )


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
