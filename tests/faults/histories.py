"""The fixture for client histories under faults."""

from __future__ import annotations

import pytest

from bench.history.ground import Ground
from dev.cluster import Ground as Kubernetes
from dev.kubectl import Kubectl
from dev.product import Cluster
from tests.e2e.fixtures import Operator


@pytest.fixture(scope="module")
def histories(ground: Kubernetes, kubectl: Kubectl, operator: Operator) -> Ground:
    if ground.nodes is None:
        pytest.skip("faults of nodes need the local Kubernetes")
    made = Ground(kubectl, ground.nodes, Cluster(kubectl, "history", "history"))
    made.ready()
    return made
