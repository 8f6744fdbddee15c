"""`make install` and `make demo` for an ordinary user who reaches only the API server.

Docker and kind are stand-ins that hand out kubebox's kubeconfig, so their own behaviour is not tested here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from dev.clients import dashboard
from dev.clients.kubectl import Kubectl, has_condition, wait
from dev.clients.product import Cluster
from dev.clusters import install
from dev.clusters.cluster import KubeCluster, Nodes
from dev.codepal import image as sample_image
from dev.containers import images
from dev.demo import NAMESPACE, s3_servers
from dev.host import run
from tests.dashboard.tab import visit_every_page
from tests.e2e.laptop import DOCKER, KIND, Laptop, laptop_for


@pytest.fixture
def laptop(kube_cluster: KubeCluster, nodes: Nodes) -> Iterator[Laptop]:
    kube_cluster.load_images()
    kube_cluster.load(s3_servers.VERSITYGW.local_image())  # A real cluster would pull it.
    with laptop_for(nodes.cluster) as laptop:
        yield laptop


def run_make(laptop: Laptop, *arguments: str, timeout: float = 240) -> None:
    result = laptop.run("make", *arguments, timeout=timeout)
    print(result.stdout)
    assert result.returncode == 0


def test_the_laptop_has_no_root_and_reaches_only_the_api_server(laptop: Laptop, nodes: Nodes) -> None:
    def connects(address: str, port: int) -> bool:
        code = f"import socket; socket.create_connection(({address!r}, {port}), timeout=2)"
        return laptop.run(".venv/bin/python", "-c", code).returncode == 0

    cluster = nodes.cluster
    assert laptop.run("id", "-u").stdout.strip() == "65534"
    assert connects(cluster.machine, 6443)
    assert not connects(cluster.api_service, 443)
    assert not connects(cluster.nodes[0].address, 10250)

    without_docker = laptop.run("make", "install")
    assert without_docker.returncode != 0
    assert "Docker" in without_docker.stdout
    assert "buildah" not in without_docker.stdout


@pytest.mark.timeout(900)
def test_the_demo_runs_with_api_access_alone(laptop: Laptop, kubectl: Kubectl) -> None:
    run_make(laptop, "demo", "CLUSTER=existing", timeout=570)

    assert [has_condition(r, "Complete") for r in kubectl.list("restore", NAMESPACE) if "undo" in r["spec"]] == [True]
    assert has_condition(kubectl.get("restore", "orders-copy", NAMESPACE), "Complete")
    assert Cluster(kubectl, NAMESPACE, "orders-copy").database().value("SELECT count(*) FROM outage_writes") >= 400

    orders = Cluster(kubectl, NAMESPACE, "orders")
    pages = asyncio.run(visit_every_page(dashboard.url(orders), dashboard.create_token(orders, "admin"), "demo"))
    assert kubectl.require("migration", "codepal", NAMESPACE)["status"]["rehearsal"][0]["lock"] in pages["migrations"]
    assert "Backup/" in pages["events"]
    assert "orders-app" in pages["connect"]

    # A resource outside the demo still needs the operator.
    Cluster(kubectl, "default", "other").apply(instances=1, hibernate=True)
    run_make(laptop, "cluster-down", "CLUSTER=existing")
    assert kubectl.get("namespace", NAMESPACE) is None
    assert kubectl.list("deployment", install.NAMESPACE, install.OPERATOR)

    kubectl.delete("databasecluster", "other", "default")
    run_make(laptop, "cluster-down", "CLUSTER=existing")
    wait("the end of all Pods", lambda: not kubectl.list("pod"), timeout=60)


@pytest.mark.timeout(1200)
def test_the_quickstart_on_kind_needs_only_docker_kind_kubectl_and_helm(
    laptop: Laptop, kube_cluster: KubeCluster, nodes: Nodes, kubectl: Kubectl
) -> None:
    laptop.add_program("docker", DOCKER)
    laptop.add_program("kind", KIND)
    # The stand-ins move no images, so the nodes get them here, under the names that Docker's base image gives them.
    names = {
        name: f"localhost/matriarch/{name}:{images.image_tag(recipe, images.REGISTRY_BASE)}"
        for name, recipe in images.RECIPES.items()
    }

    def tag_on_nodes(loaded: str, name: str) -> None:
        for node in nodes.cluster.nodes:
            run("ctr", "-a", node.containerd, "-n", "k8s.io", "images", "tag", "--force", loaded, name)

    for name, loaded in kube_cluster.load_images().items():
        tag_on_nodes(loaded, names[name])

    run_make(laptop, "install")

    assert sorted((laptop.home / "kind-images").read_text().split()) == sorted(names.values())
    (operator,) = kubectl.list("deployment", install.NAMESPACE, install.OPERATOR)
    assert operator["spec"]["template"]["spec"]["containers"][0]["image"] == names["operator"]
    assert operator["status"]["readyReplicas"] >= 1
    assert (laptop.home / "kind-clusters").read_text().split() == ["matriarch-dev"]

    run_make(laptop, "sample")
    sample = (laptop.home / "kind-images").read_text().split()[-1]
    tag_on_nodes(sample_image.load(kube_cluster), sample)

    # `tests/e2e/quickstart/` runs all steps. These use the bucket, the command and a port-forward.
    clone = '"$HOME/matriarch"'
    laptop.add_program("matriarch", f'PYTHONPATH={clone}/operator {clone}/.venv/bin/python -m matriarch.cli.main "$@"')
    script = 'eval "$(make --silent sample bucket)"; .ci/quickstart 2 4 6'
    quickstart = laptop.run("sh", "-ec", script, timeout=500)
    assert quickstart.returncode == 0, quickstart.stdout

    run_make(laptop, "images", "REFRESH=1", "PACKAGES=first second", "PLATFORM=linux/arm64")
    calls = (laptop.home / "calls").read_text()
    assert "docker pull --platform linux/arm64" in calls
    assert "PACKAGES=first second" in calls

    run_make(laptop, "cluster-down")
    assert (laptop.home / "kind-clusters").read_text() == ""
