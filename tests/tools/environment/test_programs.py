"""Set-up builds the programs, and provides the kubectl that the README's commands need."""

from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from dev import setup
from dev.clients import kubectl
from dev.clusters import cluster
from dev.containers import images
from dev.host import DevError
from dev.toolchain import programs


def test_printed_exports_put_kubectl_on_the_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cache = tmp_path / "my cache"
    binaries = cache / "bin"
    binaries.mkdir(parents=True)
    (binaries / "kubebox").write_text('#!/bin/sh\necho "$KUBECONFIG" "$@"\n')
    (binaries / "kubebox").chmod(0o755)
    monkeypatch.setattr(programs, "BIN", binaries)
    monkeypatch.setattr(programs, "ensure", lambda name: binaries / name)
    monkeypatch.setattr(kubectl, "CACHE", cache)
    monkeypatch.setattr(sys, "argv", ["programs"])
    monkeypatch.setenv("PATH", str(tmp_path))  # a machine without kubectl
    programs.main()
    lines = [*kubectl.shell_exports(Path("/k")), "kubectl get 'a b'"]
    assert subprocess.check_output(["/bin/sh", "-c", "\n".join(lines)], text=True) == "/k kubectl get a b\n"


def test_setup_runs_steps_in_parallel_and_finishes_them_when_one_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    all_started = threading.Barrier(3, timeout=10)
    built = []

    def build_program(program: programs.Program) -> None:
        all_started.wait()
        if program.name == "helm":
            raise DevError("helm failed")
        built.append(program.name)

    def build_image(recipe: images.Recipe) -> images.Image:
        built.append(recipe.name)
        return images.Image(recipe.name, tmp_path)

    monkeypatch.setattr(programs, "BIN", tmp_path)
    monkeypatch.setattr(programs, "CACHE", tmp_path)
    monkeypatch.setattr(programs, "_build", build_program)
    monkeypatch.setattr(images, "runtime", lambda _: all_started.wait())
    monkeypatch.setattr(images, "build", build_image)
    monkeypatch.setattr(cluster, "selected", lambda: "existing")
    with pytest.raises(DevError, match="helm failed"):
        setup.prepare(["helm", "pause"])
    assert sorted(built) == ["operator", "pause", "postgres"]
