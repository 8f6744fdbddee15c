"""Outside the checkout, one command installs a release on nodes without images, and the quickstart passes."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dev.clients.kubectl import Kubectl
from dev.clusters.cluster import Nodes
from dev.clusters.install import NAMESPACE
from dev.codepal import image as sample_image
from dev.containers import start_check
from dev.host import PROJECT, run
from dev.kubebox.processes import Processes
from dev.publishing.release import plan, publish
from dev.servers import registry
from tests.e2e.codepal.sample import STEPS, new_bucket, user_environment
from tests.install.local_registry import local_registry

# A successful layer download in the registry's access log. The groups are the client's address and the digest.
BLOB_DOWNLOAD = re.compile(r'(?m)^(\S+) .*"GET \S+/blobs/(sha256:\w+).*?" 200 ')


@pytest.fixture
def release(nodes: Nodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Publish a release, with its files in `tmp_path`/dist, and yield its registry."""
    # This machine's mirror may have no fixed packages. tests/images/pgdg covers the refusal.
    monkeypatch.setattr(start_check, "outdated", lambda image: [])
    monkeypatch.setenv("MATRIARCH_GZIP_LEVEL", "0")
    with local_registry(tmp_path / "registry") as port:
        name = f"localhost:{port}/matriarch"
        publish(plan(name, postgres_18=False), tmp_path / "dist")
        registry.connect(nodes.cluster, tmp_path / "registry", port)
        registry.remove_preloaded_images(nodes.cluster)
        yield name


@pytest.fixture
def shell(kubectl: Kubectl, nodes: Nodes, tmp_path: Path) -> Callable[[str], str]:
    """Run a script in `tmp_path`, which has nothing of the checkout but the quickstart and the command."""
    shutil.copytree(PROJECT / ".ci", tmp_path / ".ci")
    shutil.copytree(PROJECT / "docs/start", tmp_path / "docs/start")
    env = user_environment(kubectl, tmp_path) | new_bucket(nodes.s3())
    return lambda script: run("sh", "-ec", script, cwd=tmp_path, env=env, timeout=900)


def manual_command(section: str, release: str) -> str:
    """Return the shell block that opens this section of the installation guide, with our registry in it."""
    page = (PROJECT / "docs/cluster/install.md").read_text()
    (script,) = re.findall(rf"(?s)## {section}\n\n```sh\n(.*?)\n```", page)
    return script.replace("registry.example.com/matriarch", release)


@pytest.mark.timeout(1800)
def test_the_quickstart_passes_after_helm_install_and_after_kubectl_apply(
    release: str, shell: Callable[[str], str], kubectl: Kubectl, nodes: Nodes
) -> None:
    pinned_images = set(shell("tar -xzf dist/samples.tar.gz; grep -v /cli: dist/images.txt").split())
    application = f"{release}/codepal:1"  # Its users build it themselves, so it is not part of a release.
    archive = f"docker-archive:{sample_image.build().archive}"
    run("skopeo", "copy", "--quiet", "--dest-tls-verify=false", archive, f"docker://{application}", timeout=600)

    def quickstart(overlay: str) -> None:
        # A failure shows both streams.
        shell(f"rm -rf codepal; CODEPAL_IMAGE={application} .ci/quickstart {STEPS[overlay]} 2>&1")
        running = {container["image"] for pod in kubectl.list("pod") for container in pod["spec"]["containers"]}
        assert running == pinned_images | {application}

    shell(manual_command("Helm", release) + " --plain-http")
    quickstart("production")

    (postgres,) = (pin.partition("@")[0] for pin in pinned_images if "/postgres:" in pin)
    manifest = json.loads(run("skopeo", "inspect", "--raw", "--tls-verify=false", f"docker://{postgres}"))
    log = Processes(nodes.cluster.folder).log(registry.NAME).read_text()
    downloads = set(BLOB_DOWNLOAD.findall(log))
    node_addresses = {
        pod["status"]["hostIP"]
        for pod in kubectl.list("pod", "codepal-production")
        if pod["status"]["phase"] == "Running" and pod["spec"]["containers"][0]["image"] != application
    }
    assert len(node_addresses) > 1
    assert {(address, layer["digest"]) for address in node_addresses for layer in manifest["layers"]} <= downloads

    shell(f"kubectl delete namespace codepal-production; helm uninstall matriarch -n {NAMESPACE}")
    shell("kubectl config set-context --current --namespace default")
    shell("kubectl delete --ignore-not-found -f dist/install.yaml")
    assert kubectl.list("crd") == []

    shell(manual_command("kubectl", release))
    quickstart("development")
