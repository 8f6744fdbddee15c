"""Node affinity, the poolers' placement and settings, and managed parameters, on a real API server."""

import json

import pytest

from matriarch.resources import names
from matriarch.resources.config import KEY
from tests.apiserver.cluster_world import cluster_world
from tests.specs.api_manifests import manifest
from tests.specs.refused_customization import required_nodes

__all__ = ["cluster_world"]

FAST_DISKS = {"matchExpressions": [{"key": "example.com/iops", "operator": "Gt", "values": ["3000"]}]}
AFFINITY = {
    "requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": "spot", "operator": "DoesNotExist"}]}]
    },
    "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 5, "preference": FAST_DISKS}],
}


async def pooler_template(world):
    return (await world.get("Deployment", "orders-pooler-rw"))["spec"]["template"]


@pytest.mark.parametrize("engine", [{}, {"engine": "sqlite", "version": None, "instances": None}])
async def test_node_affinity_joins_the_operators_own_rules(cluster_world, engine):
    await cluster_world.create(**engine, scheduling={"nodeAffinity": AFFINITY})
    await cluster_world.reconcile()
    affinity = (await cluster_world.get("Pod", "orders-1"))["spec"]["affinity"]
    assert affinity["nodeAffinity"] == AFFINITY
    assert affinity["podAffinity"]


async def test_a_restore_takes_node_affinity(cluster_world):
    target = {"cluster": "copy", "overrides": {"scheduling": {"nodeAffinity": AFFINITY}}}
    restore = manifest("Restore", {"target": target})
    restore["metadata"]["namespace"] = cluster_world.namespace
    assert (await cluster_world.kube.create(restore))["spec"]["target"] == target


async def test_node_affinity_cannot_move_data_to_another_architecture(cluster_world):
    world = cluster_world
    await world.create(instances=1)
    await world.reconcile()
    recorded = {"metadata": {"annotations": {names.ARCHITECTURE: "arm64"}}}
    await world.kube.patch("PersistentVolumeClaim", world.namespace, "orders-1", recorded)
    for values, refused in ((["amd64", "arm64"], False), (["amd64"], True)):
        await world.change(scheduling={"nodeAffinity": required_nodes("kubernetes.io/arch", "In", values)})
        await world.reconcile()
        assert ((await world.condition("Stalled") or {}).get("reason") == "InvalidSpec") is refused


async def test_poolers_inherit_the_placement_until_they_have_their_own(cluster_world):
    world = cluster_world
    await world.create(pooler={}, scheduling={"nodeAffinity": AFFINITY, "nodeSelector": {"disk": "ssd"}})
    await world.reconcile(2)
    inherited = await pooler_template(world)
    assert inherited["spec"]["affinity"]["nodeAffinity"] == AFFINITY

    toleration = {"key": "web", "operator": "Equal", "value": "a", "effect": "NoExecute", "tolerationSeconds": 5}
    scheduling = {"nodeSelector": {"pool": "web"}, "tolerations": [toleration], "priorityClassName": "web"}
    await world.change(pooler={"scheduling": {**scheduling, "spread": [{"topologyKey": "rack", "rule": "required"}]}})
    await world.reconcile()
    pod = (await pooler_template(world))["spec"]
    assert {name: pod[name] for name in scheduling} == scheduling
    assert "nodeAffinity" not in pod["affinity"]
    (rack,) = pod["topologySpreadConstraints"]
    assert (rack["topologyKey"], rack["minDomains"], rack["matchLabelKeys"]) == ("rack", 2, ["pod-template-hash"])

    await world.change(pooler={"scheduling": None})
    await world.reconcile()
    assert await pooler_template(world) == inherited


async def test_only_valid_settings_reach_the_poolers(cluster_world):
    world = cluster_world

    async def settings_after(**parameters):
        await world.change(pooler={"parameters": parameters})
        await world.reconcile(2)
        return (await world.get("ConfigMap", "orders-pooler"))["data"]["pgbouncer-rw.ini"].splitlines()

    await world.create(pooler={}, parameters={"ssl_min_protocol_version": "TLSv1.3"})
    await world.reconcile(2)
    pods = await pooler_template(world)
    valid = await settings_after(query_timeout=1.5, log_stats=True)
    assert {"query_timeout = 1.5", "log_stats = 1", "client_tls_protocols = tlsv1.3"} <= set(valid)

    mistakes = {"query_timout": 1, "stats_period": "5s", "pool_mode": "session", "auth_type": "trust"}
    for name, value in (mistakes | {"ignore_startup_parameters": "a\nb = c"}).items():
        assert await settings_after(query_timeout=2, **{name: value}) == valid
        stalled = await world.condition("Stalled")
        assert stalled["reason"] == "InvalidSpec"
        assert name in stalled["message"]
        await world.change(pooler={"parameters": {name: None}})
    assert await pooler_template(world) == pods

    await settings_after(track_extra_parameters="search_path")  # PgBouncer reads it only at its start
    assert await pooler_template(world) != pods


async def test_values_in_force_do_not_reach_the_agents(cluster_world):
    await cluster_world.create(parameters={"wal_level": "logical", "data_sync_retry": False, "work_mem": "8MB"})
    await cluster_world.reconcile()
    (config,) = await cluster_world.kube.list("ConfigMap", cluster_world.namespace)
    assert json.loads(config["data"][KEY])["parameters"] == {"work_mem": "8MB"}

    await cluster_world.change(parameters={"data_sync_retry": True})
    await cluster_world.reconcile()
    assert (await cluster_world.condition("Stalled"))["reason"] == "InvalidSpec"
