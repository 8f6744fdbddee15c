"""A finished Job does not hold a volume that is deleted, and every other Job stays as it is."""

from __future__ import annotations

from matriarch.controller.cluster.claims import delete_claim
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import labels
from tests.apiserver.cluster_world import ClusterWorld, cluster_world

__all__ = ["cluster_world"]


async def test_jobs_that_name_a_deleted_claim_are_kept_for_seconds(cluster_world: ClusterWorld) -> None:
    """A Job's Pod blocks the claim's deletion while the Job exists, which delays a new cluster of the same name."""
    await cluster_world.create(deletionPolicy="Delete")
    await cluster_world.reconcile(2)
    for name, cluster, claim in (
        ("its", "orders", "orders-2"),
        ("other", "orders", "orders-1"),
        ("shop", "shop", "orders-2"),
    ):
        pod: Object = {
            "restartPolicy": "Never",
            "containers": [{"name": "backup", "image": "none"}],
            "volumes": [{"name": "member", "persistentVolumeClaim": {"claimName": claim}}],
        }
        metadata = {"name": name, "namespace": cluster_world.namespace, "labels": labels(cluster, "backup")}
        spec = {"ttlSecondsAfterFinished": 300, "template": {"spec": pod}}
        await cluster_world.kube.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec})
    found = await cluster_world.get("PersistentVolumeClaim", "orders-2")
    assert found is not None
    await delete_claim(cluster_world.namespace, "orders", "orders-2", found["metadata"]["uid"], cluster_world.env)
    jobs = await cluster_world.kube.list("Job", cluster_world.namespace)
    ttl_by_job = {job["metadata"]["name"]: job["spec"]["ttlSecondsAfterFinished"] for job in jobs}
    assert ttl_by_job == {"its": 10, "other": 300, "shop": 300}
