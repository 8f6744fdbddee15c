"""The controller's writes to a cluster's Lease pass a concurrent renewal, and no other change."""

from dataclasses import replace

import pytest

from matriarch.controller.cluster.lease_update import update_lease
from matriarch.decide.ha.lease import WalPosition
from matriarch.decide.ha.lease_codec import from_manifest
from matriarch.kube.errors import Conflict
from tests.apiserver.cluster_world import ClusterWorld, cluster_world

__all__ = ["cluster_world"]


async def test_only_a_renewal_may_come_between_the_read_and_the_write(cluster_world: ClusterWorld) -> None:
    kube = cluster_world.kube
    position = WalPosition(1, 4096)
    await cluster_world.create()
    await cluster_world.reconcile()
    read = from_manifest(await cluster_world.get("Lease", "orders"))
    await update_lease(kube, read, lambda state: replace(state, wal=position))

    written = await update_lease(kube, read, lambda state: replace(state, leaving=("orders-3",)))
    assert written.state == replace(read.state, wal=position, leaving=("orders-3",), revision=read.state.revision + 1)
    with pytest.raises(Conflict):
        await update_lease(kube, read, lambda state: replace(state, leaving=("orders-2",)))
