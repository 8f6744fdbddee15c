"""Pod affinity, the disruption budget, metadata for one Secret and unloaded modules, on a real API server."""

from __future__ import annotations

from matriarch.controller.security import audit_cluster
from tests.apiserver.cluster_world import cluster_world

__all__ = ["cluster_world"]

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
EXPRESSION = {"key": "tier", "operator": "In", "values": ["web"]}
TERM = {
    "labelSelector": {"matchLabels": {"app": "shop"}, "matchExpressions": [EXPRESSION]},
    "namespaces": ["shop"],
    "namespaceSelector": {},
    "topologyKey": "topology.kubernetes.io/zone",
}
RULES = {REQUIRED: [TERM], PREFERRED: [{"weight": 7, "podAffinityTerm": TERM}]}
REFLECTED = {"reflector.v1.k8s.emberstack.com/reflection-allowed": "true"}


async def test_pod_affinity_is_added_to_the_spread(cluster_world):
    world = cluster_world
    scheduling = {"podAffinity": RULES, "podAntiAffinity": RULES}
    await world.create(instances=1, scheduling=scheduling, pooler={"instances": 1, "scheduling": scheduling})
    await world.reconcile()
    pooler = (await world.get("Deployment", "orders-pooler-rw"))["spec"]["template"]
    for pod in (await world.get("Pod", "orders-1"), pooler):
        affinity = pod["spec"]["affinity"]
        assert affinity["podAffinity"] == RULES
        assert [term["weight"] for term in affinity["podAntiAffinity"][PREFERRED]] == [100, 50, 7]
        assert EXPRESSION in affinity["podAntiAffinity"][REQUIRED][0]["labelSelector"]["matchExpressions"]

    target = {"cluster": "copy", "overrides": {"scheduling": scheduling}}
    spec = {"source": {"backup": {"name": "last"}}, "target": target}
    restore = {"kind": "Restore", "metadata": {"name": "copy", "namespace": world.namespace}, "spec": spec}
    assert (await world.kube.create(restore))["spec"] == spec

    await world.change(pooler={"scheduling": None})
    await world.reconcile()
    pooler = (await world.get("Deployment", "orders-pooler-rw"))["spec"]["template"]
    assert "podAffinity" not in pooler["spec"]["affinity"]


async def test_disruption_budgets_can_be_turned_off_and_on(cluster_world):
    world = cluster_world
    await world.create(instances=2, pooler={"instances": 2})
    for setting in (None, False, True):
        await world.change(disruptionBudget=setting)
        await world.reconcile()
        found = {budget["metadata"]["name"] for budget in await world.kube.list("PodDisruptionBudget", world.namespace)}
        assert not found if setting is False else found >= {"orders", "orders-pooler-rw"}


async def test_audit_reports_replicated_keys_until_the_entry_names_one_secret(cluster_world):
    world = cluster_world

    async def reported():
        findings = (await audit_cluster(world.env, await world.resource())).findings
        return {finding.subject for finding in findings if finding.id == "replicated-key"}

    metadata = {
        "name": "orders-backup-key",
        "namespace": world.namespace,
        "annotations": {"kubed.appscode.com/sync": ""},
    }
    await world.kube.create({"kind": "Secret", "metadata": metadata})
    await world.create(instances=1, superuserAccess=True, metadata=[{"kinds": ["Secret"], "annotations": REFLECTED}])
    await world.reconcile()
    assert await reported() == {"orders-ca", "orders-backup-key"}
    await world.change(metadata=[{"secret": "app", "annotations": REFLECTED}])
    await world.reconcile()
    objects = await world.objects()
    marked = [ref for ref, obj in objects.items() if REFLECTED.keys() & obj["metadata"].get("annotations", {}).keys()]
    assert marked == [("Secret", "orders-app")]
    assert await reported() == {"orders-backup-key"}


async def test_parameter_of_an_unloaded_module_is_named(cluster_world):
    world = cluster_world
    await world.create(instances=1, parameters={"auto_explain.log_min_duration": "10s"})
    await world.reconcile()
    assert "auto_explain.log_min_duration" in (await world.condition("Advice"))["message"]
    await world.change(parameters={"shared_preload_libraries": "auto_explain"})
    await world.reconcile()
    assert await world.condition("Advice") is None
