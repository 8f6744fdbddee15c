"""Real API servers of the oldest supported and of the newest pinned Kubernetes version, and Helm 4."""

from __future__ import annotations

import contextlib
import json
import shlex
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from dev.clients.kubectl import Kubectl
from dev.host import CACHE, lock
from dev.servers import apiserver
from dev.toolchain import conda, conda_environment, programs

OLDEST = "1.30.3"
OLDEST_SERVER = conda.PinnedPrograms(
    (f"kubernetes-server={OLDEST}=haa56f51_0",),
    {"kube-apiserver": "d2b5a528c2684bc324dc13004c295e1d6995b49bf71ec1bbce0b524327984dfc"},
)


def oldest_kube_apiserver() -> Path:
    """Return the cached program, downloading it on first use."""
    if not conda.is_supported():
        pytest.skip(f"kube-apiserver {OLDEST} comes from conda-forge, which needs micromamba on Linux x86-64")
    path = CACHE / "bin" / f"kube-apiserver-{OLDEST}"
    with lock(CACHE / f"{path.name}.lock"):
        if not path.exists():
            with tempfile.TemporaryDirectory(dir=path.parent) as folder:
                conda.fetch(OLDEST_SERVER, Path(folder))
                Path(folder, "kube-apiserver").rename(path)
    return path


@pytest.fixture(scope="module", params=[OLDEST, "newest"])
def each_version(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[apiserver.ApiServer]:
    """An empty API server of each version."""
    folder = tmp_path_factory.mktemp("apiserver")
    binary = programs.ensure("kubebox")
    if request.param == OLDEST:
        # kubebox takes the component as its first argument. Only the API server is replaced, and etcd stays.
        old = shlex.quote(str(oldest_kube_apiserver()))
        new = shlex.quote(str(binary))
        binary = folder / "kubebox"
        binary.write_text(
            f'#!/bin/sh\nif [ "$1" = kube-apiserver ]; then shift; exec {old} "$@"; fi\nexec {new} "$@"\n'
        )
        binary.chmod(0o755)
    with contextlib.ExitStack() as stack:
        with mock.patch.object(programs, "ensure", return_value=binary):
            server = stack.enter_context(apiserver.running(folder))
        version = json.loads(Kubectl(server.kubeconfig).run("get", "--raw", "/version"))
        assert (version["minor"] == "30") == (request.param == OLDEST), version
        yield server


@pytest.fixture(scope="session")
def helm_4() -> str:
    """The path of Helm 4. Set-up installs Helm 3."""
    if not conda.is_supported():
        pytest.skip("Helm 4 comes from conda-forge, which needs micromamba on Linux x86-64")
    return str(conda_environment.ensure("helm-4", "kubernetes-helm=4.2.0") / "bin" / "helm")
