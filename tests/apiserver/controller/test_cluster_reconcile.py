"""Reconciling a DatabaseCluster on a real API server: its objects, drift correction, and the agents' permissions."""

from __future__ import annotations

import json
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl, KubectlError
from matriarch.common import pki
from matriarch.controller.cluster.reconcile import SHORT_RETRY_DELAY
from matriarch.decide.ha.lease_codec import from_manifest
from matriarch.resources import names
from tests.apiserver.cluster_world import EXPECTED, KEPT, KEPT_SECRETS, ClusterWorld, ControllerCrash, cluster_world

__all__ = ["cluster_world"]


@pytest.mark.core
async def test_first_reconcile_creates_all_objects(cluster_world: ClusterWorld) -> None:
    created = await cluster_world.create()
    await cluster_world.reconcile()
    objects = await cluster_world.objects()
    assert set(objects) == EXPECTED
    for (kind, name), obj in objects.items():
        owners = [o["uid"] for o in obj["metadata"].get("ownerReferences") or ()]
        is_kept = kind in KEPT or name in KEPT_SECRETS
        assert owners == ([] if is_kept else [created["metadata"]["uid"]]), (kind, name)
        for key, value in names.labels("orders").items():
            assert obj["metadata"]["labels"][key] == value
    lease = from_manifest(objects["Lease", "orders"]).state
    assert (lease.epoch, lease.bootstrap, lease.holder) == (0, "orders-1", None)


@pytest.mark.core
async def test_repeated_reconcile_writes_nothing(cluster_world: ClusterWorld) -> None:
    await cluster_world.create()
    await cluster_world.reconcile(2)
    before = {k: o["metadata"]["resourceVersion"] for k, o in (await cluster_world.objects()).items()}
    resource = (await cluster_world.resource())["metadata"]["resourceVersion"]
    cluster_world.kube.changes = 0
    await cluster_world.reconcile(2)
    assert cluster_world.kube.changes == 0
    assert {k: o["metadata"]["resourceVersion"] for k, o in (await cluster_world.objects()).items()} == before
    assert (await cluster_world.resource())["metadata"]["resourceVersion"] == resource


async def test_previous_archive_key_is_recorded_and_mounted(cluster_world: ClusterWorld) -> None:
    store = {"name": "main", "s3": {"bucket": "backups", "credentials": {"secretName": "s3"}}}
    backup = {"stores": [store], "walArchive": {"store": "main"}}
    await cluster_world.create(backup=backup)
    await cluster_world.reconcile()
    assert (await cluster_world.status())["archiveKeys"] == [{"name": "orders-backup-key", "key": "key"}]
    await cluster_world.change(backup={**backup, "stores": [{**store, "encryption": {"keySecret": {"name": "own"}}}]})
    await cluster_world.reconcile()
    assert [key["name"] for key in (await cluster_world.status())["archiveKeys"]] == ["own", "orders-backup-key"]
    await cluster_world.kube.delete("Pod", cluster_world.namespace, "orders-3")
    await cluster_world.reconcile(2)
    pod = await cluster_world.get("Pod", "orders-3")
    assert pod is not None
    (volume,) = (v["projected"]["sources"] for v in pod["spec"]["volumes"] if v["name"] == "archive-key")
    assert [source["secret"]["name"] for source in volume] == ["own", "orders-backup-key"]


async def test_archiving_resumes_when_the_cluster_is_recreated_on_its_volumes(cluster_world: ClusterWorld) -> None:
    """Otherwise writes before the next backup would be unrecoverable, although the previous backup is a valid base."""
    stores = [{"name": n, "s3": {"bucket": f"in-{n}", "credentials": {"secretName": "s3"}}} for n in ("main", "far")]

    async def archive_bucket() -> object:
        config = await cluster_world.get("ConfigMap", "orders-config")
        assert config is not None
        return json.loads(config["data"]["cluster.json"]).get("archive", {}).get("bucket")

    created = await cluster_world.create(backup={"stores": stores})
    await cluster_world.reconcile()
    assert await archive_bucket() is None
    metadata = {"name": "orders", "namespace": cluster_world.namespace}
    status = {"backup": {"archive": {"store": "far", "proven": True}}}
    await cluster_world.kube.apply_status(
        {"kind": "DatabaseCluster", "metadata": metadata, "status": status}, manager="matriarch-backup"
    )
    await cluster_world.reconcile(2)
    assert await archive_bucket() == "in-far"
    await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")
    await cluster_world.collect_garbage(created["metadata"]["uid"])
    await cluster_world.create(backup={"stores": stores})
    await cluster_world.reconcile()
    assert await archive_bucket() == "in-far"


