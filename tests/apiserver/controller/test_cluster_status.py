"""A DatabaseCluster's status on a real API server: during creation, with an invalid spec, and after rejections."""

from __future__ import annotations

import asyncio
import json

import pytest

from dev.clients.kubectl import Kubectl
from matriarch.controller.cluster import gather
from matriarch.controller.cluster.reconcile import SHORT_RETRY_DELAY
from matriarch.controller.writes import apply_status
from matriarch.kube.errors import Invalid
from matriarch.postgres.config.parameters import Finding
from matriarch.resources import names
from tests.apiserver.cluster_world import ClusterWorld, cluster_world

__all__ = ["cluster_world"]


class TestStatus:
    """The contract of the conditions."""

    async def test_new_cluster_is_reconciling_and_not_ready(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        assert (await cluster_world.status())["observedGeneration"] == -1
        await cluster_world.reconcile()
        status = await cluster_world.status()
        conditions = {c["type"]: c for c in status["conditions"]}
        assert conditions["Ready"]["status"] == "False"
        assert conditions["Reconciling"]["status"] == "True"
        assert "Stalled" not in conditions
        assert status["observedGeneration"] == 1
        assert {c["observedGeneration"] for c in status["conditions"]} == {1}
        assert status["effective"]["sync"] == {"mode": "quorum", "number": 1, "durability": "required"}
        assert status["endpoints"]["write"] == f"orders-rw.{cluster_world.namespace}.svc"

    async def test_events_mark_a_fault_and_its_end(self, cluster_world: ClusterWorld) -> None:
        async def events_after_reconcile():
            await cluster_world.reconcile(2)
            found = await cluster_world.kube.list("Event", cluster_world.namespace)
            return sorted((event["reason"], event["type"]) for event in found)

        await cluster_world.create()
        assert await events_after_reconcile() == []
        await cluster_world.change(parameters={"work_men": "64MB"})
        assert await events_after_reconcile() == [("HealthDegraded", "Warning")]
        await cluster_world.change(parameters=None)
        assert await events_after_reconcile() == [("HealthDegraded", "Warning"), ("Healthy", "Normal")]

    async def test_recovery_point_without_an_archive_is_the_backup(self, cluster_world: ClusterWorld) -> None:
        backup = {"coveredUntil": "2026-03-01T02:00:00Z"}
        await apply_status(cluster_world.env, await cluster_world.create(), {"backup": backup}, manager="backups")
        await cluster_world.reconcile()
        assert (await cluster_world.status())["recoverableUntil"] == backup["coveredUntil"]

    async def test_the_scale_subresource_finds_the_pods(self, cluster_world: ClusterWorld, kubectl: Kubectl) -> None:
        await cluster_world.create()
        await cluster_world.reconcile(2)
        path = f"/apis/matriarch.dev/v1alpha1/namespaces/{cluster_world.namespace}/databaseclusters/orders/scale"
        scale = json.loads(kubectl.run("get", "--raw", path))
        assert scale["spec"]["replicas"] == 3
        assert scale["status"]["replicas"] == 3
        found = kubectl.run(
            "get", "pods", "-n", cluster_world.namespace, "-l", scale["status"]["selector"], "-o", "name"
        )
        assert len(found.split()) == 3

    @pytest.mark.parametrize(
        ("name", "value", "message"),
        [("work_men", "64MB", "work_mem"), ("max_connections", "lots", "lots")],  # the second needs ordered restarts
    )
    async def test_a_misspelt_parameter_stalls_and_changes_nothing(
        self, cluster_world: ClusterWorld, name: str, value: str, message: str
    ) -> None:
        await cluster_world.create()
        await cluster_world.reconcile(2)
        before = {k: o["metadata"]["resourceVersion"] for k, o in (await cluster_world.objects()).items()}
        await cluster_world.change(parameters={name: value}, instances=2)
        await cluster_world.reconcile()
        stalled = await cluster_world.condition("Stalled")
        assert stalled is not None
        assert (stalled["status"], stalled["reason"], stalled["observedGeneration"]) == ("True", "InvalidSpec", 2)
        assert name in stalled["message"]
        assert message in stalled["message"]
        assert await cluster_world.condition("Reconciling") is None
        assert {k: o["metadata"]["resourceVersion"] for k, o in (await cluster_world.objects()).items()} == before
        # The cluster is still reconciled, with its previous spec.
        await cluster_world.kube.delete("Pod", cluster_world.namespace, "orders-3")
        await cluster_world.kube.delete("Service", cluster_world.namespace, "orders-ro")
        await cluster_world.reconcile()
        assert set(await cluster_world.objects()) == set(before)
        stalled = await cluster_world.condition("Stalled")
        assert stalled is not None
        assert "runs with its previous spec" in stalled["message"]
        await cluster_world.change(parameters=None, instances=3)
        await cluster_world.reconcile()
        assert await cluster_world.condition("Stalled") is None

    async def test_cluster_is_still_reconciled_when_a_newer_rule_rejects_its_spec(
        self, cluster_world: ClusterWorld, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        await cluster_world.create()
        await cluster_world.reconcile(2)
        stricter = [Finding("work_mem", "InvalidParameter", "a rule that nobody knew")]
        monkeypatch.setattr(gather, "findings", lambda *_, **__: stricter)
        await cluster_world.kube.delete("Pod", cluster_world.namespace, "orders-3")
        await cluster_world.reconcile()
        assert await cluster_world.get("Pod", "orders-3") is not None
        stalled = await cluster_world.condition("Stalled")
        assert stalled is not None
        assert "a rule that nobody knew" in stalled["message"]

    async def test_cluster_is_still_reconciled_after_a_manual_volume_expansion(
        self, cluster_world: ClusterWorld, kubectl: Kubectl
    ) -> None:
        storage_class = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "grows"}}
        kubectl.run(
            "apply", "-f", "-", stdin=json.dumps({**storage_class, "provisioner": "x/y", "allowVolumeExpansion": True})
        )
        await cluster_world.create(storage={"size": "1Gi", "storageClassName": "grows"})
        await cluster_world.reconcile(2)
        await cluster_world.bind_all()
        larger = {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}
        await cluster_world.kube.patch("PersistentVolumeClaim", cluster_world.namespace, "orders-1", larger)
        await cluster_world.kube.delete("Pod", cluster_world.namespace, "orders-3")
        await cluster_world.reconcile()
        assert await cluster_world.get("Pod", "orders-3") is not None
        advice = await cluster_world.condition("Advice")
        assert advice is not None
        assert "2Gi" in advice["message"]

    async def test_rejected_object_is_reported(self, cluster_world: ClusterWorld) -> None:
        """The cluster's RoleBinding cannot be corrected, because `roleRef` is immutable."""
        ns = cluster_world.namespace
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "other"}
        metadata = {"name": "orders", "namespace": ns, "labels": {names.CLUSTER_LABEL: "orders"}}
        manifest = {"kind": "RoleBinding", "metadata": metadata, "roleRef": role, "subjects": []}
        await cluster_world.kube.create(manifest)
        await cluster_world.create()
        with pytest.raises(Invalid):
            await cluster_world.reconcile()
        ready = await cluster_world.condition("Ready")
        assert ready is not None
        assert (ready["status"], ready["reason"]) == ("False", "ObjectRefused")
        assert "orders" in ready["message"]
        assert (await cluster_world.status())["observedGeneration"] == 1
        assert await cluster_world.get("PersistentVolumeClaim", "orders-1") is None

    async def test_unreachable_webhook_is_reported(self, cluster_world: ClusterWorld, kubectl: Kubectl) -> None:
        ns = cluster_world.namespace
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
        hook = {
            "name": "dead.example.com",
            "clientConfig": {"url": "https://127.0.0.1:1/"},
            "rules": [rule],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": ns}},
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        manifest = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
        await cluster_world.create()
        await cluster_world.reconcile()
        kubectl.run("create", "-f", "-", stdin=json.dumps({**manifest, "metadata": {"name": ns}, "webhooks": [hook]}))
        try:
            await cluster_world.kube.delete("Pod", ns, "orders-3")
            async with asyncio.timeout(20):
                while True:  # a new webhook takes effect after a short delay
                    requeue_after = await cluster_world.reconcile()
                    if await cluster_world.get("Pod", "orders-3") is None:
                        break
                    await cluster_world.kube.delete("Pod", ns, "orders-3")
        finally:
            kubectl.run("delete", "validatingwebhookconfiguration", ns)
        assert requeue_after == SHORT_RETRY_DELAY
        ready = await cluster_world.condition("Ready")
        assert ready is not None
        assert (ready["status"], ready["reason"]) == ("False", "ObjectRefused")
        assert "dead.example.com" in ready["message"]

    async def test_transition_time_changes_only_with_the_condition_status(self, cluster_world: ClusterWorld) -> None:
        await cluster_world.create()
        await cluster_world.reconcile()
        first = await cluster_world.condition("Ready")
        await cluster_world.change(instances=2)
        await cluster_world.reconcile()
        second = await cluster_world.condition("Ready")
        assert first is not None
        assert second is not None
        assert second["observedGeneration"] == 2
        assert second["lastTransitionTime"] == first["lastTransitionTime"]
