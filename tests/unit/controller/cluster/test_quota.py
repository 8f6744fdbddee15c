"""Whether a replacement Pod fits a quota, based on the API server's message and the old Pod."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.controller.cluster.quota import fits_as_replacement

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
def test_replaced_pod_frees_its_quota(requested: str, used: str, limited: str, *, fits: bool) -> None:
    message = (
        f'pods "orders-1" is forbidden: exceeded quota: q, requested: {requested}, used: {used}, limited: {limited}'
    )
    assert fits_as_replacement(message, POD) is fits


def test_other_errors_do_not_fit_but_unparsed_quota_errors_do() -> None:
    assert not fits_as_replacement('pods "orders-1" is forbidden: no PriorityClass with name high was found', POD)
    assert fits_as_replacement("exceeded quota: it is all different now", POD)
