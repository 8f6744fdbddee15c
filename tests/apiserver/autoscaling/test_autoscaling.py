"""The autoscaler's decisions reach the cluster's objects, and never its spec. The history is scripted."""

from __future__ import annotations

import json

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller.autoscaling import reconcile
from matriarch.controller.queue import Key
from matriarch.reports.insights import History, MetricPoint
from tests.apiserver.cluster_world import cluster_world

__all__ = ["cluster_world"]


@pytest.fixture
def week_of_history(monkeypatch):
    class Monitor:
        async def read(self, kind, path, seconds=0):
            if kind is not History:
                raise Unavailable("no forecast")
            return History(
                1800, tuple(MetricPoint(n, "orders-1", cpu_cores=2, memory_bytes=1 << 30) for n in range(99))
            )

    async def find_monitor(env, cluster):
        return Monitor()

    monkeypatch.setattr(reconcile, "find_monitor", find_monitor)


async def test_requests_are_applied_only_in_a_maintenance_window(cluster_world, week_of_history):
    created = await cluster_world.create(autoscaling={"resources": "Apply"})
    key = Key(reconcile.KIND, cluster_world.namespace, "orders")
    await reconcile.reconcile_autoscaler(key, cluster_world.env)
    assert (await cluster_world.condition("Autoscaling"))["reason"] == "NoWindow"
    assert (await cluster_world.status())["autoscaling"] == {"recommended": {"cpu": "2500m", "memory": "1536Mi"}}
    window = {"start": f"{cluster_world.env.now():%H:00}", "hours": 3}
    metadata = {"name": "nightly", "namespace": cluster_world.namespace}
    schedule = {"kind": "MaintenanceSchedule", "metadata": metadata, "spec": {"cluster": "orders", "window": window}}
    await cluster_world.kube.create(schedule)
    await reconcile.reconcile_autoscaler(key, cluster_world.env)
    await cluster_world.reconcile(3)
    (container,) = (await cluster_world.get("Pod", "orders-1"))["spec"]["containers"]
    assert container["resources"]["requests"] == {"cpu": "2500m", "memory": "1536Mi"}
    assert (await cluster_world.resource())["spec"] == created["spec"]


@pytest.mark.core
async def test_added_replicas_leave_the_quorum_as_it_was(cluster_world):
    await cluster_world.create(autoscaling={"replicas": {"maxInstances": 6}})
    decided = {"status": {"autoscaling": {"instances": 7}}}
    await cluster_world.kube.patch("DatabaseCluster", cluster_world.namespace, "orders", decided, subresource="status")
    await cluster_world.reconcile(2)
    config = json.loads((await cluster_world.get("ConfigMap", "orders-config"))["data"]["cluster.json"])
    assert (len(config["instances"]), config["sync"]["number"]) == (6, 1)
    assert sorted(config["cascading"]) == ["orders-4", "orders-5", "orders-6"]
