"""Faults that leave a cluster Ready reach its conditions, `status`, `doctor`, `audit` and the metrics."""

import asyncio
import os

import pytest

from matriarch.cli.kubernetes.cluster import render_status
from matriarch.controller.cluster import dependants
from matriarch.controller.cluster.gather import gather
from matriarch.controller.database.reconcile import reconcile_database
from matriarch.controller.database.status import report
from matriarch.controller.maintenance.reconcile import reconcile_maintenance
from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.queue import Key
from matriarch.controller.role.reconcile import ROLES_OF_CLUSTER, reconcile_cluster_roles
from matriarch.controller.security import audit_cluster
from matriarch.decide.cluster.dependants import stalled_role
from matriarch.decide.database.plan import missing_table, stalled
from matriarch.decide.database.report import Outcome
from tests.apiserver.backup_world import status_and_reason
from tests.apiserver.cluster_world import cluster_world
from tests.insights.health.cli import json_output

__all__ = ["cluster_world"]

POLICIES = {"rowSecurity": [{"table": "notse", "policies": [{"name": "own", "using": "true"}]}]}


async def create(world, kind, **spec):
    metadata = {"name": "shop", "namespace": world.namespace}
    return await world.kube.create({"kind": kind, "metadata": metadata, "spec": {"cluster": "orders", **spec}})


async def run_queued(world):
    """Run the reconcile that a dependant has queued."""
    async with asyncio.timeout(5):
        while (key := await world.env.queue.get()).kind != dependants.KIND:
            pass
    world.env.queue.done(key)
    return await dependants.reconcile_dependants(key, world.env)


async def doctor_checks(world, area, name, exit_code=1):
    arguments = ("doctor", area, "orders", "-n", world.namespace)
    result = await asyncio.to_thread(json_output, *arguments, expect=exit_code, KUBECONFIG=os.environ["KUBECONFIG"])
    return [check["result"] for check in result["checks"] if check["name"] == name]


@pytest.mark.core
async def test_a_misspelt_table_is_reported_until_it_is_protected(cluster_world):
    world = cluster_world
    await world.create()
    missing = missing_table("row security of notse", "table notse")
    await report(world.env, await create(world, "Database", **POLICIES), Outcome(pending=[missing], complete=True))
    await run_queued(world)
    await world.reconcile()
    cluster = await world.resource()
    assert ("TablesProtected", "False", "WaitingForTables") in cluster_gauges(cluster).conditions
    assert "notse" in render_status(cluster, world.env.now())
    assert await doctor_checks(world, "migrations", "protection") == ["fail"]
    assert (await audit_cluster(world.env, cluster)).findings[0].id == "unprotected-table"

    await report(world.env, await world.get("Database", "shop"), Outcome(complete=True))
    assert await run_queued(world) is None
    assert await world.condition("TablesProtected") is None
    assert (await audit_cluster(world.env, cluster)).passed


async def test_the_policies_of_a_refused_database_are_reported_until_it_is_deleted(cluster_world):
    world = cluster_world
    await world.create(replication={"mode": "master-master"})
    await create(world, "Database", **POLICIES)
    await reconcile_database(Key("Database", world.namespace, "shop"), world.env)
    assert await run_queued(world) == dependants.INTERVAL
    assert (await world.condition("TablesProtected"))["reason"] == "UnsupportedCluster"
    await world.kube.delete("Database", world.namespace, "shop")
    await dependants.reconcile_dependants(world.key, world.env)
    assert await world.condition("TablesProtected") is None


async def test_a_stalled_database_and_a_stalled_role_are_reported(cluster_world):
    world = cluster_world
    await world.create()
    refused = stalled("extension hstore", "StatementFailed", "There is no update path.")
    await report(world.env, await create(world, "Database"), Outcome(pending=[refused], complete=True))
    await run_queued(world)
    assert (await world.condition("DatabasesApplied"))["reason"] == "StatementFailed"
    assert await doctor_checks(world, "migrations", "databases", exit_code=0) == ["warn"]

    await create(world, "DatabaseRole", name="worker")
    rival = {"metadata": {"name": "rival", "namespace": world.namespace}}
    await world.kube.create({"kind": "DatabaseRole", **rival, "spec": {"cluster": "orders", "name": "worker"}})
    await reconcile_cluster_roles(Key(ROLES_OF_CLUSTER, world.namespace, "orders"), world.env)
    await run_queued(world)
    assert (await world.condition("RolesApplied"))["reason"] == "Conflict"

    await report(world.env, await world.get("Database", "shop"), Outcome(complete=True))
    await run_queued(world)
    assert await world.condition("DatabasesApplied") is None


def test_a_role_that_waits_for_its_password_is_a_fault():
    ready = {"type": "Ready", "status": "False", "reason": "PasswordMissing", "message": "Waiting for Secret billing."}
    role = {"metadata": {"name": "billing"}, "status": {"conditions": [ready]}}
    assert stalled_role(role).reason == "PasswordMissing"
    ready["reason"] = "ClusterUnavailable"
    assert stalled_role(role) is None


async def test_a_failed_task_is_reported_and_a_finding_only_warns(cluster_world):
    world = cluster_world
    await world.create()
    await create(world, "MaintenanceSchedule")
    for outcome, reason, result in (("failed", "TaskFailed", "fail"), ("done", None, "warn")):
        status = {"status": {"tasks": [{"name": "analyze", "outcome": outcome, "findings": 1, "configMap": "r-1"}]}}
        await world.kube.patch("MaintenanceSchedule", world.namespace, "shop", status, subresource="status")
        await reconcile_maintenance(Key("MaintenanceSchedule", world.namespace, "shop"), world.env)
        await run_queued(world)
        assert (await world.condition("Maintained") or {}).get("reason") == reason
        assert await doctor_checks(world, "performance", "maintenance") == [result]


async def test_an_applied_database_stays_ready_during_hibernation(cluster_world):
    world = cluster_world
    await world.create(hibernate=True)
    await report(world.env, await create(world, "Database", **POLICIES), Outcome(complete=True))
    for change, ready in (({}, "True"), ({}, "True"), ({"schemas": [{"name": "new"}]}, "False")):
        await world.kube.patch("Database", world.namespace, "shop", {"spec": change})
        await reconcile_database(Key("Database", world.namespace, "shop"), world.env)
        assert status_and_reason(await world.get("Database", "shop"), "Ready") == (ready, "ClusterHibernated")
    assert await doctor_checks(world, "migrations", "protection", exit_code=0) == ["skip"]


async def test_a_pod_without_the_current_secrets_of_the_archive_is_recognized(cluster_world):
    def backup(secret):
        return {
            "stores": [
                {
                    "name": "main",
                    "s3": {
                        "bucket": "backups",
                        "endpoint": "http://127.0.0.1:1",
                        "credentials": {"secretName": secret},
                    },
                }
            ]
        }

    world = cluster_world
    await world.create(backup=backup("first"))
    await world.reconcile(3)
    for secret, lacks in (("first", False), ("second", True)):
        view = await gather(await world.change(backup=backup(secret)), world.env)
        assert view.facts.get("orders-1").pod.lacks_archive_secrets == lacks
