"""An expansion that the API server accepts and the provider does not finish. The test sets the PVCs' status."""

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller.autoscaling import reconcile
from matriarch.reports.insights import History, MetricPoint
from tests.apiserver.cluster_world import cluster_world
from tests.support.doctor import replication_checks

__all__ = ["cluster_world"]

ERROR = {"conditions": [{"type": "ControllerResizeError", "status": "True", "message": "rate limit"}]}
INFEASIBLE = {"allocatedResourceStatuses": {"storage": "NodeResizeInfeasible"}}


class FullVolume:
    async def read(self, kind, path, seconds=0):
        if kind is not History:
            raise Unavailable("no forecast")
        return History(10, (MetricPoint(0, "orders-1", volume_bytes=98 << 30, volume_used_bytes=97 << 30),))


@pytest.mark.parametrize(
    ("instance", "status", "reason", "result", "grows"),
    [
        pytest.param("orders-1", ERROR, "ExpansionFailed", "fail", False, marks=pytest.mark.core),
        ("orders-2", INFEASIBLE, "ExpansionFailed", "fail", False),
        ("orders-1", {}, "ExpansionPending", "warn", False),
        ("orders-2", {}, "ExpansionPending", "warn", True),
    ],
)
async def test_an_unfinished_expansion(cluster_world, monkeypatch, instance, status, reason, result, grows):
    world = cluster_world

    async def find_monitor(env, cluster):
        return FullVolume()

    async def provide(size, **more):
        patch = {"status": {"phase": "Bound", "capacity": {"storage": size}, **more}}
        await world.kube.patch("PersistentVolumeClaim", world.namespace, instance, patch, subresource="status")
        await world.reconcile()
        return await world.condition("VolumesExpanded")

    monkeypatch.setattr(reconcile, "find_monitor", find_monitor)
    await world.create(storage={"size": "120Gi"}, autoscaling={"storage": {"maxSize": "130Gi"}})
    await world.reconcile(3)
    assert await provide("120Gi") is None
    found = await provide("100Gi", **status)
    assert (found["status"], found["reason"]) == ("False", reason)
    await reconcile.reconcile_autoscaler(world.key, world.env)
    assert (await world.status()).get("autoscaling", {}).get("volumeSize") == ("130Gi" if grows else None)
    assert (await world.condition("Autoscaling"))["reason"] == ("Active" if grows else reason)
    checks = replication_checks(await world.resource())
    assert [check.result for check in checks if found["message"] in check.detail] == [result]
    assert await provide("1Ti") is None
