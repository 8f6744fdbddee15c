"""Restore holds on a real API server: no instance starts before the data is restored, and restored data is kept."""

from __future__ import annotations

import pytest

from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.member import Member
from matriarch.resources import names
from tests.apiserver.backup_world import SYSTEM
from tests.apiserver.cluster_world import ClusterWorld, cluster_world
from tests.apiserver.recovery_world import restore_spec

__all__ = ["cluster_world"]


async def test_held_cluster_starts_no_pods_and_is_deleted_with_its_volume(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    spec = restore_spec({"backup": {"name": "good"}}, "orders")
    metadata = {"name": "back", "namespace": world.namespace}
    restore = await world.kube.create({"kind": "Restore", "metadata": metadata, "spec": spec})
    uid = restore["metadata"]["uid"]
    cluster_metadata = {"name": "orders", "namespace": world.namespace, "annotations": {names.FILLED_BY: f"back/{uid}"}}
    cluster = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}}
    await world.kube.create({"kind": "DatabaseCluster", "metadata": cluster_metadata, "spec": cluster})
    await world.reconcile(3)
    objects = await world.objects()
    assert [n for k, n in objects if k == "PersistentVolumeClaim"] == ["orders-1"]
    assert [n for k, n in objects if k == "Pod"] == []
    assert ("ServiceAccount", "orders-backup") in objects, "the Job needs it to report progress"
    for kind, name in (("Lease", "orders"), ("PersistentVolumeClaim", "orders-1")):
        assert objects[kind, name]["metadata"]["annotations"][names.DELETION_POLICY] == "Delete"
    ready = await world.condition("Ready")
    assert ready is not None
    assert (ready["status"], ready["reason"]) == ("False", "Restoring")

    await world.kube.delete("Restore", world.namespace, "back")
    await world.reconcile()
    stalled = await world.condition("Stalled")
    assert stalled is not None
    assert stalled["reason"] == "RestoreFailed"
    assert [n for k, n in await world.objects() if k == "Pod"] == []

    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    await world.reconcile()
    await world.release_claims()
    await world.reconcile(2)
    remaining = {(k, n) for k, n in await world.objects() if k in ("Lease", "PersistentVolumeClaim")}
    assert remaining == set(), "the next restore of this name would be refused"


async def test_a_lifted_hold_starts_instances_and_keeps_their_data(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    cluster_metadata = {"name": "orders", "namespace": world.namespace, "annotations": {names.FILLED_BY: "back/u1"}}
    cluster = {"version": "17", "instances": 2, "storage": {"size": "1Gi"}}
    await world.kube.create({"kind": "DatabaseCluster", "metadata": cluster_metadata, "spec": cluster})
    await world.reconcile(2)
    lease = await world.get("Lease", "orders")
    assert lease is not None
    state = lease_changes.mark_restored(lease_codec.from_manifest(lease).state, "u1")
    lease["metadata"]["annotations"][lease_codec.ANNOTATION] = lease_codec.encode(state)
    await world.kube.replace(lease)
    await world.reconcile(2)
    objects = await world.objects()
    assert sorted(n for k, n in objects if k == "Pod") == ["orders-1", "orders-2"]
    claim = objects["PersistentVolumeClaim", "orders-1"]
    assert claim["metadata"]["annotations"][names.DELETION_POLICY] == "Retain"


@pytest.mark.parametrize("lost", ["deleted", "unreadable"])
async def test_a_restored_cluster_that_loses_its_lease_keeps_its_volumes(
    cluster_world: ClusterWorld, lost: str
) -> None:
    """The restore annotation stays on the resource, and only the Lease records that the hold was released."""
    world = cluster_world
    cluster_metadata = {"name": "orders", "namespace": world.namespace, "annotations": {names.FILLED_BY: "back/u1"}}
    cluster = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}}
    await world.kube.create({"kind": "DatabaseCluster", "metadata": cluster_metadata, "spec": cluster})
    await world.reconcile(2)
    lease = await world.get("Lease", "orders")
    assert lease is not None
    state = lease_changes.mark_restored(lease_codec.from_manifest(lease).state, "u1")
    state = lease_changes.bootstrapped(state, Member("orders-1", "abc"), SYSTEM, "n")
    lease["metadata"]["annotations"][lease_codec.ANNOTATION] = lease_codec.encode(state)
    lease["metadata"]["annotations"][names.DELETION_POLICY] = "Retain"
    await world.kube.replace(lease)
    await world.reconcile(2)
    if lost == "deleted":
        await world.kube.delete("Lease", world.namespace, "orders")
    else:
        merge = {"metadata": {"annotations": {lease_codec.ANNOTATION: "{"}}}
        await world.kube.patch("Lease", world.namespace, "orders", merge)
    await world.reconcile(2)
    claim = await world.get("PersistentVolumeClaim", "orders-1")
    assert claim is not None
    assert claim["metadata"]["annotations"][names.DELETION_POLICY] == "Retain"
    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    await world.reconcile(2)
    claim = await world.get("PersistentVolumeClaim", "orders-1")
    assert claim is not None
    assert "deletionTimestamp" not in claim["metadata"], "all of its data is gone"
