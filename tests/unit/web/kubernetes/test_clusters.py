"""Health, node IDs and operations, as derived from a DatabaseCluster."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.common.errors import Refused
from matriarch.resources.names import SYNC
from matriarch.web import health
from matriarch.web.kubernetes import clusters, operations
from matriarch.web.kubernetes.monitors import pod_host

NOW = 1_800_000_000_000


def cluster(*conditions: tuple[str, str, str], **status: Any) -> dict[str, Any]:
    """orders-2 is the primary, orders-3 is being cloned, and orders-4 is delayed."""
    instances = [{"name": f"orders-{n}", "role": "replica", "ready": n != 3, "voter": n < 3} for n in (4, 3, 2, 1)]
    return {
        "metadata": {"name": "orders", "namespace": "prod"},
        "spec": {"storage": {"size": "1.5Gi"}, "replication": {"delayed": [{"instance": "orders-4"}]}},
        "status": {
            "primary": "orders-2",
            "instanceStatuses": instances,
            "conditions": [{"type": kind, "status": state, "reason": reason} for kind, state, reason in conditions],
            **status,
        },
    }


SERVES = ("Available", "True", "PrimaryServes")


@pytest.mark.parametrize(
    ("conditions", "expected"),
    [
        ((), "unavailable"),
        ((SERVES,), "healthy"),
        ((("Available", "False", "FailingOver"),), "unavailable"),
        ((("Available", "False", "ReplicaCluster"), ("FollowsSource", "True", "Streaming")), "healthy"),
        ((("Available", "False", "ReplicaCluster"), ("FollowsSource", "False", "SourceAway")), "degraded"),
        ((SERVES, ("SyncDegraded", "True", "Alone")), "degraded"),
        ((SERVES, ("BackupHealthy", "False", "Overdue")), "degraded"),
        ((SERVES, ("BackupHealthy", "Unknown", "NoBackupYet")), "degraded"),
        ((SERVES, ("MigrationsApplied", "False", "MigrationFailed")), "degraded"),
        ((SERVES, ("Shipping", "False", "NotEnabled"), ("Advice", "True", "CpuLimited")), "healthy"),
        ((("Available", "False", "Hibernated"), ("Hibernated", "True", "Hibernated")), "unavailable"),
    ],
)
def test_health(conditions: Any, expected: str) -> None:
    found = health.database_health(clusters.overview(cluster(*conditions, instanceStatuses=[])))
    assert (found["status"], found["healthy"]) == (expected, expected != "unavailable")


def test_a_replica_that_is_not_ready_makes_replication_unhealthy() -> None:
    overview = clusters.overview(cluster(SERVES))
    found = health.replication_health(overview)
    assert (found["healthy"], found["replicas"], found["readyReplicas"], len(found["problems"])) == (False, 3, 2, 1)
    assert overview["storage"]["volumeBytes"] == 3 << 29


@pytest.mark.parametrize(
    ("action", "node_id", "expected"),
    [
        ("promote", "slave-1", "orders-1"),
        ("promote", " Replica-1 ", "orders-1"),
        ("promote", "orders-1", "orders-1"),
        ("promote", "master-1", "AlreadyPrimary"),
        ("promote", "slave-2", "ReplicaNotReady"),
        ("promote", "slave-3", "NeverPrimary"),
        ("promote", "slave-4", "NotFound"),
        ("sync", "replica-2", "orders-3"),
        ("sync", "master-1", "NotReplica"),
        ("sync", "orders-4", "NotReplica"),
        ("sync", "", "NotFound"),
    ],
)
def test_a_request_names_an_instance_or_is_refused(action: Any, node_id: str, expected: str) -> None:
    try:
        outcome = operations.plan(cluster(), action, node_id, NOW).instance
    except Refused as error:
        outcome = error.reason
    assert outcome == expected


def test_an_operation_blocks_the_next_until_it_ends_or_is_ignored() -> None:
    resource = cluster()
    request = operations.plan(resource, "sync", "slave-1", NOW)
    assert operations.parse_id(request.id) == request
    resource["metadata"]["annotations"] = {SYNC: request.annotation_value}

    def observe(milliseconds: int) -> tuple[str, bool]:
        try:
            operations.plan(resource, "sync", "slave-2", NOW + milliseconds)
        except Refused:
            return operations.describe(resource, request)["state"], False
        return operations.describe(resource, request)["state"], True

    assert [observe(1), observe(61_000)] == [("Pending", False), ("Pending", True)]
    resource["status"]["sync"] = {"request": request.annotation_value, "state": "running"}
    assert observe(61_000) == ("Running", False)
    resource["status"]["sync"]["state"] = "done"
    assert observe(1) == ("Complete", True)
    with pytest.raises(Refused):
        operations.describe(resource, operations.parse_id("sync-orders-1-5"))


@pytest.mark.parametrize(
    ("address", "host"),
    [
        ("10.244.1.7", "10.244.1.7"),
        ("fd00:10::7", "[fd00:10::7]"),
        *((text, None) for text in ("127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "169.254.1.1", "fe80::1")),
        *((text, None) for text in ("", "localhost", "10.0.0.1:80/x", "2130706433", "fd00::1%eth0", "224.0.0.1")),
    ],
)
def test_only_a_pod_address_becomes_a_host(address: str, host: str | None) -> None:
    assert pod_host(address) == host


def test_a_node_of_a_sharded_cluster_is_found_in_its_member() -> None:
    members = [
        {"name": name, "cluster": f"orders-{name}", "role": role, "state": "Active", "ready": True}
        for name, role in (("co", "coordinator"), ("s1", "shard"))
    ]
    instances = [{"name": f"orders-co-{n}"} for n in (1, 2)]
    parent = cluster(
        primary="orders-co-1", instanceStatuses=instances, topology={"mode": "sharded", "members": members}
    )
    parent["spec"]["instances"] = 2
    assert operations.find_member(parent, "slave-1") == "orders-co"
    assert operations.find_member(parent, "orders-s1-2") == "orders-s1"
    with pytest.raises(Refused):
        operations.find_member(parent, "orders-s2-1")
    assert clusters.summary(parent)["instances"] == 4
    assert [m["cluster"] for m in clusters.replication(parent)["topology"]["members"]] == ["orders-co", "orders-s1"]


@pytest.mark.parametrize(
    ("primary", "states", "expected"),
    [
        ("orders-2", "running running running running", [2]),
        (None, "unreachable waiting running running", [3, 4, 2, 1]),
        ("orders-2", "running unreachable unreachable running", [1, 4, 2, 3]),
        (None, "hibernated hibernated", []),
    ],
)
def test_the_order_in_which_monitors_are_asked(primary: str | None, states: str, expected: list[int]) -> None:
    instances = [{"name": f"orders-{n}", "state": state} for n, state in enumerate(states.split(), 1)]
    found = clusters.monitored_instances(cluster(primary=primary, instanceStatuses=instances))
    assert found == [f"orders-{n}" for n in expected]
