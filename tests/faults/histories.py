"""The fixture for client histories under faults."""

from __future__ import annotations

import pytest

from bench.history.testbed import ClusterUnderTest
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster
from dev.clusters.cluster import KubeCluster
from tests.e2e.fixtures import Operator


@pytest.fixture(scope="module")
def histories(kube_cluster: KubeCluster, kubectl: Kubectl, operator: Operator) -> ClusterUnderTest:
    if kube_cluster.nodes is None:
        pytest.skip("faults of nodes need the local Kubernetes")
    testbed = ClusterUnderTest(kubectl, kube_cluster.nodes, Cluster(kubectl, "history", "history"))
    testbed.ready()
    return testbed