POOLER = {
    *((k, f"orders-pooler-{d}") for k in ("Deployment", "Service", "PodDisruptionBudget") for d in ("rw", "ro")),
    *((k, "orders-pooler") for k in ("ServiceAccount", "Role", "RoleBinding", "ConfigMap")),
    ("Secret", "orders-pooler-tls"),
}


async def test_pooler_is_created_updated_and_deleted(cluster_world: ClusterWorld) -> None:
    await cluster_world.create(pooler={"mode": "both", "resources": {"requests": {"cpu": "0.1", "memory": "0.1Gi"}}})
    await cluster_world.reconcile(2)
    objects = await cluster_world.objects()
    assert set(objects) == EXPECTED | POOLER
    leaf = pki.describe(pki.text(objects["Secret", "orders-pooler-tls"], "tls.crt"))
    assert leaf is not None
    assert f"orders-pooler-rw.{cluster_world.namespace}.svc" in leaf.hosts
    app = objects["Secret", "orders-app"]
    host = f"orders-pooler-rw.{cluster_world.namespace}.svc"
    assert pki.text(app, "pooler-uri") == f"postgresql://app:{pki.text(app, 'password')}@{host}:5432/app"
    status = (await cluster_world.resource())["status"]
    assert status["endpoints"]["pooledWrite"] == host
    assert status["effective"]["pooler"]["maxConnections"] == 10
    condition = next(c for c in status["conditions"] if c["type"] == "PoolerAvailable")
    assert (condition["status"], condition["reason"]) == ("False", "NoPod")
    cluster_world.kube.changes = 0
    await cluster_world.reconcile(2)  # equal quantities in another notation are not a change
    assert cluster_world.kube.changes == 0

    await cluster_world.change(pooler={"mode": "rw", "instances": 1, "maxConnections": 20})
    await cluster_world.reconcile(2)
    objects = await cluster_world.objects()
    deleted = {("PodDisruptionBudget", "orders-pooler-rw")}
    assert {k for k in objects if "pooler" in k[1]} == {k for k in POOLER if not k[1].endswith("-ro")} - deleted
    assert "default_pool_size = 20" in objects["ConfigMap", "orders-pooler"]["data"]["pgbouncer-rw.ini"]
    assert objects["Deployment", "orders-pooler-rw"]["spec"]["replicas"] == 1

    await cluster_world.change(pooler=None)
    await cluster_world.reconcile(2)
    objects = await cluster_world.objects()
    assert set(objects) == EXPECTED
    assert not [key for key in objects["Secret", "orders-app"]["data"] if key.startswith("pooler")]


async def test_a_default_cpu_limit_is_accepted(cluster_world: ClusterWorld, kubectl: Kubectl) -> None:
    limits = {"limits": [{"type": "Container", "default": {"cpu": "500m"}, "defaultRequest": {"cpu": "100m"}}]}
    metadata = {"name": "house", "namespace": cluster_world.namespace}
    limit_range = {"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": limits}
    kubectl.run("create", "-f", "-", stdin=json.dumps(limit_range))
    await cluster_world.create()
    await cluster_world.reconcile(2)
    assert await cluster_world.condition("Advice") is None
    pods = [(await cluster_world.get("Pod", f"orders-{n}") or {})["metadata"]["uid"] for n in (1, 2, 3)]
    await cluster_world.reconcile(2)
    assert [(await cluster_world.get("Pod", f"orders-{n}") or {})["metadata"]["uid"] for n in (1, 2, 3)] == pods


async def test_pods_get_their_claim_uid_and_secrets_are_consistent(cluster_world: ClusterWorld) -> None:
    await cluster_world.create()
    await cluster_world.reconcile()
    objects = await cluster_world.objects()
    for i in (1, 2, 3):
        env = {e["name"]: e.get("value") for e in objects["Pod", f"orders-{i}"]["spec"]["containers"][0]["env"]}
        assert env["MATRIARCH_CLAIM_UID"] == objects["PersistentVolumeClaim", f"orders-{i}"]["metadata"]["uid"]
    ca_secret = objects["Secret", "orders-ca"]
    keys = {pki.text(objects["Secret", f"orders-{i}-tls"], "heartbeat.key") for i in (1, 2, 3)}
    assert keys == {pki.text(ca_secret, "heartbeat.key")}
    assert len(bytes.fromhex(keys.pop())) == 32
    ca = pki.describe(pki.text(ca_secret, "tls.crt"))
    leaf = pki.describe(pki.text(objects["Secret", "orders-1-tls"], "tls.crt"))
    assert ca is not None
    assert leaf is not None
    assert leaf.issuer_key_id == ca.key_id
    assert {"orders-1", "orders-rw", f"orders-rw.{cluster_world.namespace}.svc", "localhost"} <= leaf.hosts
    assert f"orders-1.orders-members.{cluster_world.namespace}.svc" in leaf.hosts
    app = objects["Secret", "orders-app"]
    password = pki.text(app, "password")
    assert len(password) >= 32
    assert pki.text(app, "uri") == f"postgresql://app:{password}@orders-rw.{cluster_world.namespace}.svc:5432/app"


