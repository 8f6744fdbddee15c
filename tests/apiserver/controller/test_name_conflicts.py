"""Name conflicts between a DatabaseCluster's objects and existing foreign objects, on a real API server."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.common import pki
from matriarch.controller.cluster.gather import gather
from matriarch.controller.cluster.objects import ownership
from matriarch.kube.client import Kube, Object
from matriarch.resources import names
from tests.apiserver.cluster_world import ClusterWorld, cluster_world

__all__ = ["cluster_world"]

RULES = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]
ROLE = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "orders"}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
FOREIGN_OBJECTS: dict[tuple[str, str], Object] = {
    ("ServiceAccount", "orders"): {},
    ("Role", "orders"): {"rules": RULES},
    ("RoleBinding", "orders"): {"roleRef": ROLE, "subjects": []},
    ("Lease", "orders"): {"spec": {"holderIdentity": "the application"}},
    ("PersistentVolumeClaim", "orders-2"): {"spec": CLAIM},
    ("Secret", "orders-1-tls"): {"stringData": {"tls.key": "theirs"}},
    ("Secret", "orders-app"): {"stringData": {"password": "theirs"}},
    ("Secret", "orders-ca"): {"stringData": {"tls.key": "theirs"}},
    ("Service", "orders-rw"): {"spec": {"ports": [{"port": 80}]}},
    ("ConfigMap", "orders-config"): {"data": {"a": "b"}},
}


async def create_as_user(world: ClusterWorld, kind: str, name: str, **labels: str) -> Object:
    """Create an object with a field manager other than the controller's."""
    metadata = {"name": name, "namespace": world.namespace, "labels": labels}
    user = Kube(world.kube._connection, manager="kubectl")
    try:
        return await user.create({"kind": kind, "metadata": metadata, **FOREIGN_OBJECTS.get((kind, name), {})})
    finally:
        await user.close()


async def ready_reason(world: ClusterWorld) -> str:
    ready = await world.condition("Ready")
    assert ready is not None
    return str(ready["reason"])


def resource_version(obj: Object | None) -> Any:
    assert obj is not None
    return obj["metadata"]["resourceVersion"]


@pytest.mark.parametrize(("kind", "name"), FOREIGN_OBJECTS)
async def test_new_cluster_does_not_modify_foreign_objects(cluster_world: ClusterWorld, kind: str, name: str) -> None:
    foreign = await create_as_user(cluster_world, kind, name)
    await cluster_world.create(deletionPolicy="Delete")
    await cluster_world.reconcile(2)
    assert await cluster_world.objects() == {}
    stalled = await cluster_world.condition("Stalled")
    assert stalled is not None
    assert stalled["reason"] == "NameTaken"
    assert f"{kind} {name} already exists" in stalled["message"]
    await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
    await cluster_world.reconcile(2)
    assert resource_version(await cluster_world.get(kind, name)) == resource_version(foreign)


async def test_creation_starts_when_the_name_is_free(cluster_world: ClusterWorld) -> None:
    await create_as_user(cluster_world, "ServiceAccount", "orders")
    await cluster_world.create()
    await cluster_world.reconcile()
    assert await ready_reason(cluster_world) == "NameTaken"
    await cluster_world.kube.delete("ServiceAccount", cluster_world.namespace, "orders")
    await cluster_world.reconcile(2)
    assert await ready_reason(cluster_world) == "Creating"
    assert await cluster_world.get("Pod", "orders-3") is not None


async def test_running_cluster_is_still_reconciled_despite_a_name_conflict(cluster_world: ClusterWorld) -> None:
    await cluster_world.create()
    await cluster_world.reconcile(2)
    kube = cluster_world.kube
    ns = cluster_world.namespace
    for kind, name in (("Secret", "orders-app"), ("Service", "orders-rw"), ("Pod", "orders-3"), ("Role", "orders")):
        await kube.delete(kind, ns, name, grace=0)
    foreign_objects = [
        await create_as_user(cluster_world, "Secret", "orders-app"),
        await create_as_user(cluster_world, "Service", "orders-rw"),
    ]
    await cluster_world.reconcile(2)
    assert await ready_reason(cluster_world) == "NameTaken"
    assert await cluster_world.get("Pod", "orders-3") is not None
    assert await cluster_world.get("Role", "orders") is not None
    for foreign in foreign_objects:
        assert resource_version(
            await cluster_world.get(foreign["kind"], foreign["metadata"]["name"])
        ) == resource_version(foreign)
    kube.changes = 0
    await cluster_world.reconcile(2)
    assert kube.changes == 0


