"""The fixture for client histories under faults."""

from __future__ import annotations

import pytest

from bench.history.ground import Ground
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster
from dev.clusters.cluster import Ground as Kubernetes
from tests.e2e.fixtures import Operator


@pytest.fixture(scope="module")
def histories(ground: Kubernetes, kubectl: Kubectl, operator: Operator) -> Ground:
    if ground.nodes is None:
        pytest.skip("faults of nodes need the local Kubernetes")
    made = Ground(kubectl, ground.nodes, Cluster(kubectl, "history", "history"))
    made.ready()
    return made
