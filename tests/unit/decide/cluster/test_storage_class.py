"""Only a PVC that certainly holds no data is replaced after the storage class is corrected."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.facts import Claim, Pod
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.storage_class import diagnose, has_wrong_class
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import START, ready_cluster

MISTYPED = Claim("u", 1, bound=False, unprovisioned=True, storage_class="locl", requested_class="locl")
WAITING = Pod(
    "p", "h", created=START, waiting="0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims."
)


@pytest.mark.parametrize(
    ("claim", "pod", "wanted", "replaced"),
    [
        (MISTYPED, WAITING, "local", True),
        (MISTYPED, None, None, True),
        (MISTYPED, WAITING, "locl", False),
        (MISTYPED, replace(WAITING, node="n"), "local", False),
        (replace(MISTYPED, unprovisioned=False), WAITING, "local", False),
        (replace(MISTYPED, storage_class="default", requested_class=""), WAITING, None, False),
        (replace(MISTYPED, requested_class=None), WAITING, "local", True),
        (replace(MISTYPED, requested_class=None), WAITING, None, False),
    ],
)
def test_which_claims_are_replaced(claim: Claim, pod: Pod | None, wanted: str | None, replaced: bool) -> None:
    assert has_wrong_class(claim, pod, wanted) is replaced


def test_a_cluster_with_data_keeps_every_claim() -> None:
    world = ready_cluster(2, storage_class="local")
    world.claims["orders-2"], world.pods["orders-2"] = MISTYPED, replace(WAITING, hash=world.image)
    assert decide(world.facts(), world.now).actions == ()


def test_the_class_is_blamed_only_while_no_provisioner_works() -> None:
    assert diagnose(MISTYPED, WAITING, START).readiness is Readiness.WORKING
    assert diagnose(MISTYPED, WAITING, START + timedelta(minutes=2)).readiness is Readiness.STALLED
    assert diagnose(replace(MISTYPED, has_provisioner=True), WAITING, START) is None
    assert diagnose(MISTYPED, replace(WAITING, waiting="Insufficient cpu"), START) is None
