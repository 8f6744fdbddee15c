"""Which kind of Kubernetes the development tools choose."""

from __future__ import annotations

import pytest

from dev import cluster
from dev.host import DevError


@pytest.mark.parametrize(
    ("environment", "engine", "expected"),
    [
        ({}, False, "kubebox"),
        ({}, True, "kind"),
        ({"CLUSTER": "existing"}, True, "existing"),
        ({"CLUSTER": "kubebox"}, True, "kubebox"),
        ({"CLUSTER": "kind"}, False, "kind"),
    ],
)
def test_the_cluster_that_is_chosen(environment: dict[str, str], engine: bool, expected: str) -> None:
    assert cluster.chosen(environment, engine=engine) == expected


def test_an_unknown_choice_is_refused() -> None:
    with pytest.raises(DevError, match="CLUSTER is `minikube`; it can be existing, kind or kubebox"):
        cluster.chosen({"CLUSTER": "minikube"}, engine=False)
