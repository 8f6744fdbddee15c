"""Start a Migration, and complete its Jobs."""

from __future__ import annotations

import contextlib

from matriarch.controller.queue import Key
from matriarch.jobs.migration_spec import HistoryResult, MigrationResult
from matriarch.jobs.result import Result
from tests.apiserver.backup_world import ControllerCrash, backup_result, status_and_reason, task_of
from tests.e2e.operations import idle_deployment

IMAGE = {"cluster": "orders", "source": {"image": {"name": "shop:1"}}}
STORE_WORKS = Result(ok=True, task="probe", reason="Completed", message="The store accepts writes.")


def migration_result(pending, failure=None, failed=(), *, harmless=True):
    history = HistoryResult(applied_count=2 - pending, pending_count=pending, failed=failed)
    report = MigrationResult(source_digest="d1", history=history, harmless=harmless)
    return Result(ok=not failure, task="migrate", reason=failure or "Completed", message="Done.", migration=report)


async def start_migration(world, **spec):
    await world.create_cluster()
    await world.create_store_secret()
    await world.create("Deployment", "works", idle_deployment(2)["spec"], metadata={"labels": {"app": "works"}})
    await world.create("Migration", "shop", {**IMAGE, **spec})


async def finish_open_jobs(world, deploy, check=None, rehearsal=None, probe=STORE_WORKS):
    """Do what Kubernetes would: finish every open Job, and report the Deployment's Pods as gone."""
    for job in await world.jobs():
        if not job["status"].get("conditions"):
            spec = task_of(job)
            if spec.backup is not None:
                await world.complete_job(job, backup_result(spec.backup.name))
            elif spec.probe is not None:
                await (world.complete_job if probe.ok else world.fail_job)(job, probe)
            elif spec.migrate is not None or spec.rehearse is not None:
                earlier = (check if spec.migrate else rehearsal) or migration_result(2)
                outcome = deploy if spec.migrate and spec.migrate.action == "deploy" else earlier
                if outcome is not None:
                    await (world.complete_job if outcome.ok else world.fail_job)(job, outcome)
    generation = (await world.kube.get("Deployment", world.namespace, "works"))["metadata"]["generation"]
    observed = {"status": {"observedGeneration": generation}}
    await world.kube.patch("Deployment", world.namespace, "works", observed, subresource="status")


async def reconcile_until(world, until, deploy=None, *, crash=False, **results):
    """Reconcile until the Ready condition has the reason `until`. With `crash`, each controller makes one write."""
    for _ in range(80):
        world.restart_controller()
        world.kube.crash_before = world.kube.changes + 1 if crash else None
        world.env.queue.add(Key("Migration", world.namespace, "shop"))
        with contextlib.suppress(ControllerCrash):
            await world.run()
        world.kube.crash_before = None
        world.restart_controller()
        await world.reconcile_backups("orders")
        migration = await world.kube.get("Migration", world.namespace, "shop")
        if (status_and_reason(migration, "Ready") or ("", ""))[1] == until:
            return migration
        await finish_open_jobs(world, deploy, **results)
    raise AssertionError(migration["status"])
