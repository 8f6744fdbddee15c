"""Pods have a controller: `kubectl drain` refuses the nodes of those that have none."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from matriarch.controller.cluster.objects.ownership import unowned
from matriarch.controller.cluster.view import ClusterView
from matriarch.decide.cluster.facts import Ref

OURS = {"kind": "DatabaseCluster", "name": "orders", "uid": "u1", "controller": True}


@pytest.mark.parametrize(
    ("name", "owners", "due"),
    [
        ("orders-1", None, True),  # made by an earlier release
        ("orders-1", [{**OURS, "uid": "u0"}], True),  # made for an earlier resource of this name
        ("orders-1", [OURS], False),
        ("orders-1", [{"kind": "StatefulSet", "name": "orders", "uid": "s", "controller": True}], False),
        ("orders-debug", None, False),
    ],
)
def test_instance_pods_without_current_owner_are_found(
    name: str, owners: list[dict[str, Any]] | None, *, due: bool
) -> None:
    metadata = {"name": name, "ownerReferences": owners}
    cluster = SimpleNamespace(metadata=SimpleNamespace(uid="u1"))
    view = SimpleNamespace(
        blueprint=SimpleNamespace(name="orders", cluster=cluster),
        existing={Ref("Pod", name): {"metadata": metadata}, Ref("Secret", "orders-2"): {"metadata": {}}},
    )
    assert unowned(cast(ClusterView, view)) == ((name,) if due else ())
