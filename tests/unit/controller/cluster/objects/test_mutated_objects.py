"""An object that a webhook rewrites counts as applied, until something else is wanted or somebody changes it."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from matriarch.controller.cluster.objects.mutated_objects import LASTS, MutatedObjects


def deployment(image: str, **more: Any) -> dict[str, Any]:
    spec = {"replicas": 2, "template": {"spec": {"containers": [{"image": image, "resources": {}}], **more}}}
    return {"kind": "Deployment", "metadata": {"name": "a", "namespace": "prod"}, "spec": spec}


SIDECAR = {"image": "mesh"}
NOW = datetime(2026, 3, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("wanted", "found", "expected"),
    [
        (deployment("postgres"), deployment("mirror/postgres"), True),
        (deployment("postgres"), deployment("mirror/postgres", nodeName="b"), True),  # what others added
        (deployment("postgres:2"), deployment("mirror/postgres"), False),
        (deployment("postgres"), deployment("another"), False),
        (deployment("postgres"), None, False),
        ({**deployment("postgres"), "kind": "Service"}, deployment("mirror/postgres"), False),
    ],
)
def test_only_what_came_when_the_same_was_wanted_is_expected(wanted: Any, found: Any, expected: bool) -> None:
    rewritten = MutatedObjects()
    assert not rewritten.expected(wanted, found, NOW)
    rewritten.applied(deployment("postgres"), deployment("mirror/postgres", schedulerName="c"), NOW)
    assert rewritten.expected(wanted, found, NOW) is expected


def test_a_container_more_is_expected_too_and_one_that_came_as_wanted_is_forgotten() -> None:
    rewritten = MutatedObjects()
    wanted = deployment("postgres")
    made = deployment("postgres")
    made["spec"]["template"]["spec"]["containers"].append(SIDECAR)
    rewritten.applied(wanted, made, NOW)
    assert rewritten.expected(wanted, made, NOW)
    assert not rewritten.expected(wanted, deployment("postgres"), NOW)
    rewritten.applied(wanted, wanted, NOW)
    assert not rewritten.expected(wanted, made, NOW)


def test_now_and_then_it_is_applied_again_for_whoever_rewrote_it_may_be_gone() -> None:
    rewritten = MutatedObjects()
    wanted = deployment("postgres")
    made = deployment("mirror/postgres")
    rewritten.applied(wanted, made, NOW)
    assert rewritten.expected(wanted, made, NOW + LASTS - timedelta(seconds=1))
    assert not rewritten.expected(wanted, made, NOW + LASTS)
    rewritten.applied(wanted, made, NOW + LASTS)
    assert rewritten.expected(wanted, made, NOW + LASTS)
