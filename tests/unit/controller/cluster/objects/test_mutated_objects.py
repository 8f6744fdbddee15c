"""An object that a webhook mutates counts as applied until the desired or the live object changes."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from matriarch.controller.cluster.objects.mutated_objects import CACHE_TTL, MutatedObjects


def deployment(image: str, **more: Any) -> dict[str, Any]:
    spec = {"replicas": 2, "template": {"spec": {"containers": [{"image": image, "resources": {}}], **more}}}
    return {"kind": "Deployment", "metadata": {"name": "a", "namespace": "prod"}, "spec": spec}


SIDECAR = {"image": "mesh"}
NOW = datetime(2026, 3, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("desired", "found", "expected"),
    [
        (deployment("postgres"), deployment("mirror/postgres"), True),
        (deployment("postgres"), deployment("mirror/postgres", nodeName="b"), True),  # an unrelated field
        (deployment("postgres:2"), deployment("mirror/postgres"), False),
        (deployment("postgres"), deployment("another"), False),
        (deployment("postgres"), None, False),
        ({**deployment("postgres"), "kind": "Service"}, deployment("mirror/postgres"), False),
    ],
)
def test_mutation_is_expected_only_for_same_desired_object(desired: Any, found: Any, expected: bool) -> None:
    rewritten = MutatedObjects()
    assert not rewritten.expected(desired, found, NOW)
    rewritten.applied(deployment("postgres"), deployment("mirror/postgres", schedulerName="c"), NOW)
    assert rewritten.expected(desired, found, NOW) is expected


def test_injected_container_is_expected_until_an_apply_is_not_mutated() -> None:
    rewritten = MutatedObjects()
    desired = deployment("postgres")
    mutated = deployment("postgres")
    mutated["spec"]["template"]["spec"]["containers"].append(SIDECAR)
    rewritten.applied(desired, mutated, NOW)
    assert rewritten.expected(desired, mutated, NOW)
    assert not rewritten.expected(desired, deployment("postgres"), NOW)
    rewritten.applied(desired, desired, NOW)
    assert not rewritten.expected(desired, mutated, NOW)


def test_expected_mutation_expires_in_case_webhook_was_removed() -> None:
    rewritten = MutatedObjects()
    desired = deployment("postgres")
    mutated = deployment("mirror/postgres")
    rewritten.applied(desired, mutated, NOW)
    assert rewritten.expected(desired, mutated, NOW + CACHE_TTL - timedelta(seconds=1))
    assert not rewritten.expected(desired, mutated, NOW + CACHE_TTL)
    rewritten.applied(desired, mutated, NOW + CACHE_TTL)
    assert rewritten.expected(desired, mutated, NOW + CACHE_TTL)
