"""The kind cluster's configuration and the checks before it is created."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

from dev.clients import kubectl
from dev.clusters import kind
from dev.containers.images import Image
from dev.host import PROJECT, DevError
from dev.toolchain import programs


def test_every_node_is_pinned_to_the_kubernetes_minor_version_of_the_tests() -> None:
    (image,) = {node["image"] for node in yaml.safe_load((PROJECT / "kind-config.yaml").read_text())["nodes"]}
    minor = programs.KUBERNETES.rpartition(".")[0]
    assert re.fullmatch(rf"kindest/node:v{minor}\.\d+@sha256:[0-9a-f]{{64}}", image)


@pytest.mark.parametrize(
    ("limits", "to_raise"),
    [
        ({}, []),
        ({"max_user_instances": 512, "max_user_watches": 1048576}, []),
        ({"max_user_instances": 128, "max_user_watches": 524288}, ["max_user_instances"]),
        ({"max_user_instances": 128, "max_user_watches": 65536}, ["max_user_instances", "max_user_watches"]),
    ],
)
def test_low_inotify_limits_are_named(tmp_path: Path, limits: dict[str, int], to_raise: list[str]) -> None:
    for name, value in limits.items():
        (tmp_path / name).write_text(f"{value}\n")
    assert re.findall(r"fs\.inotify\.(\w+)=", kind.inotify_warning(tmp_path)) == to_raise


def install(folder: Path, **scripts: str) -> None:
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o755)


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("KIND_EXPERIMENTAL_PROVIDER", raising=False)
    monkeypatch.setattr(kind, "STATE", tmp_path / "state")
    return tmp_path


def test_a_stopped_docker_is_reported_before_kind_runs(path: Path) -> None:
    install(path, docker="exit 1", kind=f': >"{path}/ran"')
    with pytest.raises(DevError, match="Docker"):
        kind.up("dev")
    assert not (path / "ran").exists()


def test_a_missing_buildx_is_reported_before_kind_runs(path: Path) -> None:
    install(path, docker='[ "$1" != buildx ]', kind=f': >"{path}/ran"')
    with pytest.raises(DevError, match="buildx"):
        kind.up("dev")
    assert not (path / "ran").exists()


NODES = "matriarch-dev-control-plane matriarch-dev-worker matriarch-dev-worker2"
LISTS = f"case $2 in clusters) echo matriarch-dev; exit;; nodes) echo {NODES}; exit;; esac"


def test_stopped_nodes_are_started_and_the_api_server_is_awaited(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(
        path,
        docker=f'[ "$1" != start ] || echo "$*" >"{path}/started"',
        kind=f'{LISTS}; [ -e "{path}/started" ]',
        kubectl=f'cd "{path}"; [ -e asked ] || {{ : >asked; exit 1; }}; : >ready; echo ok',
    )
    monkeypatch.setattr(kubectl, "kubectl_command", lambda: ["kubectl"])
    kind.up("dev")
    assert ((path / "started").read_text(), (path / "ready").exists()) == (f"start {NODES}\n", True)


@pytest.mark.parametrize(("has_image", "loads"), [("*worker", ["matriarch-dev-worker2"]), ("*worker*", [])])
def test_an_image_goes_only_to_the_workers_that_lack_it(path: Path, has_image: str, loads: list[str]) -> None:
    (path / "loads").touch()
    install(path, docker=f"case $2 in {has_image}) ;; *) exit 1;; esac", kind=f'{LISTS}; echo "$7" >>"{path}/loads"')
    kind.load("dev", Image("localhost/x:1", path / "x.tar"))
    assert (path / "loads").read_text().splitlines() == loads


def test_a_cluster_whose_creation_was_interrupted_is_deleted(path: Path) -> None:
    install(path, docker="", kind=f'[ "$1" = get ] && echo matriarch-dev || echo "$1 $4" >>"{path}/calls"')
    kind.down("demo")
    kind.down("dev")
    assert (path / "calls").read_text() == "delete matriarch-dev\n"
