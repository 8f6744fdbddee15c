"""Whether a quota has room for a Pod that takes another's place: the API server's own words, and the Pod."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.controller.cluster.quota import fits_instead

POD: dict[str, Any] = {
    "spec": {
        "containers": [{"resources": {"requests": {"memory": "2Gi", "cpu": "500m"}, "limits": {"memory": "2Gi"}}}],
        "initContainers": [
            {"resources": {"requests": {"memory": "8Gi"}}},
            {"restartPolicy": "Always", "resources": {"requests": {"memory": "1Gi"}}},
        ],
    }
}


@pytest.mark.parametrize(
    ("requested", "used", "limited", "fits"),
    [
        ("requests.memory=3Gi", "requests.memory=3Gi", "requests.memory=4Gi", True),  # as before
        ("requests.memory=5Gi", "requests.memory=3Gi", "requests.memory=4Gi", False),
        ("memory=2Gi,pods=1", "memory=3Gi,pods=1", "memory=4Gi,pods=1", True),
        ("limits.memory=3Gi", "limits.memory=8Gi", "limits.memory=8Gi", False),
        ("requests.cpu=1", "requests.cpu=1", "requests.cpu=1500m", True),
    ],
)
def test_the_one_that_goes_makes_room(requested: str, used: str, limited: str, *, fits: bool) -> None:
    said = f'pods "orders-1" is forbidden: exceeded quota: q, requested: {requested}, used: {used}, limited: {limited}'
    assert fits_instead(said, POD) is fits


def test_other_words() -> None:
    assert not fits_instead('pods "orders-1" is forbidden: no PriorityClass with name high was found', POD)
    assert fits_instead("exceeded quota: it is all different now", POD)
