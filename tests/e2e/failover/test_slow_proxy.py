"""No client of the write Service reaches a standby while kube-proxy applies changes ten seconds late.

Pooled clients do not wait for it.
"""

from __future__ import annotations

import itertools
import os
import signal

from bench.common.processes import first_process, pod_processes, postmaster
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, Database
from dev.clusters.cluster import Nodes
from tests.e2e.operations import endpoint_addresses, pick_replica
from tests.e2e.slow_proxy import PERIOD, PoolClient, slow_proxy


def kill_postmaster(cluster: Cluster) -> None:
    os.kill(postmaster(pod_processes(cluster.pod(cluster.primary)["metadata"]["uid"])), signal.SIGKILL)


def kill_container(cluster: Cluster) -> None:
    os.kill(first_process(pod_processes(cluster.pod(cluster.primary)["metadata"]["uid"])), signal.SIGKILL)


def switch_over(cluster: Cluster) -> None:
    cluster.hand_over(pick_replica(cluster))


def test_pools_write_again_after_each_change_of_primary(kubectl: Kubectl, nodes: Nodes, namespace: str) -> None:
    shop = Cluster(kubectl, namespace, "shop")
    shop.apply(pooler={"instances": 1})
    shop.wait_ready(timeout=240)
    wait("the pooler", lambda: endpoint_addresses(shop, "pooler-rw"), timeout=120)
    pooler_uri = shop.credentials()["pooler-uri"]

    with (
        PoolClient(shop.database()) as direct,
        PoolClient(Database(pooler_uri, kubectl.resolve(pooler_uri))) as pooled,
        slow_proxy(nodes, kubectl, namespace),
    ):

        def check_recovery(former: str, address: str) -> None:
            wait("a new primary", lambda: shop.status().get("primary") not in (None, former), timeout=90)
            direct.wait_for_write()
            pooled.wait_for_write()
            wait("the former primary in -ro", lambda: address in endpoint_addresses(shop, "ro"), timeout=120)
            shop.wait_ready()

        for change_primary in (kill_postmaster, switch_over, kill_container):
            former = shop.primary
            change_primary(shop)
            check_recovery(former, shop.pod(former)["status"]["podIP"])

    for client in (direct, pooled):
        print(client.errors)
        assert client.read_only_errors == 0
        assert client.lost() == []
    gaps = [b.acknowledged_at - a.acknowledged_at for a, b in itertools.pairwise(pooled.acknowledged)]
    assert max(gaps) < PERIOD / 2
