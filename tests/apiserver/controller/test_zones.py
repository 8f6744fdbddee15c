"""The zones of real Node objects reach the InstancesSpread condition and `doctor`."""

from dataclasses import replace

from matriarch.controller.zones import refresh_zones
from matriarch.decide.cluster.placement import ZONE_LABEL
from matriarch.kube.client import Kube
from matriarch.kube.config import Credentials, connection
from matriarch.kube.kinds import KINDS
from tests.apiserver.cluster_world import ClusterWorld, cluster_world
from tests.support.doctor import replication_checks

__all__ = ["cluster_world"]


async def test_one_of_several_zones_holds_the_quorum(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    kube = cluster_world.kube
    nodes = [f"{world.namespace}-{n}" for n in (1, 2, 3)]
    unprivileged = Kube(replace(connection(), credentials=Credentials(impersonation=(("Impersonate-User", "tenant"),))))

    async def condition(reader: Kube) -> dict | None:
        await refresh_zones(replace(world.env, kube=reader))
        await world.reconcile()
        return await world.condition("InstancesSpread")

    await world.create()
    await world.reconcile(2)
    try:
        for n, node in enumerate(nodes, 1):
            await kube.create({"kind": "Node", "metadata": {"name": node, "labels": {ZONE_LABEL: "a"}}})
            binding = {"metadata": {"name": f"orders-{n}"}, "target": {"name": node}}
            path = KINDS["Pod"].path(world.namespace, f"orders-{n}", "binding")
            await kube._call("POST", path, body=binding, timeout=None)
        assert await condition(kube) is None
        ready = await world.condition("Ready")

        await kube.patch("Node", None, nodes[2], {"metadata": {"labels": {ZONE_LABEL: "b"}}})
        found = await condition(kube)
        assert (found["status"], found["reason"]) == ("False", "QuorumInOneZone")
        assert await world.condition("Ready") == ready
        checks = replication_checks(await world.resource())
        assert [check.result for check in checks if check.detail == found["message"]] == ["warn"]

        assert await condition(unprivileged) is None
    finally:
        await unprivileged.close()
        for node in nodes:
            await kube.delete("Node", None, node)
