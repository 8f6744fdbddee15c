"""On a cluster that is a user's own, the project's tools replace nothing that they did not make."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from dev.clusters.ownership import LABEL, VALUE, own_namespace
from dev.host import DevError

if TYPE_CHECKING:
    from dev.clients.kubectl import Kubectl


@pytest.mark.parametrize("empty", [False, True])
def test_a_namespace_that_somebody_else_made_is_refused(
    kubectl: Kubectl, monkeypatch: pytest.MonkeyPatch, *, empty: bool
) -> None:
    monkeypatch.setenv("CLUSTER", "existing")
    name = f"somebodys-{empty}".lower()
    kubectl.run("create", "namespace", name)
    with pytest.raises(DevError, match=f"kubectl label namespace {name} {LABEL}={VALUE}"):
        own_namespace(kubectl, name, empty=empty)
    found = kubectl.need("namespace", name)
    assert found["status"]["phase"] == "Active"
    assert LABEL not in found["metadata"]["labels"]


def test_its_own_is_taken_again(kubectl: Kubectl, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLUSTER", "existing")
    made = [own_namespace(kubectl, "ours", team="a") for _ in range(2)]
    assert made == ["ours", "ours"]
    assert kubectl.need("namespace", "ours")["metadata"]["labels"]["team"] == "a"
