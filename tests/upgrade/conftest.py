"""A Kubernetes cluster for each upgrade test, with the images of two releases and of the present sources."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from dev.clients.dump import dump
from dev.clients.kubectl import Kubectl
from dev.clusters import cluster, install
from dev.clusters.ownership import own_namespace
from dev.containers import images
from dev.host import PROJECT, DevError
from tests.compat.release import LATEST, V0_6, Release

CLUSTER_NAME = os.environ.get("TEST_CLUSTER", "upgrade")
ARTIFACTS = PROJECT / "build" / "upgrade"


@dataclass(frozen=True, slots=True)
class Version:
    """One version of the product: its chart, and the names of its images on the nodes."""

    kubeconfig: Path
    chart: Path
    operator_image: str
    postgres_image: str

    def install(self, *, postgres_image: str | None = None) -> None:
        """Run `helm upgrade --install` with this chart and operator, by default with this PostgreSQL image too."""
        values = install.values({"operator": self.operator_image, "postgres": postgres_image or self.postgres_image})
        own_namespace(Kubectl(self.kubeconfig), install.NAMESPACE)
        install.Helm(self.kubeconfig).run(
            *("upgrade", "--install", install.RELEASE, self.chart, "--namespace", install.NAMESPACE),
            *("--set-json", ",".join(f"{key}={json.dumps(value)}" for key, value in values.items())),
            *("--wait", "--timeout", "240s"),
        )


@pytest.fixture(scope="session")
def release_sources(tmp_path_factory: pytest.TempPathFactory) -> dict[Release, Path]:
    try:
        return {release: release.check_out(tmp_path_factory.mktemp("release")) for release in (V0_6, LATEST)}
    except DevError as error:
        pytest.fail(str(error), pytrace=False)


@pytest.fixture
def kube_cluster(release_sources: dict[Release, Path]) -> Iterator[cluster.KubeCluster]:
    """A new Kubernetes cluster. It depends on the releases' sources so that a shallow clone fails before it starts."""
    cluster.down(CLUSTER_NAME)  # a run that was killed may have left an upgraded operator
    try:
        yield cluster.up(CLUSTER_NAME)
    finally:
        cluster.down(CLUSTER_NAME)


@pytest.fixture
def present(kube_cluster: cluster.KubeCluster) -> Version:
    names = kube_cluster.load_images()
    return Version(kube_cluster.kubeconfig, install.CHART, names["operator"], names["postgres"])


@pytest.fixture
def released(kube_cluster: cluster.KubeCluster, release_sources: dict[Release, Path]) -> Version:
    return _built(kube_cluster, release_sources[LATEST])


@pytest.fixture
def too_old(kube_cluster: cluster.KubeCluster, release_sources: dict[Release, Path]) -> Version:
    return _built(kube_cluster, release_sources[V0_6])


def _built(kube_cluster: cluster.KubeCluster, sources: Path) -> Version:
    operator, postgres = (kube_cluster.load(images.build(images.Recipe(n, sources))) for n in ("operator", "postgres"))
    return Version(kube_cluster.kubeconfig, sources / "helm" / "matriarch", operator, postgres)


@pytest.fixture
def namespace(kube_cluster: cluster.KubeCluster, request: pytest.FixtureRequest) -> Iterator[str]:
    """A namespace for restricted Pods. After a failure its objects and logs are written below `ARTIFACTS`."""
    kubectl = Kubectl(kube_cluster.kubeconfig)
    failures = request.session.testsfailed
    name = own_namespace(
        kubectl, "matriarch-upgrade", empty=True, **{"pod-security.kubernetes.io/enforce": "restricted"}
    )
    yield name
    if request.session.testsfailed > failures:
        dump(kubectl, [name, install.NAMESPACE], ARTIFACTS)
