"""Every way of installing works on the oldest and the newest Kubernetes, and both validate resources alike."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Iterator
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl
from dev.clusters.install import CHART, Helm
from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from dev.toolchain import programs
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import refusals
from tests.apiserver.http import Http
from tests.specs.api_cases import BAD, GOOD
from tests.specs.api_manifests import manifest

CRDS = PROJECT / "crds"


@pytest.fixture(scope="module")
def kubectl(each_version: ApiServer) -> Kubectl:
    return Kubectl(each_version.kubeconfig)


def wait_established(kubectl: Kubectl) -> None:
    kubectl.run("wait", "--for=condition=Established", "--timeout=50s", "-f", CRDS)


def new_namespace(http: Http) -> str:
    name = f"t-{uuid.uuid4().hex[:12]}"
    assert http.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}}).code == 201
    return name


def test_the_chart_installs(kubectl: Kubectl) -> None:
    programs.ensure("helm")
    helm = Helm(kubectl.kubeconfig)
    release = ("matriarch", "--namespace", "by-helm")
    kubectl.delete_definitions("-f", CRDS)
    helm.run("install", *release, CHART, "--create-namespace")
    try:
        wait_established(kubectl)
        assert kubectl.get("deployment", "matriarch", "by-helm") is not None
    finally:
        helm.run("uninstall", *release)


def test_the_kustomize_base_installs(kubectl: Kubectl) -> None:
    kubectl.delete_definitions("-f", CRDS)
    kubectl.run("apply", "--server-side", "-k", PROJECT / "manifests/base")
    wait_established(kubectl)
    assert kubectl.get("deployment", "matriarch", "matriarch-system") is not None


class TestDefinitions:
    @pytest.fixture(scope="class")
    @staticmethod
    def http(each_version: ApiServer, kubectl: Kubectl) -> Iterator[Http]:
        """A server whose definitions were created from `crds/`."""
        kubectl.delete_definitions("-f", CRDS)
        kubectl.run("create", "--validate=strict", "-f", CRDS)
        wait_established(kubectl)
        with contextlib.closing(Http(each_version)) as connection:
            yield connection

    def test_every_sample_is_accepted(self, http: Http, kubectl: Kubectl) -> None:
        samples = sorted((PROJECT / "manifests/samples").glob("*.yaml"))
        assert samples
        for sample in samples:
            assert kubectl.run("apply", "-n", new_namespace(http), "--validate=strict", "-f", sample)

    def test_good_specs_are_accepted(self, http: Http) -> None:
        for description, kind, change in GOOD:
            answer = http.create(manifest(kind, change), "default", dry_run=True)
            assert answer.code == 201, (description, answer.body)

    def test_bad_specs_are_refused_by_their_rule(self, http: Http) -> None:
        for case in (case for case in BAD if case.old is None):
            answer = http.create(manifest(case.kind, case.change, case.name), "default", dry_run=True)
            assert answer.code == 422, case.what
            assert any(message.endswith(case.message) for _, message in answer.causes), (case.what, answer.causes)

    @pytest.mark.parametrize("amount", [0, 2, "2", "500m", ".5", "1.5Gi", "1e3", "1E-3", "1e99", "3k", "1Ei"])
    def test_a_quantity_is_accepted(self, http: Http, amount: object) -> None:
        for name in ("cpu", "example.com/device"):
            assert answers(http, {"requests": {name: amount}, "limits": {name: amount}}) == {201}

    @pytest.mark.parametrize("amount", [-1, "-1", "+1", "", "4GB", "1.", "1n", "1 Gi", "1Gi\n", "many", 0.5, True])
    def test_anything_else_is_refused(self, http: Http, amount: object) -> None:
        for name in ("cpu", "example.com/device"):
            assert answers(http, {"requests": {name: amount}}) == {422}
            assert answers(http, {"limits": {name: amount}}) == {422}

    @pytest.mark.parametrize("name", ["cpu", "memory", "ephemeral-storage"])
    def test_a_request_above_its_limit_is_refused(self, http: Http, name: str) -> None:
        assert answers(http, {"requests": {name: "2Gi"}, "limits": {name: "1Gi"}}) == {422}


def test_the_controller_compares_request_and_limit_of_other_resources() -> None:
    resources = {"requests": {"hugepages-2Mi": "2Gi"}, "limits": {"hugepages-2Mi": "1Gi"}}
    (refusal,) = refusals(DatabaseCluster.model_validate(manifest("DatabaseCluster", {"resources": resources})))
    assert refusal.startswith("spec.resources:")


def answers(http: Http, resources: dict[str, Any]) -> set[int]:
    """Return the status codes for these resources on an instance, on a pooler and in a Restore."""
    objects = (
        manifest("DatabaseCluster", {"resources": resources}),
        manifest("DatabaseCluster", {"pooler": {"resources": resources}}),
        manifest("Restore", {"target": {"cluster": "copy", "overrides": {"resources": resources}}}),
    )
    return {http.create(obj, "default", dry_run=True).code for obj in objects}
