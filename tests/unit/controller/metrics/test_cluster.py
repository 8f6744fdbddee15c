"""The metrics of each DatabaseCluster, and their removal when it is deleted."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from matriarch.controller.env import Env
from matriarch.controller.event_handlers import EventHandlers
from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.metrics.registry import METRICS, Metrics
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.reconcile import RECONCILERS, resync
from tests.support.metric_samples import sample_values

ORDERS = ("prod", "orders")


def cluster(
    available: tuple[str, str] = ("True", "PrimaryServes"), *, epoch: int | None = 4, system: str = "7"
) -> dict[str, Any]:
    return {
        "kind": "DatabaseCluster",
        "metadata": {"namespace": ORDERS[0], "name": ORDERS[1]},
        "spec": {"instances": 3},
        "status": {
            "conditions": [{"type": "Available", "status": available[0], "reason": available[1]}],
            "readyInstances": 2,
            "systemIdentifier": system,
            "leadership": {"epoch": epoch} if epoch is not None else None,
        },
    }


@pytest.fixture
def seen(monkeypatch: pytest.MonkeyPatch) -> dict[tuple[str, str], Any]:
    monkeypatch.setattr(METRICS, "seen", {})
    return METRICS.seen


async def send_event(body: dict[str, Any], kind: str = "MODIFIED") -> None:
    await EventHandlers(lambda key, seconds: None, ["DatabaseCluster"], ("", ""))._resource({"type": kind}, body)


def test_conditions_and_gauges_are_exported() -> None:
    text = Metrics(seen={ORDERS: cluster_gauges(cluster())}).text({}, {})
    orders = {"namespace": "prod", "cluster": "orders"}
    serves = sample_values(text, **orders, type="Available", status="True", reason="PrimaryServes")
    assert serves == {"matriarch_cluster_condition": 1}
    assert sample_values(text, **orders) == {
        "matriarch_cluster_epoch": 4,
        "matriarch_cluster_instances_ready": 2,
        "matriarch_cluster_instances_wanted": 3,
        "matriarch_cluster_monitoring_enabled": 1,
        "matriarch_cluster_new": 0,
    }


def test_creation_time_and_disabled_monitoring() -> None:
    resource = {"metadata": {"creationTimestamp": "1970-01-02T00:00:00Z"}, "spec": {"monitoring": {"enabled": False}}}
    gauges = cluster_gauges(resource).gauges
    assert gauges["matriarch_cluster_creation_timestamp_seconds"] == 86400
    assert gauges["matriarch_cluster_monitoring_enabled"] == 0


def test_counters_keep_their_names_and_have_no_created_series() -> None:
    metrics = Metrics()
    metrics.events["Pod"] += 3
    metrics.reconciles["Backup", "ok"] += 2
    text = metrics.text({"matriarch_controller_active": 1}, {})
    assert sample_values(text, kind="Pod") == {"matriarch_controller_events_total": 3}
    assert sample_values(text, kind="Backup", result="ok") == {"matriarch_controller_reconciles_total": 2}
    assert sample_values(text) == {"matriarch_controller_active": 1}
    assert "# TYPE matriarch_controller_events_total counter" in text.splitlines()
    assert "# TYPE matriarch_controller_active gauge" in text.splitlines()


@pytest.mark.parametrize(
    ("resource", "new"),
    [
        ({"spec": {"instances": 1}}, True),
        (cluster(("False", "ObjectRefused"), epoch=0, system=""), True),
        (cluster(("False", "Creating"), epoch=1), True),
        (cluster(("False", "FailingOver"), epoch=1), False),
        (cluster(("False", "Creating"), epoch=5), False),
        (cluster(("False", "LeaseLost"), epoch=None), False),
    ],
    ids=["not seen yet", "refused", "no replica yet", "lost", "promoted or restored", "without a Lease"],
)
def test_cluster_is_new_until_first_available(resource: dict[str, Any], *, new: bool) -> None:
    assert cluster_gauges(resource).gauges["matriarch_cluster_new"] == new


def test_lag_is_maximum_of_replicas_that_are_not_delayed() -> None:
    resource = cluster()
    name = "matriarch_cluster_replica_lag_seconds"
    assert name not in cluster_gauges(resource).gauges
    resource["spec"]["replication"] = {"delayed": [{"instance": "orders-4", "delaySeconds": 3600}]}
    resource["status"]["instanceStatuses"] = [
        {"name": "orders-1", "lagSeconds": 0},
        {"name": "orders-2", "lagSeconds": 900},
        {"name": "orders-3"},
        {"name": "orders-4", "lagSeconds": 3600},
    ]
    assert cluster_gauges(resource).gauges[name] == 900


async def test_watch_events_add_and_remove_metrics(seen: dict[tuple[str, str], Any]) -> None:
    await send_event(cluster())
    assert seen == {ORDERS: cluster_gauges(cluster())}
    await send_event(cluster(("False", "FailingOver")))
    assert seen == {ORDERS: cluster_gauges(cluster(("False", "FailingOver")))}
    await send_event(cluster(), "DELETED")
    assert not seen
    await send_event(cluster())
    deleted = cluster()
    deleted["metadata"]["deletionTimestamp"] = "2026-11-25T00:00:00Z"
    await send_event(deleted)
    assert not seen


async def test_resync_removes_metrics_after_missed_deletion(
    seen: dict[tuple[str, str], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster created during the list request keeps its metrics."""
    monkeypatch.setitem(RECONCILERS, "DatabaseCluster", cast(Any, None))
    seen |= {ORDERS: cluster_gauges(cluster()), ("prod", "again"): cluster_gauges(cluster())}

    async def list_nothing(kind: str, *_: object, **__: object) -> list[object]:
        if kind == "DatabaseCluster":
            seen["prod", "again"], seen["prod", "new"] = cluster_gauges(cluster()), cluster_gauges(cluster())
        return []

    settings = SimpleNamespace(watch_namespace="", resync=60.0)
    env = SimpleNamespace(kube=SimpleNamespace(list=list_nothing), settings=settings, queue=WorkQueue())
    task = asyncio.create_task(resync(cast(Env, env)))
    await asyncio.sleep(0.05)
    task.cancel()
    assert set(seen) == {("prod", "again"), ("prod", "new")}


def test_label_values_are_escaped() -> None:
    text = Metrics().text({}, {Key("Restore", "prod", 'x"\n\\'): 1})
    assert sample_values(text, kind="Restore", namespace="prod", name='x"\n\\') == {
        "matriarch_reconcile_failing_seconds": 1
    }


def test_a_parent_reports_its_links_and_leaves_instances_to_its_members() -> None:
    resource = cluster()
    writer = {"ready": True, "state": "Active", "conflicts": 2}
    resource["status"]["topology"] = {
        "members": [writer, {**writer, "state": "Joining", "clockSkewMilliseconds": -250}],
        "links": [{"up": True, "lagMilliseconds": 1500}, {"up": False}],
    }
    gauges = cluster_gauges(resource).gauges
    assert {name: value for name, value in gauges.items() if "writer" in name or "members" in name} == {
        "matriarch_cluster_members": 2,
        "matriarch_cluster_members_ready": 1,
        "matriarch_writer_links_down": 1,
        "matriarch_writer_lag_seconds": 1.5,
        "matriarch_writer_conflicts": 4,
        "matriarch_writer_clock_skew_seconds": 0.25,
    }
    assert "matriarch_cluster_instances_ready" not in gauges