@pytest.mark.parametrize("step", range(1, 33))
async def test_creation_completes_after_a_controller_crash_before_any_write(
    cluster_world: ClusterWorld, step: int
) -> None:
    await cluster_world.create()
    cluster_world.kube.changes = 0
    cluster_world.kube.crash_before = step
    try:
        await cluster_world.reconcile()
    except ControllerCrash:
        pass
    else:
        pytest.fail(f"a reconcile makes fewer than {step} writes")
    lease = await cluster_world.get("Lease", "orders")
    if lease is None:
        assert not await cluster_world.kube.list("PersistentVolumeClaim", cluster_world.namespace)
    cluster_world.kube.crash_before = None
    await cluster_world.reconcile(2)
    objects = await cluster_world.objects()
    assert set(objects) == EXPECTED
    ca = pki.describe(pki.text(objects["Secret", "orders-ca"], "tls.crt"))
    for i in (1, 2, 3):
        leaf = pki.describe(pki.text(objects["Secret", f"orders-{i}-tls"], "tls.crt"))
        assert ca is not None
        assert leaf is not None
        assert leaf.issuer_key_id == ca.key_id
    assert (await cluster_world.condition("Stalled")) is None


class TestDrift:
    """The controller reverts external changes, but leaves alone the fields that agents own."""

    async def test_deleted_and_changed_objects_are_restored(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        await cluster_world.reconcile()
        kube = cluster_world.kube
        ns = cluster_world.namespace
        await kube.delete("Service", ns, "orders-rw")
        await kube.delete("Secret", ns, "orders-2-tls")
        await kube.patch("Role", ns, "orders", {"rules": []})
        await kube.patch(
            "Service", ns, "orders-ro", {"metadata": {"labels": {names.CLUSTER_LABEL: "orders", "x": "y"}}}
        )
        await cluster_world.reconcile()
        objects = await cluster_world.objects()
        assert set(objects) == EXPECTED
        assert objects["Role", "orders"]["rules"]
        assert objects["Service", "orders-ro"]["metadata"]["labels"]["x"] == "y"

    async def test_endpoints_belong_to_the_agents(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        await cluster_world.reconcile()
        kube = cluster_world.kube
        ns = cluster_world.namespace
        endpoints = [{"addresses": ["10.1.2.3"], "conditions": {"ready": True}}]
        merge: dict[str, Any] = {"metadata": {"annotations": {"matriarch.dev/epoch": "7"}}, "endpoints": endpoints}
        await kube.patch("EndpointSlice", ns, "orders-rw", merge)
        await kube.patch("EndpointSlice", ns, "orders-rw", {"metadata": {"labels": {names.CLUSTER_LABEL: None}}})
        await kube.patch("EndpointSlice", ns, "orders-rw", {"metadata": {"labels": {names.CLUSTER_LABEL: "orders"}}})
        await cluster_world.change(instances=2)
        await cluster_world.reconcile(2)
        found = await cluster_world.get("EndpointSlice", "orders-rw")
        assert found is not None
        assert found["endpoints"][0]["addresses"] == ["10.1.2.3"]
        assert found["metadata"]["annotations"]["matriarch.dev/epoch"] == "7"

    async def test_changed_password_is_kept_and_derived_keys_are_updated(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        await cluster_world.reconcile()
        kube = cluster_world.kube
        ns = cluster_world.namespace
        await kube.patch("Secret", ns, "orders-app", {"stringData": {"password": "p:w/1"}, "data": {"uri": None}})
        await cluster_world.reconcile()
        app = await cluster_world.get("Secret", "orders-app")
        assert pki.text(app, "password") == "p:w/1"
        assert pki.text(app, "uri").startswith("postgresql://app:p%3Aw%2F1@")
        assert pki.text(app, "pgpass").strip().endswith(r":app:app:p\:w/1")
        await kube.delete("Secret", ns, "orders-app")
        await cluster_world.reconcile()
        assert pki.text(await cluster_world.get("Secret", "orders-app"), "password") == "p:w/1"

    async def test_lost_ca_is_replaced_without_losing_the_heartbeat_key(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        await cluster_world.reconcile()
        before = await cluster_world.get("Secret", "orders-ca")
        await cluster_world.kube.delete("Secret", cluster_world.namespace, "orders-ca")
        await cluster_world.reconcile(2)
        after = await cluster_world.get("Secret", "orders-ca")
        assert pki.text(after, "heartbeat.key") == pki.text(before, "heartbeat.key")
        assert pki.text(after, "tls.crt") != pki.text(before, "tls.crt")
        leaf = await cluster_world.get("Secret", "orders-1-tls")
        old = pki.describe(pki.text(before, "tls.crt"))
        assert old is not None
        assert old.fingerprint in pki.fingerprints(pki.text(leaf, "ca.crt"))


async def test_scaling_down_before_bootstrap_changes_the_bootstrap_instance(cluster_world: ClusterWorld) -> None:
    await cluster_world.create(primary="orders-3")
    await cluster_world.reconcile()
    await cluster_world.change(instances=1, primary=None)
    await cluster_world.reconcile(4)
    await cluster_world.release_claims()
    await cluster_world.reconcile(4)
    lease = await cluster_world.get("Lease", "orders")
    assert lease is not None
    assert from_manifest(lease).state.bootstrap == "orders-1"
    objects = await cluster_world.objects()
    assert {n for k, n in objects if k in {"Pod", "PersistentVolumeClaim"}} == {"orders-1"}
    assert ("EndpointSlice", "orders-3") not in objects
    assert ("Secret", "orders-3-tls") not in objects
    assert ("PodDisruptionBudget", "orders") not in objects


async def test_superuser_secret_follows_superuser_access(cluster_world: ClusterWorld) -> None:
    await cluster_world.create(superuserAccess=True)
    await cluster_world.reconcile(2)
    secret = await cluster_world.get("Secret", "orders-superuser")
    assert pki.text(secret, "username") == "postgres"
    await cluster_world.change(superuserAccess=False)
    await cluster_world.reconcile()
    assert await cluster_world.get("Secret", "orders-superuser") is None


async def test_volumes_grow_once_they_are_bound(cluster_world: ClusterWorld) -> None:
    await cluster_world.create()
    await cluster_world.reconcile()
    await cluster_world.change(storage={"size": "3Gi"})
    await cluster_world.reconcile()
    claim = await cluster_world.get("PersistentVolumeClaim", "orders-1")
    assert claim is not None
    assert claim["spec"]["resources"]["requests"]["storage"] == "1Gi"

    await cluster_world.bind("orders-1")
    await cluster_world.change(instances=2)
    assert await cluster_world.reconcile() == SHORT_RETRY_DELAY
    ready = await cluster_world.condition("Ready")
    assert ready is not None
    assert "does not allow volume expansion" in ready["message"]  # the claim has no expandable storage class
    assert "Set it back to 1Gi" in ready["message"]
    lease = await cluster_world.get("Lease", "orders")
    assert lease is not None
    assert from_manifest(lease).state.leaving == ("orders-3",), "the failed expansion blocked the scale-down"


class TestPermissions:
    """An agent's permissions in its namespace, according to the API server."""

    @pytest.mark.parametrize(
        ("verb", "resource", "allowed"),
        [
            ("update", "lease/orders", True),
            ("update", "lease/other", False),
            ("delete", "lease/orders", False),
            ("get", "configmap/orders-config", True),
            ("update", "configmap/orders-config", False),
            ("patch", "endpointslice/orders-rw", True),
            ("patch", "endpointslice/orders-2", True),
            ("patch", "endpointslice/other", False),
            ("create", "endpointslice/orders-rw --subresource=restricted", True),
            ("create", "endpointslice/other --subresource=restricted", False),
            ("patch", "pod/orders-3", True),
            ("patch", "pod/other", False),
            ("delete", "pod/orders-1", False),
            ("get", "secret/orders-ca", False),
            ("list", "secrets", False),
            ("list", "endpointslices", True),
            ("create", "events", True),
        ],
    )
    async def test_agent_has_only_the_permissions_it_needs(
        self, cluster_world: ClusterWorld, kubectl: Kubectl, verb: str, resource: str, *, allowed: bool
    ) -> None:
        await cluster_world.create()
        await cluster_world.reconcile()
        account = f"system:serviceaccount:{cluster_world.namespace}:orders"
        try:
            answer = kubectl.run(
                "auth", "can-i", verb, *resource.split(), "-n", cluster_world.namespace, f"--as={account}"
            )
        except KubectlError as e:
            answer = e.stderr or "no"
        assert answer.strip().startswith("yes") == allowed
