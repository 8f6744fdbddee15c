"""How many instances of one cluster a drain may take at a time."""

from __future__ import annotations

import pytest

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.claim import disruption_budget


@pytest.mark.parametrize(
    ("desired", "existing", "available"),
    [(3, 3, 2), (3, 2, 2), (1, 1, None), (2, 3, 2), (1, 2, 1)],
    ids=["all", "one is lost", "single instance", "scaling down", "scaling down to one"],
)
def test_budget_allows_one_disruption_at_a_time(desired: int, existing: int, available: int | None) -> None:
    cluster = DatabaseCluster.model_validate(
        {
            "apiVersion": "matriarch.dev/v1alpha1",
            "kind": "DatabaseCluster",
            "metadata": {"name": "orders", "namespace": "prod", "uid": "u", "generation": 1},
            "spec": {"version": "17", "instances": desired, "storage": {"size": "1Gi"}},
        }
    )
    budget = disruption_budget(Blueprint(cluster, fill("orders", cluster.spec), "i", "IPv4", "i"), existing)
    assert (budget["spec"]["minAvailable"] if budget is not None else None) == available