async def test_delete_policy_spares_a_foreign_secret_with_a_managed_name(
    cluster_world: ClusterWorld,
) -> None:
    await cluster_world.create(deletionPolicy="Delete")
    await cluster_world.reconcile(2)
    kube = cluster_world.kube
    ns = cluster_world.namespace
    await kube.delete("Secret", ns, "orders-app")
    foreign = await create_as_user(cluster_world, "Secret", "orders-app")
    await kube.delete("DatabaseCluster", ns, "orders")
    await cluster_world.reconcile(2)
    await cluster_world.release_claims()
    assert await cluster_world.reconcile() is None
    assert await cluster_world.get("Secret", "orders-ca") is None
    assert resource_version(await cluster_world.get("Secret", "orders-app")) == resource_version(foreign)


async def test_user_secrets_with_the_cluster_label_are_adopted(cluster_world: ClusterWorld) -> None:
    """The Secrets have the types that users and other tools give them."""
    ca = pki.create_ca("mine", cluster_world.namespace, cluster_world.env.now())
    for name, kind, content in (
        ("orders-app", "kubernetes.io/basic-auth", {"username": "app", "password": "theirs"}),
        ("orders-ca", "kubernetes.io/tls", {"tls.crt": ca.certificate, "tls.key": ca.key}),
    ):
        metadata = {"name": name, "namespace": cluster_world.namespace, "labels": {names.CLUSTER_LABEL: "orders"}}
        await cluster_world.kube.create({"kind": "Secret", "metadata": metadata, "type": kind, "stringData": content})
    await cluster_world.create()
    await cluster_world.reconcile(3)
    assert await ready_reason(cluster_world) == "Creating"
    app = await cluster_world.get("Secret", "orders-app")
    leaf = await cluster_world.get("Secret", "orders-1-tls")
    assert pki.text(app, "uri").startswith("postgresql://app:theirs@")
    assert pki.text(leaf, "ca.crt") == ca.certificate


async def test_removed_labels_are_restored(cluster_world: ClusterWorld) -> None:
    await cluster_world.create()
    await cluster_world.reconcile(2)
    before = await cluster_world.objects()
    for (kind, name), obj in before.items():
        if kind != "Lease":
            # The service mesh labels matter only when a Pod is created.
            managed_labels = obj["metadata"]["labels"].keys() - names.NO_MESH.keys()
            removal = {"metadata": {"labels": dict.fromkeys(managed_labels)}}
            await cluster_world.kube.patch(kind, cluster_world.namespace, name, removal)
    await cluster_world.reconcile(2)
    after = await cluster_world.objects()
    assert {k: o["metadata"]["uid"] for k, o in after.items()} == {k: o["metadata"]["uid"] for k, o in before.items()}
    assert {k: o["metadata"]["labels"] for k, o in after.items()} == {
        k: o["metadata"]["labels"] for k, o in before.items()
    }
    assert pki.text(after["Secret", "orders-ca"], "tls.key") == pki.text(before["Secret", "orders-ca"], "tls.key")


async def test_secret_copied_from_a_source_with_the_same_name_is_not_modified(cluster_world: ClusterWorld) -> None:
    """The Secret is copied without labels and owner, as docs/backup/second-site.md describes."""
    foreign = await create_as_user(cluster_world, "Secret", "orders-replica-tls")
    source = {"host": "orders-rw.prod.svc", "secret": {"name": "orders-replica-tls"}}
    await cluster_world.create(replica={"enabled": True, "source": source})
    await cluster_world.reconcile(2)
    assert await cluster_world.get("Pod", "orders-1") is not None
    assert await ready_reason(cluster_world) == "Creating"
    assert resource_version(await cluster_world.get("Secret", "orders-replica-tls")) == resource_version(foreign)


@pytest.mark.parametrize("spec", [{}, {"superuserAccess": True, "pooler": {"mode": "both"}}, {"instances": 1}])
async def test_conflict_check_covers_every_created_object(cluster_world: ClusterWorld, spec: dict[str, Any]) -> None:
    resource = await cluster_world.create(**spec)
    await cluster_world.reconcile(2)
    owned_names = ownership.names_of(await gather(resource, cluster_world.env))
    assert {*owned_names, ("Lease", "orders")} == set(await cluster_world.objects())
