"""Planned switchovers under load."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.common.load import Load
from dev.clients.kubectl import KubectlError
from dev.clients.product import Cluster
from tests.e2e.operations import pick_replica

ANNOTATION = "matriarch.dev/switchover"
pytestmark = pytest.mark.usefixtures("protocol_check")


@pytest.mark.core
def test_switchover_requested_in_the_spec(orders: Cluster, artifacts: Path) -> None:
    orders.wait_ready()
    target = pick_replica(orders)
    with Load(orders.database(), artifacts / "load" / "switchover-spec.log") as load:
        steady_since = load.flowing()
        orders.hand_over(target)
        orders.wait_primary(target)
        load.flowing()
        load.stop()
        assert load.figures(steady_since).lost == ()
    status = orders.wait_ready()["status"]
    assert status["primary"] == target
    assert (status["switchover"]["to"], status["switchover"]["state"]) == (target, "done")


def test_switchover_requested_by_an_annotation(orders: Cluster, artifacts: Path) -> None:
    orders.wait_ready()
    target = pick_replica(orders)
    with Load(orders.database(), artifacts / "load" / "switchover-annotation.log") as load:
        steady_since = load.flowing()
        orders.kubectl.run(
            *("annotate", "databasecluster", orders.name, "-n", orders.namespace, "--overwrite"),
            f"{ANNOTATION}={target}",
        )
        orders.wait_primary(target)
        load.flowing()
        load.stop()
        assert load.figures(steady_since).lost == ()
    orders.wait_ready()


def test_switchover_to_an_unknown_instance_is_rejected(orders: Cluster) -> None:
    before = orders.wait_ready()["status"]["primary"]
    with pytest.raises(KubectlError, match="is not an instance of this cluster"):
        orders.patch({"primary": f"{orders.name}-9"})
    assert orders.primary == before
