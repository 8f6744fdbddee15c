"""Direct API reads return the same results as kubectl."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from dev.clients import reads
from dev.clients.kubectl import Kubectl, KubectlError

if TYPE_CHECKING:
    from dev.clusters.cluster import KubeCluster


@pytest.fixture
def direct(kube_cluster: KubeCluster) -> reads.Reads:
    if kube_cluster.nodes is None:
        pytest.skip("only the local Kubernetes is read without kubectl")
    return reads.of(kube_cluster.kubeconfig)


@pytest.mark.parametrize(
    ("kind", "name", "space"),
    [
        ("service", "kubernetes", None),
        ("svc", "kubernetes", "default"),
        ("EndpointSlice", "kubernetes", "default"),
        ("endpointslices.discovery.k8s.io", "kubernetes", "default"),
        ("namespaces", "default", "ignored"),
    ],
)
def test_object_matches_kubectl_output(
    kubectl: Kubectl, direct: reads.Reads, kind: str, name: str, space: str | None
) -> None:
    printed = kubectl.run("get", kind, name, *(("-n", space) if space else ()), "-o", "json")
    assert direct.get(kind, name, space) == json.loads(printed)
    assert direct.get(kind, "absent", space) is None


def test_list_matches_kubectl_output(kubectl: Kubectl, direct: reads.Reads) -> None:
    labels = "component=apiserver,provider in (kubernetes)"
    printed = json.loads(kubectl.run("get", "service", "-A", "-l", labels, "-o", "json"))["items"]
    assert len(printed) == 1
    assert direct.list("service", None, labels) == printed
    assert direct.list("service", "kube-public", labels) == []
    assert direct.list("service", None, "component=other") == []


@pytest.mark.usefixtures("direct")
def test_errors_come_from_kubectl(kubectl: Kubectl) -> None:
    with pytest.raises(KubectlError, match="doesn't have a resource type"):
        kubectl.get("unicorn", "one")
    with pytest.raises(KubectlError, match="parse"):
        kubectl.list("service", None, "a in")
