"""A release in a real registry, with tiny stand-ins for the images. `tests/e2e/release` uses the real ones."""

from __future__ import annotations

import json
import os
import re
import urllib.request
from pathlib import Path

import pytest

from dev.clients.kubectl import Kubectl
from dev.clusters.install import Helm
from dev.containers import citus, images, start_check
from dev.host import PROJECT, DevError, run
from dev.kubebox import nodeimages
from dev.machine.ports import free_port
from dev.publishing import release, release_images
from dev.toolchain import conda, programs
from matriarch import __version__
from tests.install.local_registry import local_registry
from tests.install.workflow_tools import ACTIONLINT

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
INDEX = "application/vnd.docker.distribution.manifest.list.v2+json"
IMAGE_REFERENCE = re.compile(r"[-.:\w/]+/(?:operator|postgres|postgres-18|postgres-citus)[:@][-.:@\w]+")


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """The registry's address. Each build gives a new image."""

    def build(recipe):
        program = tmp_path_factory.mktemp("image") / recipe.name
        program.write_text(str(program))
        name = f"localhost/matriarch/{recipe.name}:test"
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(nodeimages, "CACHE", program.parent)
            return images.Image(name, nodeimages.binary_archive(program, name, recipe.name))

    programs.ensure_all(["kubebox", "helm"])
    with local_registry(tmp_path_factory.mktemp("registry")) as port, pytest.MonkeyPatch.context() as patch:
        patch.setattr(images, "build", build)
        patch.setattr(citus, "build", lambda postgres: build(images.Recipe(citus.NAME, PROJECT)))
        patch.setattr(start_check, "check", lambda kind, image: "")
        patch.setattr(start_check, "outdated", lambda image: [])
        yield f"localhost:{port}"


@pytest.fixture(scope="module")
def dist(host, tmp_path_factory):
    folder = tmp_path_factory.mktemp("dist")
    release.publish(release.plan(f"{host}/team"), folder)
    return folder


@pytest.fixture(scope="module")
def rebuilt(host, dist, tmp_path_factory):
    folder = tmp_path_factory.mktemp("rebuilt")
    release.publish(release.plan(f"{host}/team", rebuild="2"), folder)
    return folder


def manifest_headers(host, name, tag, index=None):
    """Read a manifest or write an index, without the code under test."""
    request = urllib.request.Request(
        f"http://{host}/v2/team/{name}/manifests/{tag}",
        data=json.dumps(index).encode() if index else None,
        headers={"Accept": f"{MANIFEST}, {INDEX}", "Content-Type": INDEX},
        method="PUT" if index else "HEAD",
    )
    with urllib.request.urlopen(request, timeout=30) as response:
        return response.headers


def images_in_registry(host, tag=__version__, names=("operator", "postgres", "postgres-18")):
    return {f"{host}/team/{name}:{tag}@{manifest_headers(host, name, tag)['Docker-Content-Digest']}" for name in names}


def images_in_manifests(manifests):
    return set(IMAGE_REFERENCE.findall(manifests))


def chart(host, version=__version__):
    return f"oci://{host}/team/charts/matriarch", "--version", version, "--plain-http"


def images_in_chart(*arguments):
    return images_in_manifests(run(programs.ensure("helm"), "template", *arguments, timeout=60))


def test_install_yaml_pins_the_images(host, dist, each_version):
    kubectl = Kubectl(each_version.kubeconfig)
    kubectl.run("apply", "-f", dist / "install.yaml")  # Without --server-side, each CRD must fit into an annotation.
    assert images_in_manifests(
        kubectl.run("get", "deployments", "-n", "matriarch-system", "-o", "json")
    ) == images_in_registry(host)


def test_an_upgrade_with_reused_values_takes_the_new_images(host, rebuilt, each_version):
    helm = Helm(each_version.kubeconfig)
    version = f"{__version__}-2"
    values = "watchNamespace=default,crds.enabled=false,rbac.aggregateClusterRoles=false"
    helm.run("install", "team", *chart(host), "--set", values)
    assert images_in_manifests(helm.run("get", "manifest", "team")) == images_in_registry(host)
    helm.run("upgrade", "team", *chart(host, version), "--reuse-values")
    assert images_in_manifests(helm.run("get", "manifest", "team")) == images_in_registry(host, version)


