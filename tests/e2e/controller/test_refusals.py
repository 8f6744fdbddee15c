"""Invalid input is rejected before anything changes, with a message that gives the cause and the fix."""

from __future__ import annotations

import json
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl, KubectlError, condition, wait
from dev.clients.product import Cluster, cluster_manifest, resource
from tests.e2e.inside import condition_of, wait_condition


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"replication": {"sync": {"number": 3}}}, "sync.number must be below instances"),
        ({"replication": {"sync": {"mode": "async", "number": 1}}}, "sync.mode async waits for no replica"),
        ({"version": "9.6"}, "version 9.6 is not supported"),
        ({"engine": "sqlite"}, "version does not apply to engine sqlite"),
        ({"replication": {"mode": "master-master"}, "pooler": {}}, "pooler does not apply to a multi-primary"),
        ({"parameters": {"synchronous_standby_names": ""}}, "synchronous_standby_names is managed by Matriarch"),
        ({"parameters": {"fsync": "off"}}, "parameter fsync is managed by Matriarch"),
        ({"instances": 10}, "should be less than or equal to 9"),
        ({"instances": 0}, "should be greater than or equal to 1"),
        ({"storage": {"size": "1Mi"}}, "size must be"),
        ({"primary": "wrong-7"}, "is not an instance of this cluster"),
        ({"replcation": {}}, "unknown field"),
    ],
)
def test_a_bad_cluster_is_refused_by_the_api_server(
    kubectl: Kubectl, namespace: str, spec: dict[str, Any], message: str
) -> None:
    with pytest.raises(KubectlError) as refused:
        kubectl.apply(cluster_manifest("bad", **spec), namespace=namespace)
    assert message in refused.value.stderr
    assert kubectl.get("databasecluster", "bad", namespace) is None


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"instances": 1, "storage": {"size": "512Mi"}}, "size cannot shrink from 1Gi to 512Mi"),
        ({"bootstrap": {"database": "other"}}, "cannot change"),
        ({"version": "16"}, "version 16 is not supported"),
    ],
)
def test_invalid_change_is_rejected_and_the_cluster_keeps_running(
    orders: Cluster, change: dict[str, Any], message: str
) -> None:
    before = orders.wait_ready()["spec"]
    with pytest.raises(KubectlError) as refused:
        orders.patch(change)
    assert message in refused.value.stderr
    assert (orders.get() or {})["spec"] == before
    assert orders.database().value("SELECT 1") == 1


def test_misspelt_parameter_is_reported_and_nothing_restarts(orders: Cluster) -> None:
    orders.wait_ready()
    started = orders.database().value("SELECT pg_postmaster_start_time()")
    orders.patch({"parameters": {"work_memm": "8MB"}})
    try:
        found = wait(
            "a condition that names the parameter",
            lambda: _stalled(orders.get(), "work_memm"),
            timeout=60,
            show=orders.describe,
        )
        assert condition(found, "Ready")["status"] == "False"
        assert "work_mem" in condition(found, "Stalled")["message"].replace("work_memm", "")
        assert orders.database().value("SELECT pg_postmaster_start_time()") == started
    finally:
        orders.patch({"parameters": {"work_memm": None}})
    orders.wait_ready()


def _stalled(found: dict[str, Any] | None, word: str) -> dict[str, Any] | None:
    stalled = condition(found, "Stalled")
    return found if stalled.get("status") == "True" and word in stalled.get("message", "") else None


@pytest.mark.parametrize(
    ("kind", "spec", "message"),
    [
        ("BackupSchedule", {"cluster": "x", "cron": "0 2 30 2 *"}, "never fires"),
        ("BackupSchedule", {"cluster": "x", "cron": "often"}, "cron"),
        ("BackupSchedule", {"cluster": "x", "cron": "0 2 * * *", "timeZone": "not a zone"}, "timeZone"),
        ("Backup", {"cluster": "x", "method": "binary"}, "Unsupported value"),
        ("Restore", {"source": {}, "target": {"cluster": "x"}}, "set exactly one of backup"),
        (
            "Restore",
            {"source": {"backup": {"name": "b"}}, "target": {"cluster": "x"}, "inPlace": {"confirm": "y"}},
            "inPlace.confirm must be x",
        ),
    ],
)
def test_a_bad_backup_or_restore_is_refused_by_the_api_server(
    kubectl: Kubectl, namespace: str, kind: str, spec: dict[str, Any], message: str
) -> None:
    with pytest.raises(KubectlError) as refused:
        kubectl.apply(resource(kind, "bad", spec), namespace=namespace)
    assert message in refused.value.stderr


def test_unconfirmed_restore_onto_a_running_cluster_is_rejected(orders: Cluster) -> None:
    orders.wait_ready()
    manifest = resource(
        "Restore", "rash", {"source": {"backup": {"name": "nothing"}}, "target": {"cluster": orders.name}}
    )
    orders.kubectl.apply(manifest, namespace=orders.namespace)
    try:
        found = wait(
            "the restore's end",
            lambda: _failed(orders.kubectl.get("restore", "rash", orders.namespace)),
            timeout=60,
        )
        assert condition(found, "Failed")["message"]
        assert orders.database().value("SELECT 1") == 1
    finally:
        orders.kubectl.delete("restore", "rash", orders.namespace)


def _failed(found: dict[str, Any] | None) -> dict[str, Any] | None:
    return found if condition(found, "Failed").get("status") == "True" else None


def test_expansion_that_the_storage_class_forbids_can_be_reverted(kubectl: Kubectl, namespace: str) -> None:
    cluster = Cluster(kubectl, namespace, "fixed")
    cluster.apply(instances=1, size="1Gi")
    cluster.wait_ready()
    storage_class = kubectl.require("pvc", "fixed-1", namespace)["spec"]["storageClassName"]

    def allow_expansion(allowed: bool) -> None:
        change = json.dumps({"allowVolumeExpansion": allowed})
        kubectl.run("patch", "storageclass", storage_class, "--type", "merge", "-p", change)

    allow_expansion(False)
    try:
        cluster.patch({"storage": {"size": "2Gi"}})
        found = wait_condition(cluster, "Ready", "VolumeNotGrown", status="False")
        assert storage_class in found["message"]
        assert "Set it back to 1Gi" in found["message"]
        assert condition_of(cluster, "Available")["status"] == "True"
        cluster.patch({"storage": {"size": "1Gi"}})
        cluster.wait_ready()
    finally:
        allow_expansion(True)
    with pytest.raises(KubectlError, match="size cannot shrink from 1Gi to 512Mi"):
        cluster.patch({"storage": {"size": "512Mi"}})
