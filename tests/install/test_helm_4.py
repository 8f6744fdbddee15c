"""Helm 4 manages the chart on a real API server.

Unlike Helm 3, it uses server-side apply, which refuses to change a field that another program wrote.
"""

from __future__ import annotations

import json

import pytest
import yaml

from dev.clients.kubectl import Kubectl
from dev.clusters.install import CHART, NAMESPACE, RELEASE, Helm
from dev.host import PROJECT, DevError, run
from dev.servers import apiserver
from dev.toolchain import programs
from tests.compat.release import LATEST

TARGET = (RELEASE, "--namespace", NAMESPACE)
CLUSTER_CRD = "databaseclusters.matriarch.dev"


@pytest.fixture
def kubectl(tmp_path):
    with apiserver.running(tmp_path) as server:
        yield Kubectl(server.kubeconfig)


@pytest.fixture
def helm(helm_4, kubectl):
    return Helm(kubectl.kubeconfig, helm_4)


@pytest.fixture
def helm_3(kubectl):
    return Helm(kubectl.kubeconfig, str(programs.ensure("helm")))


@pytest.fixture(scope="module")
def old_sources(tmp_path_factory):
    """The sources of the latest release, whose CRDs differ from the current ones."""
    return LATEST.check_out(tmp_path_factory.mktemp("release"))


def assert_installed(kubectl, sources):
    """Assert that the operator's image and the schemas are those of a source tree."""
    version = yaml.safe_load((sources / "helm/matriarch/Chart.yaml").read_text())["appVersion"]
    (container,) = kubectl.require("deployment", RELEASE, NAMESPACE)["spec"]["template"]["spec"]["containers"]
    assert container["image"].endswith(f":{version}")
    expected = yaml.safe_load((sources / "crds/matriarch.dev_databaseclusters.yaml").read_text())
    assert kubectl.require("crd", CLUSTER_CRD)["spec"]["versions"] == expected["spec"]["versions"]


def helm_operations(kubectl):
    """Return how Helm wrote the Deployment: Apply is server-side, and Update is client-side."""
    deployment = json.loads(kubectl.run("get", "deployment", *TARGET, "--show-managed-fields", "-o", "json"))
    return {entry["operation"] for entry in deployment["metadata"]["managedFields"] if entry["manager"] == "helm"}


def test_the_chart_passes_strict_lint(helm_4):
    assert "0 chart(s) failed" in run(helm_4, "lint", "--strict", CHART, timeout=60)


@pytest.mark.parametrize(
    ("installed_by", "options", "operation"),
    [("helm-4", [], "Apply"), ("helm-3", [], "Update"), ("helm-3", ["--server-side=true"], "Apply")],
)
def test_upgrade_and_rollback_keep_the_certificate(
    helm, helm_3, kubectl, old_sources, installed_by, options, operation
):
    installer = helm if installed_by == "helm-4" else helm_3
    installer.run("install", *TARGET, old_sources / "helm/matriarch", "--create-namespace", "--set=podLabels.old=label")
    # The REST API writes these two objects of the chart, and a user may restart the operator.
    kubectl.patch("secret", "matriarch-web-tls", NAMESPACE, {"stringData": {"tls.key": "key"}})
    kubectl.patch("configmap", "matriarch-web-ca", NAMESPACE, {"data": {"ca.crt": "CA"}})
    kubectl.run("rollout", "restart", "deployment", *TARGET)

    helm.run("upgrade", *TARGET, CHART, "--reset-values", *options)
    assert_installed(kubectl, PROJECT)
    assert helm_operations(kubectl) == {operation}
    assert "old" not in kubectl.require("deployment", RELEASE, NAMESPACE)["spec"]["template"]["metadata"]["labels"]

    helm.run("rollback", *TARGET)
    assert_installed(kubectl, old_sources)
    assert kubectl.secret("matriarch-web-tls", NAMESPACE) == {"tls.key": "key"}
    assert kubectl.require("configmap", "matriarch-web-ca", NAMESPACE)["data"] == {"ca.crt": "CA"}


def test_uninstall_keeps_the_clusters_for_a_new_installation(helm, kubectl):
    helm.run("install", *TARGET, CHART, "--create-namespace")
    kubectl.run("wait", "--for=condition=Established", "--timeout=50s", "crd", CLUSTER_CRD)
    kubectl.apply(PROJECT / "manifests/samples/smallest.yaml", namespace="default")
    cluster = kubectl.require("databasecluster", "orders", "default")

    helm.run("uninstall", *TARGET, "--ignore-not-found", "--wait", "--timeout=60s")
    assert kubectl.list("deployment", NAMESPACE) == []

    helm.run("install", *TARGET, CHART)
    assert_installed(kubectl, PROJECT)
    assert kubectl.require("databasecluster", "orders", "default") == cluster


def test_crds_that_helm_3_left_are_upgraded(helm, helm_3, kubectl, old_sources):
    helm_3.run("install", *TARGET, old_sources / "helm/matriarch", "--create-namespace")
    helm_3.run("uninstall", *TARGET)
    helm.run("install", *TARGET, CHART)
    assert_installed(kubectl, PROJECT)


def test_crds_from_kubectl_are_taken_over_as_the_manual_describes(helm, kubectl, old_sources):
    crds = ("-f", old_sources / "crds")
    kubectl.run("apply", "--server-side", *crds)
    owner = (f"meta.helm.sh/release-name={RELEASE}", f"meta.helm.sh/release-namespace={NAMESPACE}")
    kubectl.run("annotate", *crds, "--overwrite", *owner)
    kubectl.run("label", *crds, "--overwrite", "app.kubernetes.io/managed-by=Helm")

    helm.run("install", *TARGET, CHART, "--create-namespace", "--force-conflicts")
    assert_installed(kubectl, PROJECT)


@pytest.mark.parametrize("installed_by", ["helm-3", "helm-4"])
def test_make_install_overwrites_a_manual_change_and_waits_for_the_pods(helm, helm_3, kubectl, installed_by):
    installer = helm if installed_by == "helm-4" else helm_3
    installer.run("install", *TARGET, CHART, "--create-namespace")
    kubectl.run("set", "image", "deployment", *TARGET, "operator=localhost/operator:debug")

    # This API server has no nodes, so the Deployments never become ready.
    with pytest.raises(DevError, match=r"not ready|deadline exceeded"):
        helm.install({"replicas": 1}, wait=5)

    assert_installed(kubectl, PROJECT)
