"""The agents' permission to mark pooler Pods as not ready, and their write."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.agent.primary.lost_poolers import mark_not_ready
from matriarch.controller.cluster.facts import is_ready
from matriarch.decide.instance.lost_poolers import PoolerEndpoint
from matriarch.resources import names, pooler
from tests.apiserver.cluster_world import ClusterWorld, cluster_world

__all__ = ["cluster_world"]

ROLE = "orders-pooler.readiness"


async def run_poolers(world: ClusterWorld) -> list[PoolerEndpoint]:
    await world.create(pooler={})
    await world.reconcile(2)
    assert await world.get("Role", ROLE) is None
    deployment = await world.get("Deployment", "orders-pooler-rw")
    assert deployment is not None
    endpoints = []
    for number, cluster in enumerate(("orders", "orders", "billing"), 1):
        name = f"pooler-{number}"
        address = f"192.0.2.{number}"
        metadata = {"name": name, "namespace": world.namespace, "labels": names.pooler_selector(cluster, "rw")}
        await world.kube.create({"kind": "Pod", "metadata": metadata, "spec": deployment["spec"]["template"]["spec"]})
        status = {"podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}
        await world.kube.patch("Pod", world.namespace, name, {"status": status}, subresource="status")
        endpoints.append(PoolerEndpoint("rw", name, address, f"node{number}", ready=True))
    return endpoints


async def test_the_role_names_exactly_the_clusters_poolers(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    await run_poolers(world)
    for pods in (["pooler-1", "pooler-2"], ["pooler-2"]):
        await world.reconcile()
        role = await world.get("Role", ROLE)
        assert role is not None
        assert [rule["resourceNames"] for rule in role["rules"]] == [pods, pods]
        await world.kube.delete("Pod", world.namespace, pods[0], grace=0)
    await world.reconcile()
    assert (await world.get("Role", ROLE), await world.get("RoleBinding", ROLE)) == (None, None)


async def test_an_outdated_slice_never_empties_the_service(cluster_world: ClusterWorld) -> None:
    kube = cluster_world.kube
    namespace = cluster_world.namespace
    first, second, _ = await run_poolers(cluster_world)
    assert not await mark_not_ready(kube, namespace, replace(first, address="192.0.2.9"), second, "silent")
    assert await mark_not_ready(kube, namespace, first, second, "silent")
    assert not await mark_not_ready(kube, namespace, second, first, "silent")
    pods = await kube.list("Pod", namespace, names.pooler_selector("orders", "rw"))
    assert [is_ready(pod["status"]) for pod in pods] == [False, True]


async def test_new_probes_wait_for_a_new_image(cluster_world: ClusterWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    async def template() -> dict:
        await cluster_world.reconcile(2)
        return (await cluster_world.get("Deployment", "orders-pooler-rw"))["spec"]["template"]

    def earlier_container(*arguments: object) -> dict:
        container = current_container(*arguments)
        del container["startupProbe"]
        container["readinessProbe"]["timeoutSeconds"] = 2
        return container

    current_container = pooler._container
    with monkeypatch.context() as earlier_operator:
        earlier_operator.setattr(pooler, "_container", earlier_container)
        await cluster_world.create(pooler={})
        before = await template()
    assert await template() == before

    monkeypatch.setitem(cluster_world.env.settings.postgres_images, "17", "localhost/matriarch/postgres:next")
    (container,) = (await template())["spec"]["containers"]
    assert min(container[f"{kind}Probe"]["timeoutSeconds"] for kind in ("startup", "readiness", "liveness")) >= 10
