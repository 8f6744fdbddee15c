"""Run Argo CD's application controller and repository server, which its command-line program contains."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from dev.clusters.ownership import own_namespace
from dev.host import CACHE, PROJECT, lock
from dev.toolchain import conda

NAMESPACE = "argocd"
PACKAGES = conda.PinnedPrograms(
    ("argocd-cli=3.4.3=ha770c72_0", "valkey-server=9.1.0=h519b1b1_0"),
    {
        "argocd": "55a27a53b611dc3af0fb39e6feb20862635e0d2d6f08ea84f516e8598739ef9c",
        "valkey-server": "a54269a7601eb85edfd1ecb03e9cab5e57a69c04ec3e6a97e8c797a52ad55f53",
    },
)


def ensure_programs():
    """Return the folder with both programs, downloading them on first use."""
    if not conda.is_supported():
        pytest.skip("Argo CD comes from conda-forge, which needs micromamba on Linux x86-64")
    folder = CACHE / "bin" / "argocd-3.4.3"
    with lock(CACHE / "argocd.lock"):
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=folder.parent) as work:
                (download := Path(work, "programs")).mkdir()
                conda.fetch(PACKAGES, download)
                download.rename(folder)
    return folder


def _definition(kind):
    """Argo CD's CRDs are not part of its program. Its controller needs no schema."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.argoproj.io"},
        "spec": {
            "group": "argoproj.io",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}],
        },
    }


def _configure(kubectl):
    kubectl.apply(_definition("Application"), _definition("AppProject"))
    kubectl.run("wait", "--for=condition=Established", "crd/applications.argoproj.io", "crd/appprojects.argoproj.io")
    own_namespace(kubectl, NAMESPACE, empty=True)
    labels = {"app.kubernetes.io/part-of": "argocd"}
    anything = {"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}]}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm", "labels": labels}},
        {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "argocd-secret", "labels": labels},
            "stringData": {"server.secretkey": os.urandom(16).hex()},
        },
        {"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "default"}, "spec": anything},
        namespace=NAMESPACE,
    )
    health = PROJECT / "manifests/argocd/argocd-cm.yaml"
    kubectl.run("patch", "configmap", "argocd-cm", "-n", NAMESPACE, "--patch-file", health)


@contextlib.contextmanager
def running(kubectl, network_namespace, folder):
    """Run Argo CD in a network namespace, because its controller listens on all addresses. Logs go to `folder`."""
    binaries = ensure_programs()
    _configure(kubectl)
    redis = ("--redis", "127.0.0.1:6379")
    commands = {
        "valkey": [binaries / "valkey-server", "--bind", "127.0.0.1", "--save", ""],
        "argocd-repo-server": [
            *(binaries / "argocd", *redis, "--disable-tls"),
            *("--address", "127.0.0.1", "--metrics-address", "127.0.0.1"),
        ],
        "argocd-application-controller": [
            *(binaries / "argocd", *redis, "--repo-server", "127.0.0.1:8081", "--repo-server-plaintext"),
            *("--kubeconfig", kubectl.kubeconfig, "--namespace", NAMESPACE, "--persist-resource-health"),
        ],
    }
    with contextlib.ExitStack() as stack:
        home = stack.enter_context(tempfile.TemporaryDirectory())
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": home,
            "TMPDIR": home,
            "KUBECONFIG": str(kubectl.kubeconfig),
            "ARGOCD_FAKE_IN_CLUSTER": "true",
            "ARGOCD_GPG_ENABLED": "false",
        }
        for name, command in commands.items():
            process = subprocess.Popen(
                ["ip", "netns", "exec", network_namespace, *command],
                env={**environment, "ARGOCD_BINARY_NAME": name},
                cwd=home,
                stdout=stack.enter_context((folder / f"{name}.log").open("w")),
                stderr=subprocess.STDOUT,
            )
            stack.callback(process.wait, timeout=30)
            stack.callback(process.kill)
        yield
    kubectl.run("delete", "namespace", NAMESPACE, "--wait=false")
