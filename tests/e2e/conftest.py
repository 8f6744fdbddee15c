"""Fixtures for end-to-end tests: a local Kubernetes, the images, the operator and database clusters."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.availability.faults import Nodes
from bench.history.evidence import PodLogs
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster
from dev.clusters import cluster, install
from dev.codepal import image as sample_image
from dev.containers import images
from dev.host import STATE, DevError, lock
from tests.e2e.fixtures import Operator, artifacts, namespace, orders, pytest_runtest_makereport
from tests.e2e.mount_rule import pytest_runtest_call
from tests.topology.citus.bank import IMAGE_VARIABLE, citus_image

__all__ = ["artifacts", "namespace", "orders", "pytest_runtest_call", "pytest_runtest_makereport"]

NAME = os.environ.get("TEST_CLUSTER", "test")


@pytest.fixture(scope="session")
def kube_cluster() -> Iterator[cluster.KubeCluster]:
    """A dedicated three-node Kubernetes cluster. It keeps running afterwards if KEEP is set."""
    try:
        yield cluster.up(NAME)
    except DevError as e:
        pytest.fail(f"no Kubernetes to test with: {e}", pytrace=False)
    finally:
        if not os.environ.get("KEEP"):
            cluster.down(NAME)


@pytest.fixture(scope="session")
def kubectl(kube_cluster: cluster.KubeCluster) -> Kubectl:
    return Kubectl(kube_cluster.kubeconfig)


@pytest.fixture(scope="session")
def nodes(kube_cluster: cluster.KubeCluster) -> Nodes:
    """Node fault injection. Tests that need it are skipped on an external cluster."""
    if kube_cluster.nodes is None:
        pytest.skip("faults of nodes need the local Kubernetes")
    return kube_cluster.nodes


@pytest.fixture
def protocol_check(kube_cluster: cluster.KubeCluster, orders: Cluster, artifacts: Path) -> Iterator[None]:
    """Replay the state transitions of the shared cluster's agents after a test, and check them against the protocol."""
    if kube_cluster.nodes is None:  # an external cluster keeps no logs of deleted Pods
        yield
        return
    with PodLogs(kube_cluster.nodes.cluster.folder, orders.namespace, artifacts / "transitions") as logs:
        yield
        assert logs.replayed().broken == ()


@pytest.fixture(scope="session")
def operator(kube_cluster: cluster.KubeCluster, kubectl: Kubectl, name_of_18: str) -> Operator:
    """The operator, built from the working tree and installed with its chart."""
    on_demand = {"postgres-18": name_of_18, "postgres-citus": os.environ.get(IMAGE_VARIABLE, "")}
    with lock(STATE / f"install-{NAME}.lock"):  # every parallel test worker runs this fixture
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images() | on_demand))
    return Operator(kubectl)


@pytest.fixture(scope="session")
def citus(kube_cluster: cluster.KubeCluster, operator: Operator) -> None:
    """Put the chart's Citus image on every node, so that clusters can have `engine: citus`."""
    image = images.archived(citus_image())
    with lock(STATE / f"install-{NAME}.lock"):
        images.export(image)
        kube_cluster.load(image)


@pytest.fixture(scope="session")
def codepal_image(kube_cluster: cluster.KubeCluster, operator: Operator) -> str:
    """Put the quickstart's application on every node, and return the image's name. It is too slow for core tests."""
    with lock(STATE / f"install-{NAME}.lock"):
        return sample_image.load(kube_cluster)


@pytest.fixture(scope="session")
def name_of_18(kube_cluster: cluster.KubeCluster) -> str:
    """The name under which the operator knows the image of PostgreSQL 18. Only `postgres_18` builds that image."""
    return kube_cluster.postgres_name("18")


@pytest.fixture(scope="session")
def postgres_18(kube_cluster: cluster.KubeCluster, operator: Operator, name_of_18: str) -> str:
    """Put the image of PostgreSQL 18 on every node, so that clusters can have `version: "18"`. Return its name."""
    with lock(STATE / f"install-{NAME}.lock"):
        assert kube_cluster.load_postgres("18") == name_of_18, "the sources changed after the operator was installed"
    return name_of_18
