"""The files of a release install, and the workflow that publishes them is valid."""

from __future__ import annotations

import re

import pytest

from dev import conda, programs, release
from dev.host import PROJECT, DevError, run
from dev.install import Helm
from dev.kubectl import Kubectl
from matriarch import __version__
from tests.install.workflow_tools import ACTIONLINT

REGISTRY = "registry.example.com/team"


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dist")
    programs.ensure_all(["kubebox"])
    release.build(f"v{__version__}", REGISTRY, folder, helm=programs.ensure("helm"), kubectl=programs.BIN / "kubectl")
    return folder


def images(manifests):
    return set(re.findall(r"[-.\w/]+/(?:operator|postgres|postgres-18):[.\w]+", manifests))


def test_install_yaml_and_the_chart_name_the_released_images(dist, each_version):
    expected = {f"{REGISTRY}/{name}:{__version__}" for name in ("operator", "postgres", "postgres-18")}
    kubectl = Kubectl(each_version.kubeconfig)
    kubectl.run("apply", "--server-side", "-f", dist / "install.yaml")
    assert images(kubectl.run("get", "deployments", "-n", "matriarch-system", "-o", "yaml")) == expected
    assert images(Helm(each_version.kubeconfig).run("template", dist / f"matriarch-{__version__}.tgz")) == expected


def test_every_file_has_a_checksum(dist):
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=dist, timeout=30)
    names = ["install.yaml", f"matriarch-{__version__}-py3-none-any.whl", f"matriarch-{__version__}.tgz"]
    assert checked.splitlines() == [f"{name}: OK" for name in names]


@pytest.mark.parametrize(("tag", "registry"), [("v0.0.1", REGISTRY), (f"v{__version__}", "")])
def test_a_wrong_tag_or_a_missing_registry_builds_nothing(tag, registry, tmp_path):
    with pytest.raises(DevError):
        release.build(tag, registry, tmp_path)
    assert not list(tmp_path.iterdir())


def test_the_workflows_pass_actionlint(tmp_path):
    if not conda.at_hand():
        pytest.skip("actionlint comes from conda-forge, which needs micromamba on Linux x86-64")
    conda.fetch(ACTIONLINT, tmp_path)
    assert run(tmp_path / "actionlint", *(PROJECT / ".github/workflows").glob("*.yaml"), timeout=60) == ""
