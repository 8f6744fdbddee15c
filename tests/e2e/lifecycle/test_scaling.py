"""A cluster grows, shrinks and is restarted while clients write."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import asyncpg
import pytest

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, Database


@pytest.fixture
def small(kubectl: Kubectl, namespace: str) -> Cluster:
    cluster = Cluster(kubectl, namespace, "scaled")
    cluster.apply(instances=1)
    cluster.wait_ready()
    return cluster


def scale(cluster: Cluster, instances: int) -> None:
    """Scale through the scale subresource, as `kubectl scale` and autoscalers do."""
    cluster.kubectl.run(*("scale", "databasecluster", cluster.name, "-n", cluster.namespace, f"--replicas={instances}"))
    status = cluster.wait_ready(timeout=240)["status"]
    assert len(status["instanceStatuses"]) == instances


def test_scaling_up_and_down_under_load_loses_no_write(small: Cluster, artifacts: Path) -> None:
    with Load(small.database(), artifacts / "load" / "scaling.log", interval=0.05) as load:
        steady_since = load.flowing()
        for instances in (3, 5, 3):
            scale(small, instances)
            load.flowing()
        status = small.status()
        assert sorted(i["name"] for i in status["instanceStatuses"]) == ["scaled-1", "scaled-2", "scaled-3"]
        assert status["leadership"]["number"] == 1
        pods = small.kubectl.list("pod", small.namespace, "matriarch.dev/cluster=scaled")
        assert len(pods) == 3
        small.patch({"primary": "scaled-3"})  # an instance that the scale-down removes
        small.wait_primary("scaled-3")
        small.patch({"primary": None})
        scale(small, 1)
        assert small.primary == "scaled-1"
        load.flowing()
        load.stop()
        assert load.figures(steady_since).lost == ()


def test_primary_is_moved_before_its_instance_is_removed(orders: Cluster, artifacts: Path) -> None:
    orders.wait_ready()
    orders.patch({"primary": f"{orders.name}-3"})
    orders.wait_primary(f"{orders.name}-3")
    orders.wait_ready()
    with Load(orders.database(), artifacts / "load" / "scale-down.log") as load:
        steady_since = load.flowing()
        orders.patch({"primary": None, "instances": 2})
        orders.wait_ready()
        assert orders.primary != f"{orders.name}-3"
        load.flowing()
        orders.patch({"instances": 3})
        orders.wait_ready()
        load.stop()
        assert load.figures(steady_since).lost == ()


# An instance briefly refuses connections while it restarts or changes its role.
TRANSIENT_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


def start_times(cluster: Cluster) -> dict[str, object]:
    """Return the postmaster start time that each instance reports."""
    uri = cluster.credentials()["uri"]
    host = f"{cluster.name}-rw.{cluster.namespace}.svc"

    def start_time(address: str) -> object | None:
        try:
            started: object = Database(uri, {host: address}).value("SELECT pg_postmaster_start_time()")
        except TRANSIENT_ERRORS:
            return None
        return started

    found = {}
    for instance in cluster.status()["instanceStatuses"]:
        address = cluster.pod(instance["name"])["status"]["podIP"]
        found[instance["name"]] = wait(
            f"an answer of {instance['name']}", partial(start_time, address), timeout=60, show=cluster.describe
        )
    return found


def has_setting(cluster: Cluster, name: str, value: str) -> bool | None:
    """Return True if the primary's parameter has this value, and None if it differs or cannot be read."""
    try:
        return cluster.database().value(f"SHOW {name}") == value or None
    except TRANSIENT_ERRORS:
        return None


def all_restarted(cluster: Cluster, before: dict[str, object]) -> bool | None:
    """Return True once every instance's PostgreSQL has restarted since `before`."""
    after = start_times(cluster)
    return all(after[name] != before[name] for name in before) or None


@pytest.mark.parametrize("connections", [150, 120])
def test_postmaster_parameter_restarts_all_instances_without_losing_writes(
    orders: Cluster, artifacts: Path, connections: int
) -> None:
    """Raising and lowering use different restart orders: a replica cannot run with a lower value than its primary."""
    orders.wait_ready()
    before = start_times(orders)
    with Load(orders.database(), artifacts / "load" / f"restart-{connections}.log") as load:
        steady_since = load.flowing()
        orders.patch({"parameters": {"max_connections": connections}})

        is_applied = partial(has_setting, orders, "max_connections", str(connections))
        wait(f"max_connections {connections}", is_applied, timeout=180, show=orders.describe)
        wait("all instances restarted", partial(all_restarted, orders, before), timeout=180, show=orders.describe)
        found = orders.wait_ready()
        assert not found["status"].get("pendingRestart")
        load.flowing()
        load.stop()
        assert load.figures(steady_since).lost == ()


def test_reloadable_parameter_restarts_nothing(orders: Cluster) -> None:
    orders.wait_ready()
    before = start_times(orders)
    orders.patch({"parameters": {"work_mem": "7MB"}})

    wait("work_mem 7MB", partial(has_setting, orders, "work_mem", "7MB"), timeout=60)
    orders.wait_ready()
    assert start_times(orders) == before