def test_helm_4_pushes_and_pulls_the_chart(host, helm_4, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(helm_4).parent), prepend=os.pathsep)
    planned = release.plan(f"{host}/team", rebuild="helm4")
    release.publish(planned, tmp_path)
    expected = images_in_registry(host, planned.version)
    assert images_in_manifests(run(helm_4, "template", *chart(host, planned.version), timeout=60)) == expected
    assert images_in_chart(*chart(host, planned.version)) == expected, "Helm 3 must read it too"


@pytest.mark.parametrize(
    ("machine", "requested", "nodes", "expected", "warns"),
    [
        ("amd64", "", [], "amd64", False),
        ("arm64", "", [], "arm64", True),
        ("arm64", "linux/arm64", ["amd64"], "arm64", False),
        ("arm64", "", ["amd64"], "amd64", False),
        ("arm64", "", ["amd64", "arm64"], "arm64", True),
    ],
)
def test_arm64_images_are_never_a_silent_default(
    host, tmp_path, monkeypatch, capsys, machine, requested, nodes, expected, warns
):
    def build(recipe):
        image = build_for_amd64(recipe)
        architecture = images.requested_platform().removeprefix("linux/") or machine
        image.archive.write_bytes(image.archive.read_bytes().replace(b'"amd64"', f'"{architecture}"'.encode()))
        return image

    build_for_amd64 = images.build
    monkeypatch.setattr(images, "build", build)
    monkeypatch.setattr(Kubectl, "list", lambda *_: [{"status": {"nodeInfo": {"architecture": a}}} for a in nodes])
    (tmp_path / "kubeconfig").touch()
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("CLUSTER", "existing" if nodes else "")
    monkeypatch.setenv("MATRIARCH_PLATFORM", requested)
    monkeypatch.delenv("DOCKER_DEFAULT_PLATFORM", raising=False)
    planned = release.plan(f"{host}/{tmp_path.name}", postgres_18=False)

    release.publish(planned, tmp_path)

    pushed = run("skopeo", "inspect", "--tls-verify=false", f"docker://{planned.reference('postgres')}", timeout=60)
    assert json.loads(pushed)["Architecture"] == expected
    before_push, _, after_push = capsys.readouterr().err.partition("pushing")
    for messages in (before_push, after_push):
        assert f"linux/{expected}" in messages
        assert ("WARNING" in messages) == warns


def test_own_images_do_not_get_the_digests_of_the_release(host, dist):
    postgres = f"registry.example.com/postgres:{__version__}"
    found = images_in_chart(*chart(host), "--set", f"image.tag=own,postgres.images.17={postgres}")
    assert found == {f"{host}/team/operator:own", postgres, *images_in_registry(host, names=["postgres-18"])}


def test_a_release_with_citus_gives_the_operator_that_image(host, tmp_path):
    planned = release.plan(f"{host}/team", rebuild="citus", with_citus=True)
    release.publish(planned, tmp_path)
    (pinned,) = images_in_registry(host, planned.version, [citus.NAME])

    def setting(manifests):
        return re.search(r'name: MATRIARCH_CITUS_IMAGE\s+value: "?([^"\s]*)', manifests)[1]

    def rendered(*options):
        return setting(run(programs.ensure("helm"), "template", *chart(host, planned.version), *options, timeout=60))

    assert setting((tmp_path / "install.yaml").read_text()) == pinned
    assert rendered() == pinned
    assert rendered("--set", "citus=null") == pinned, "as with --reuse-values from an earlier release"
    assert rendered("--set", "citus.image=localhost/own:1") == "localhost/own:1"
    assert rendered("--set", "postgres.images.17=localhost/own:1") == ""


@pytest.mark.parametrize(
    ("name", "value"), [("VERSION", "14.1.0"), ("MIRROR", "https://a:b@localhost"), ("KEY", "missing.asc")]
)
def test_an_invalid_citus_option_is_refused_before_the_build(name, value, monkeypatch):
    monkeypatch.setenv(f"MATRIARCH_CITUS_{name}", value)
    with pytest.raises(DevError, match=f"MATRIARCH_CITUS_{name}"):
        release.plan("example.com", with_citus=True)


