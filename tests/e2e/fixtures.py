"""The product's fixtures: the operator installed once by its chart, a namespace for each test, one cluster to share."""

from __future__ import annotations

import contextlib
import os
import re
import uuid
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from dev.clients.dump import dump
from dev.clients.kubectl import Kubectl, has_condition, wait
from dev.clients.product import Cluster
from dev.clusters.install import NAMESPACE, OPERATOR, active_operator
from dev.clusters.ownership import own_namespace
from dev.host import PROJECT, DevError

SHARED = "matriarch-test"
"""The namespace of the cluster that tests share."""
ARTIFACTS = Path(os.environ.get("ARTIFACTS", PROJECT / "build" / "e2e"))


@pytest.fixture(scope="session")
def artifacts() -> Path:
    """The directory for logs and other diagnostics of failed tests."""
    ARTIFACTS.mkdir(parents=True, exist_ok=True)
    return ARTIFACTS


@dataclass(frozen=True, slots=True)
class Operator:
    """The installed operator."""

    kubectl: Kubectl
    namespace: str = NAMESPACE

    def active(self) -> str:
        """Return the name of the leader Pod, or "" if there is none."""
        return active_operator(self.kubectl, self.namespace)

    def deployment(self) -> str:
        found = self.kubectl.list("deployment", self.namespace, OPERATOR)
        return str(found[0]["metadata"]["name"])

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """No operator runs inside the block."""
        name = self.deployment()
        replicas = self.kubectl.require("deployment", name, self.namespace)["spec"]["replicas"]
        self._scale(name, 0)
        try:
            wait("no operator", lambda: not self.kubectl.list("pod", self.namespace, OPERATOR) or None, timeout=60)
            yield
        finally:
            self._scale(name, replicas)
            self.kubectl.run("rollout", "status", f"deployment/{name}", "-n", self.namespace, timeout=120)

    def _scale(self, name: str, replicas: int) -> None:
        self.kubectl.run("scale", f"deployment/{name}", "-n", self.namespace, f"--replicas={replicas}")


def _make_namespace(kubectl: Kubectl, name: str) -> str:
    """Create a namespace once all nodes have recovered from earlier tests, so that its Pods can spread over them."""

    def ready() -> bool | None:
        return all(has_condition(node, "Ready") for node in kubectl.list("node")) or None

    with contextlib.suppress(DevError):  # a user's own cluster may have a node that stays unready
        wait("all nodes", ready, timeout=90)
    return own_namespace(kubectl, name, empty=True, **{"pod-security.kubernetes.io/enforce": "restricted"})


@pytest.fixture
def namespace(kubectl: Kubectl, operator: Operator, request: pytest.FixtureRequest) -> Iterator[str]:
    """A fresh namespace that admits only restricted Pods. It is deleted after the test."""
    stem = re.sub(r"[^a-z0-9]+", "-", request.node.name.lower()).strip("-")[:40].strip("-")
    name = _make_namespace(kubectl, f"{stem}-{uuid.uuid4().hex[:6]}")
    yield name
    kubectl.run("delete", "databasecluster", "--all", "-n", name, "--ignore-not-found", timeout=120)
    kubectl.run("delete", "namespace", name, "--wait=false", timeout=60)


@pytest.fixture(scope="session")
def orders(kubectl: Kubectl, operator: Operator) -> Iterator[Cluster]:
    """A shared three-instance cluster. Each test must wait until it is ready, and leave it intact."""
    namespace = _make_namespace(kubectl, SHARED)
    cluster = Cluster(kubectl, namespace, "orders")
    cluster.apply()
    cluster.wait_ready(timeout=240)
    yield cluster
    kubectl.delete("databasecluster", cluster.name, namespace)
    kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Write diagnostics to `ARTIFACTS` after a failure."""
    report = yield
    if report.failed and isinstance(found := item.funcargs.get("kubectl"), Kubectl):  # type: ignore[attr-defined]
        own = map(item.funcargs.get, ("namespace", "other_namespace"))  # type: ignore[attr-defined]
        namespaces = {SHARED, NAMESPACE, *own} - {None}
        dump(found, sorted(namespaces), ARTIFACTS / re.sub(r"[^\w.-]+", "-", f"{item.name}-{report.when}"))
    return report
