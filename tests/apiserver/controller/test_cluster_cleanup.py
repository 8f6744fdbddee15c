"""Deleting and recreating a DatabaseCluster on a real API server: which objects are kept, and which are deleted."""

from __future__ import annotations

import pytest

from dev.clients.kubectl import Kubectl
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from tests.apiserver.cluster_world import (
    EXPECTED,
    KEPT,
    KEPT_SECRETS,
    ClusterWorld,
    cluster_world,
    install_crds,
)

__all__ = ["cluster_world"]


class TestData:
    """Data outlives the resource, and no new database is initialised while it exists."""

    async def test_deletion_stops_the_pods_and_keeps_the_data(self, cluster_world: ClusterWorld) -> None:
        created = await cluster_world.create()
        await cluster_world.reconcile(2)
        await cluster_world.bind_all()
        before = await cluster_world.objects()
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.collect_garbage(created["metadata"]["uid"])
        assert await cluster_world.reconcile(2) is None
        remaining = await cluster_world.objects()
        claims = {("PersistentVolumeClaim", f"orders-{i}") for i in (1, 2, 3)}
        assert set(remaining) == {*claims, ("Lease", "orders"), ("Secret", "orders-ca"), ("Secret", "orders-app")}
        assert all(remaining[k]["metadata"]["uid"] == before[k]["metadata"]["uid"] for k in remaining)

        recreated = await cluster_world.create()
        await cluster_world.reconcile(2)
        after = await cluster_world.objects()
        assert set(after) == EXPECTED
        assert all(after[k]["metadata"]["uid"] == before[k]["metadata"]["uid"] for k in remaining)
        assert pki.text(after["Secret", "orders-app"], "password") == pki.text(
            before["Secret", "orders-app"], "password"
        )
        owners = after["Service", "orders-rw"]["metadata"]["ownerReferences"]
        assert [o["uid"] for o in owners] == [recreated["metadata"]["uid"]]

    async def test_objects_of_the_former_resource_are_adopted(self, cluster_world: ClusterWorld) -> None:
        """The resource is recreated, with a new UID, before the garbage collector deletes its objects."""
        await cluster_world.create()
        await cluster_world.reconcile()
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        recreated = await cluster_world.create()
        await cluster_world.reconcile(2)
        for (kind, name), obj in (await cluster_world.objects()).items():
            if kind not in KEPT and name not in KEPT_SECRETS:
                assert [o["uid"] for o in obj["metadata"]["ownerReferences"]] == [recreated["metadata"]["uid"]], name

    async def test_pods_of_an_older_release_get_an_owner_without_a_restart(self, cluster_world: ClusterWorld) -> None:
        created = await cluster_world.create()
        await cluster_world.reconcile(2)
        before = await cluster_world.get("Pod", "orders-2")
        assert before is not None
        no_owners = {"metadata": {"ownerReferences": None}}
        await cluster_world.kube.patch("Pod", cluster_world.namespace, "orders-2", no_owners)
        await cluster_world.reconcile()
        after = await cluster_world.get("Pod", "orders-2")
        assert after is not None
        assert after["metadata"]["uid"] == before["metadata"]["uid"]
        (owner,) = after["metadata"]["ownerReferences"]
        assert (owner["uid"], owner["controller"]) == (created["metadata"]["uid"], True)

    async def test_delete_policy_deletes_the_volumes_before_the_lease(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create(deletionPolicy="Delete")
        await cluster_world.reconcile(2)
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        assert await cluster_world.reconcile(2) is not None
        assert await cluster_world.get("Lease", "orders") is not None
        await cluster_world.release_claims()
        assert await cluster_world.reconcile() is None
        remaining = {k for k in await cluster_world.objects() if k[0] in {"Pod", "PersistentVolumeClaim", "Lease"}}
        assert remaining == set()
        assert await cluster_world.get("Secret", "orders-ca") is None

    async def test_policy_changed_to_delete_takes_effect(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create(deletionPolicy="Retain")
        await cluster_world.reconcile(2)
        await cluster_world.change(deletionPolicy="Delete")
        await cluster_world.reconcile()
        lease = await cluster_world.get("Lease", "orders")
        assert lease is not None
        assert lease["metadata"]["annotations"]["matriarch.dev/deletion-policy"] == "Delete"
        assert "matriarch.dev/state" in lease["metadata"]["annotations"]
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.reconcile(2)
        await cluster_world.release_claims()
        await cluster_world.reconcile()
        assert await cluster_world.get("Lease", "orders") is None

    async def test_a_policy_that_was_changed_back_keeps_the_data(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create(deletionPolicy="Delete")
        await cluster_world.reconcile()
        await cluster_world.bind_all()
        await cluster_world.change(deletionPolicy="Retain")
        await cluster_world.reconcile()
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.reconcile(3)
        claims = await cluster_world.kube.list("PersistentVolumeClaim", cluster_world.namespace)
        assert [c["metadata"]["name"] for c in claims if "deletionTimestamp" not in c["metadata"]] == [
            "orders-1",
            "orders-2",
            "orders-3",
        ]

    @pytest.mark.parametrize("lease", [True, False], ids=["with the Lease", "without the Lease"])
    async def test_volumes_from_a_namespace_restore_are_not_deleted(
        self, cluster_world: ClusterWorld, *, lease: bool
    ) -> None:
        """The volumes and the Lease carry the Delete policy, and are restored before the resource."""
        await cluster_world.create(deletionPolicy="Delete")
        await cluster_world.reconcile(2)
        before = await cluster_world.get("Lease", "orders")
        assert before is not None
        await cluster_world.kube.delete("Lease", cluster_world.namespace, "orders")
        if lease:
            for name in ("uid", "resourceVersion", "creationTimestamp", "managedFields"):
                before["metadata"].pop(name, None)
            await cluster_world.kube.create(before)
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.reconcile(3)
        claims = await cluster_world.kube.list("PersistentVolumeClaim", cluster_world.namespace)
        assert len([c for c in claims if "deletionTimestamp" not in c["metadata"]]) == 3

    async def test_cluster_recreated_during_data_deletion_starts_empty(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create(deletionPolicy="Delete")
        await cluster_world.reconcile(2)
        old = await cluster_world.get("Lease", "orders")
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.reconcile()
        await cluster_world.create(deletionPolicy="Delete")
        await cluster_world.reconcile()
        ready = await cluster_world.condition("Ready")
        assert ready is not None
        assert ready["reason"] == "Erasing"
        await cluster_world.release_claims()
        await cluster_world.reconcile(3)
        new = await cluster_world.get("Lease", "orders")
        assert old is not None
        assert new is not None
        assert new["metadata"]["uid"] != old["metadata"]["uid"]
        assert {k for k, _ in await cluster_world.objects()} >= {"Pod", "PersistentVolumeClaim"}

    async def test_lost_lease_needs_manual_intervention(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        await cluster_world.reconcile(2)
        await cluster_world.kube.delete("Lease", cluster_world.namespace, "orders")
        await cluster_world.reconcile(2)
        assert await cluster_world.get("Lease", "orders") is None
        ready = await cluster_world.condition("Ready")
        assert ready is not None
        assert ready["reason"] == "LeaseLost"
        assert "not answer" in ready["message"]

    async def test_retained_volumes_larger_than_the_spec_are_reused(self, cluster_world: ClusterWorld) -> None:
        """The volumes were expanded manually, and the manifest in Git still has the old size."""
        await cluster_world.create(storage={"size": "2Gi"})
        await cluster_world.reconcile()
        await cluster_world.bind_all()
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.reconcile()
        await cluster_world.create(storage={"size": "1Gi"})
        await cluster_world.reconcile()
        advice = await cluster_world.condition("Advice")
        assert advice is not None
        assert "2Gi" in advice["message"]
        await cluster_world.reconcile(2)
        assert "Pod" in {kind for kind, _ in await cluster_world.objects()}

    async def test_unbound_claims_are_deleted_with_the_cluster(self, cluster_world: ClusterWorld) -> None:
        """After an unknown storage class or an impossible size, the corrected resource must get new claims."""
        await cluster_world.create(storage={"size": "100Ti"})
        await cluster_world.reconcile(2)
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
        await cluster_world.reconcile(2)
        await cluster_world.release_claims()
        await cluster_world.create(storage={"size": "1Gi"})
        await cluster_world.reconcile(2)
        claim = await cluster_world.get("PersistentVolumeClaim", "orders-1")
        assert claim is not None
        assert claim["spec"]["resources"]["requests"]["storage"] == "1Gi"

    async def test_nothing_is_deleted_while_the_crd_is_missing(
        self, cluster_world: ClusterWorld, kubectl: Kubectl
    ) -> None:
        """Uninstalling or replacing the CRDs must not stop databases."""
        await cluster_world.create()
        await cluster_world.reconcile()
        kubectl.delete_definitions("crd", "databaseclusters.matriarch.dev")
        try:
            with pytest.raises(Unavailable, match="CRD"):
                await cluster_world.reconcile()
            assert len(await cluster_world.kube.list("Pod", cluster_world.namespace)) == 3
        finally:
            install_crds(kubectl)