def test_pushed_indexes_are_pinned_and_18_can_be_left_out(host, dist, tmp_path):
    planned = release.plan(f"{host}/team", rebuild="multi", postgres_18=False)
    with pytest.raises(DevError, match="manifest unknown"):
        release.publish(planned, tmp_path, pushed=True)
    for name in planned.images:
        image = manifest_headers(host, name, __version__)
        entry = {"mediaType": MANIFEST, "digest": image["Docker-Content-Digest"], "size": int(image["Content-Length"])}
        entries = [entry | {"platform": {"os": "linux", "architecture": arch}} for arch in ("amd64", "arm64")]
        manifest_headers(host, name, planned.version, {"schemaVersion": 2, "mediaType": INDEX, "manifests": entries})
    expected = images_in_registry(host, planned.version, ["operator", "postgres"])

    release.publish(planned, tmp_path, pushed=True)

    assert images_in_manifests((tmp_path / "install.yaml").read_text()) == expected
    assert images_in_chart(*chart(host, planned.version)) == expected


@pytest.mark.parametrize("source", ["debian", "pgdg"])
@pytest.mark.parametrize(("postgres_18", "parent"), [(True, "postgres-18"), (False, "postgres")])
def test_the_command_is_built_on_the_newest_postgresql_image(source, postgres_18, parent, tmp_path, monkeypatch):
    monkeypatch.setenv("MATRIARCH_PACKAGE_SOURCE", source)
    planned = release.plan("example.com", postgres_18=postgres_18)
    context = planned.recipe("cli").copied_to(tmp_path)
    assert context.containerfile == tmp_path / "images/cli/Containerfile"
    assert images.runtime_tag(context.parent, "base") == images.runtime_tag(planned.recipe(parent), "base")


def test_a_release_is_not_overwritten(host, dist, tmp_path):
    with pytest.raises(DevError, match="REBUILD"):
        release.publish(release.plan(f"{host}/team"), tmp_path)
    assert images_in_registry(host) | images_in_registry(host, names=["cli"]) == set(
        (dist / "images.txt").read_text().split()
    )


@pytest.mark.parametrize("name", ["postgres", "postgres-18", "cli"])
def test_a_release_pushes_nothing_if_one_image_is_outdated(host, name, tmp_path, monkeypatch):
    monkeypatch.setattr(start_check, "outdated", lambda image: ["pgvector"] if f"/{name}:" in image else [])
    planned = release.plan(f"{host}/outdated")
    with pytest.raises(DevError, match="pgvector"):
        release.publish(planned, tmp_path)
    assert not any(release_images.exists(planned.reference(name), plain_http=True) for name in planned.images)


def test_an_unreachable_registry_is_reported_before_the_build(host, tmp_path, monkeypatch):
    monkeypatch.delattr(images, "build")
    with pytest.raises(DevError, match="REGISTRY"):
        release.publish(release.plan(f"127.0.0.1:{free_port('127.0.0.1')}"), tmp_path)


def test_every_file_has_a_checksum(dist):
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=dist, timeout=30)
    assert set(checked.splitlines()) == {f"{path.name}: OK" for path in dist.iterdir() if path.name != "SHA256SUMS"}


@pytest.mark.parametrize("registry", ["", "team", "team/a.b", "https://example.com", "example.com/A", "a.test/b:1"])
def test_an_invalid_registry_is_refused(registry):
    with pytest.raises(DevError, match="REGISTRY"):
        release.plan(registry)


@pytest.mark.parametrize("rebuild", ["01", "a+b", "a b"])
def test_an_invalid_suffix_is_refused(rebuild):
    with pytest.raises(DevError, match="REBUILD"):
        release.plan("example.com", rebuild=rebuild)


def test_only_a_local_registry_defaults_to_plain_http():
    assert release.plan("localhost:5000/").plain_http
    assert not release.plan("localhost.example.com:5000").plain_http


def test_the_workflows_pass_actionlint(tmp_path):
    if not conda.is_supported():
        pytest.skip("actionlint comes from conda-forge, which needs micromamba on Linux x86-64")
    conda.fetch(ACTIONLINT, tmp_path)
    assert run(tmp_path / "actionlint", *(PROJECT / ".github/workflows").glob("*.yaml"), timeout=60) == ""
