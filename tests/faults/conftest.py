"""Fault tests use the Kubernetes and the operator of the end-to-end tests."""

from __future__ import annotations

from tests.e2e.conftest import kube_cluster, kubectl, name_of_18, nodes, operator
from tests.e2e.fixtures import artifacts, namespace, orders, pytest_runtest_makereport

__all__ = [
    "artifacts",
    "kube_cluster",
    "kubectl",
    "name_of_18",
    "namespace",
    "nodes",
    "operator",
    "orders",
    "pytest_runtest_makereport",
]
