"""How the images get to the user's own cluster."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from dev.clients.kubectl import Object
from dev.clusters import existing
from dev.containers import images
from dev.host import DevError

OPERATOR = images.RECIPES["operator"]


def node(*names: str, architecture: str = "amd64", taint: str = "") -> Object:
    status = {"nodeInfo": {"architecture": architecture}, "images": [{"names": None}, {"names": list(names)}]}
    return {"spec": {"taints": [{"effect": taint}]} if taint else {}, "status": status}


def cluster_of(*nodes: Object):
    return SimpleNamespace(list=lambda kind: list(nodes))


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("IMAGE_REGISTRY", "MATRIARCH_PLATFORM", "MATRIARCH_OPERATOR_IMAGE", "MATRIARCH_BASE"):
        monkeypatch.setenv(name, "")
    monkeypatch.setenv("MATRIARCH_ENGINE", "buildah")
    monkeypatch.setattr(existing, "REPORT_SECONDS", 0)


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([node("new", "old"), node("new", "old")], "new"),
        ([node("new", "old"), node("old")], "old"),
        ([node("new"), node()], None),
        ([node("new"), node(taint="NoSchedule")], "new"),
        ([node("new"), node(taint="PreferNoSchedule")], None),
        ([], None),
    ],
)
def test_an_image_must_be_on_every_schedulable_node(nodes: list[Object], expected: str | None) -> None:
    assert existing.on_every_node(["new", "old"], nodes) == expected


def test_only_a_loaded_image_of_the_current_sources_is_used() -> None:
    stale = "localhost/matriarch/operator:000000000000"
    current = f"localhost/matriarch/operator:{images.image_tag(OPERATOR, images.REGISTRY_BASE)}"
    assert existing.provide(cluster_of(node(stale, current)), OPERATOR) == current
    with pytest.raises(DevError, match="IMAGE_REGISTRY"):
        existing.provide(cluster_of(node(stale)), OPERATOR)


def test_a_named_image_is_used_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MATRIARCH_OPERATOR_IMAGE", "registry.example.com/operator:1")
    assert existing.provide(cluster_of(), OPERATOR) == "registry.example.com/operator:1"


@pytest.mark.parametrize(("chosen", "expected"), [("", "linux/arm64"), ("linux/amd64", "linux/amd64")])
def test_a_pushed_image_is_built_for_the_nodes(monkeypatch: pytest.MonkeyPatch, chosen: str, expected: str) -> None:
    built_for = []

    def build(recipe: images.Recipe) -> images.Image:
        built_for.append(os.environ["MATRIARCH_PLATFORM"])
        return images.Image("localhost/matriarch/operator:1", Path())

    monkeypatch.setenv("IMAGE_REGISTRY", "registry.example.com/team/")
    monkeypatch.setenv("MATRIARCH_PLATFORM", chosen)
    monkeypatch.setattr(images, "build", build)
    monkeypatch.setattr(existing, "run", lambda *command, timeout=0: "")
    nodes = cluster_of(node(architecture="arm64"), node(taint="NoSchedule"))
    assert existing.provide(nodes, OPERATOR) == "registry.example.com/team/matriarch/operator:1"
    assert built_for == [expected]


def test_nodes_of_two_architectures_need_a_chosen_platform() -> None:
    with pytest.raises(DevError, match="PLATFORM="):
        existing.platform_of([node(), node(architecture="arm64")])
