"""A row that a failed migration or drill quotes reaches nothing that a viewer or a support bundle can read."""

import asyncio
import contextlib
import json
from dataclasses import replace

import pytest

from matriarch.cli.kubernetes import report
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.controller.cluster import dependants
from matriarch.controller.queue import Key
from matriarch.jobs.result import Result
from matriarch.web.routes import MIGRATIONS
from tests.apiserver.backup_world import status_and_reason
from tests.apiserver.jobs.schedules import start_drill
from tests.apiserver.migration_resource.driver import IMAGE, reconcile_until, start_migration
from tests.apiserver.web.routes import api
from tests.e2e.operations import idle_deployment
from tests.migrations.conftest import pg_rootfs, postgresql, server, short_folder, tools
from tests.migrations.failing_rows import MEMBERS, ROW, raising, run_job

__all__ = ["api", "pg_rootfs", "postgresql", "server", "short_folder", "tools"]

ROUTES = (MIGRATIONS, "/api/database/health", "/api/database/overview", "/api/database/events", "/api/clusters")
FAILED_DEPLOY = f"Migration 2 failed. Line 1: cannot convert {ROW} (SQLSTATE P0001). It was rolled back, and none of…"
FAILED_QUERY = f"Query paid failed on the restored data: it returned '{ROW}' instead of '1'."


async def repeat_faults(world):
    await dependants.reconcile_dependants(Key(dependants.KIND, world.namespace, "orders"), world.env)
    return await world.kube.get("DatabaseCluster", world.namespace, "orders")


async def kinds_with_row(world, *kinds):
    return [kind for kind in kinds if ROW in json.dumps(await world.kube.list(kind, world.namespace))]


async def files_with_row(world):
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    async with contextlib.AsyncExitStack() as stack:
        kube = PodClient.connect(kubeconfig=world.kubectl.kubeconfig)
        stack.push_async_callback(kube.close)
        bundle = await report.gather(kube, cluster)
    assert json.loads(bundle.files["cluster.json"])["status"]["conditions"]
    return [name for name, text in bundle.files.items() if ROW in text]


async def patch_status(world, kind, name, **status):
    await world.kube.patch(kind, world.namespace, name, {"status": status}, subresource="status")


def stored(kind, status, reason, message):
    since = "2026-03-01T14:05:00Z"
    return {"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since}


@pytest.mark.parametrize("is_older_image", [False, True])
async def test_a_failed_deploy_names_the_log_that_has_the_row(api, world, postgresql, caplog, is_older_image):
    await asyncio.to_thread(postgresql.prepare, MEMBERS, raising("cannot convert member %"))
    result = await asyncio.to_thread(run_job, postgresql, "deploy")
    (full,) = [line for line in caplog.messages if ROW in line]
    caplog.clear()
    await world.create("Deployment", "works", idle_deployment(2)["spec"])
    await world.create("Migration", "shop", {**IMAGE, "backup": {"enabled": False}})
    await patch_status(world, "DatabaseCluster", "orders", conditions=[stored("Available", "True", "Serves", "")])

    migration = await reconcile_until(
        world, "MigrationFailed", replace(result, message=full) if is_older_image else result
    )

    assert status_and_reason(await repeat_faults(world), "MigrationsApplied") == ("False", "MigrationFailed")
    assert await kinds_with_row(world, "DatabaseCluster", "Migration", "Event") == []
    assert await files_with_row(world) == []
    assert ROW not in caplog.text
    for route in ROUTES:
        code, body = await api.call("viewer", route)
        assert (route, code, ROW in json.dumps(body)) == (route, 200, False)
    job = migration["status"]["job"]
    assert all(part in migration["status"]["run"]["error"]["message"] for part in ("P0001", f"logs job/{job}"))
    assert (await world.kube.get("Job", world.namespace, job))["spec"]["ttlSecondsAfterFinished"] > 2 * 86_400


async def test_a_failure_that_an_earlier_release_stored_is_not_repeated(world, caplog):
    await start_migration(world, backup={"enabled": False})
    failure = Result(ok=False, task="migrate", reason="MigrationFailed", message="")
    status = (await reconcile_until(world, "MigrationFailed", check=failure))["status"]
    status["run"]["error"]["message"] = FAILED_DEPLOY
    for entry in (*status["conditions"], *status["steps"]):
        entry["message"] = FAILED_DEPLOY
    await patch_status(world, "Migration", "shop", **status)
    assert ROW not in json.dumps(await repeat_faults(world))
    assert await files_with_row(world) == []

    rewritten = await world.reconcile("Migration", "shop")
    assert ROW not in json.dumps(rewritten)
    assert await world.reconcile("Migration", "shop") == rewritten

    conditions = [stored("MigrationsApplied", "False", "MigrationFailed", FAILED_DEPLOY)]
    metadata = {"name": "orders", "namespace": world.namespace}
    old = {"kind": "DatabaseCluster", "metadata": metadata, "status": {"conditions": conditions}}
    await world.kube.apply_status(old, manager=dependants.MANAGER)
    assert await files_with_row(world) == []
    await world.kube.delete("Migration", world.namespace, "shop")
    await repeat_faults(world)
    assert "Healthy" in {event["reason"] for event in await world.kube.list("Event", world.namespace)}
    assert await kinds_with_row(world, "DatabaseCluster", "Event") == []
    assert ROW not in caplog.text


async def test_the_result_of_a_drills_query_stays_in_its_log(world, caplog):
    _, _, job = await start_drill(world)
    await world.fail_job(job, Result(ok=False, task="drill", reason="QueryFailed", message=FAILED_QUERY))
    last = (await world.reconcile("BackupSchedule", "hourly"))["status"]["lastDrill"]
    assert all(part in last["message"] for part in ("paid", job["metadata"]["name"]))
    assert status_and_reason(await repeat_faults(world), "Restorable") == ("False", "QueryFailed")
    assert await kinds_with_row(world, "DatabaseCluster", "BackupSchedule", "Backup", "Event") == []

    earlier = {**last, "message": FAILED_QUERY}
    await patch_status(world, "BackupSchedule", "hourly", lastDrill=earlier, drills=[earlier])
    assert await files_with_row(world) == []
    assert ROW not in json.dumps(await world.reconcile("BackupSchedule", "hourly"))
    assert ROW not in caplog.text
