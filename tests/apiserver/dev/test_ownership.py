"""On a user's own cluster, the development tools replace only what they created."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from dev.clusters.ownership import LABEL, VALUE, own_namespace
from dev.host import DevError

if TYPE_CHECKING:
    from dev.clients.kubectl import Kubectl


@pytest.mark.parametrize("empty", [False, True])
def test_foreign_namespace_is_refused(kubectl: Kubectl, monkeypatch: pytest.MonkeyPatch, *, empty: bool) -> None:
    monkeypatch.setenv("CLUSTER", "existing")
    name = f"somebodys-{empty}".lower()
    kubectl.run("create", "namespace", name)
    with pytest.raises(DevError, match=f"kubectl label namespace {name} {LABEL}={VALUE}"):
        own_namespace(kubectl, name, empty=empty)
    found = kubectl.require("namespace", name)
    assert found["status"]["phase"] == "Active"
    assert LABEL not in found["metadata"]["labels"]


def test_own_namespace_is_reused(kubectl: Kubectl, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLUSTER", "existing")
    created = [own_namespace(kubectl, "ours", team="a") for _ in range(2)]
    assert created == ["ours", "ours"]
    assert kubectl.require("namespace", "ours")["metadata"]["labels"]["team"] == "a"
