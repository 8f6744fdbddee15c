"""An object is reapplied only when a desired field differs."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.controller.cluster.objects.drift import comparable, has_stale_pooler_entries, is_subset

OWNER = {"uid": "1", "kind": "DatabaseCluster"}
OTHER = {"uid": "2", "kind": "Restore"}


@pytest.mark.parametrize(
    ("desired", "found", "same"),
    [
        ({"a": 1}, {"a": 1, "b": 2}, True),  # extra fields are ignored
        ({"a": 1}, {"a": 2}, False),
        ({"a": 1}, {}, False),
        ({"a": {"b": 1}}, {"a": None}, False),
        ({"ports": [1, 2]}, {"ports": [1, 2]}, True),
        ({"ports": [1, 2]}, {"ports": [2, 1]}, False),
        ({"ports": [1]}, {"ports": [1, 2]}, False),  # lists must match exactly
        ({"ownerReferences": [OWNER]}, {"ownerReferences": [OTHER, OWNER]}, True),  # except for owners
        ({"ownerReferences": [OWNER]}, {"ownerReferences": [OTHER]}, False),
        ({"ownerReferences": [OWNER]}, {}, False),
    ],
)
def test_only_desired_fields_are_compared(desired: Any, found: Any, same: bool) -> None:
    assert is_subset(desired, found) is same


def test_deployment_resources_are_compared_only_by_hash() -> None:
    container = {"name": "pooler", "resources": {"limits": {"cpu": "1000m"}}}
    desired = {"kind": "Deployment", "spec": {"template": {"spec": {"containers": [container]}}}}
    assert comparable(desired)["spec"]["template"]["spec"]["containers"] == [{"name": "pooler"}]
    assert "resources" in container, "the desired object is not modified"
    other = {"kind": "Service"}
    assert comparable(other) is other


def test_secret_entries_of_removed_pooler_are_stale() -> None:
    desired = {"kind": "Secret", "data": {"uri": "x"}}
    assert has_stale_pooler_entries(desired, {"data": {"uri": "x", "pooler-uri": "y"}})
    assert not has_stale_pooler_entries(desired, {"data": {"uri": "x", "mine": "y"}})
    assert not has_stale_pooler_entries(desired, None)
    assert not has_stale_pooler_entries({"kind": "Service"}, {"data": {"pooler-uri": "y"}})
