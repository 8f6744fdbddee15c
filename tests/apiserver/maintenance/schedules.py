"""Request and reconcile maintenance runs."""

from __future__ import annotations

import json

import msgspec

from matriarch.controller.maintenance.reconcile import reconcile_maintenance
from matriarch.controller.queue import Key
from matriarch.jobs.maintenance_spec import RESULTS_KEY
from matriarch.jobs.result import Result

KIND = "MaintenanceSchedule"


async def reconcile(world):
    """Reconcile until the controller has to wait, and return the schedule."""
    while await reconcile_maintenance(Key(KIND, world.namespace, "care"), world.env) == 0:
        pass
    return await world.kube.get(KIND, world.namespace, "care")


async def request_maintenance(world, words):
    await world.kube.patch(
        KIND, world.namespace, "care", {"metadata": {"annotations": {"matriarch.dev/maintain": words}}}
    )
    return await reconcile(world)


async def complete_run(world, words, *results):
    """Request a run, complete its Job with these TaskResults, and return the name of the report."""
    name = (await request_maintenance(world, words))["status"]["active"]["job"]
    await world.kube.patch(
        "ConfigMap", world.namespace, name, {"data": {RESULTS_KEY: json.dumps(msgspec.to_builtins(results))}}
    )
    job = await world.kube.get("Job", world.namespace, name)
    await world.complete_job(job, Result(ok=True, task="maintain", reason="Completed", message="Done."))
    assert (await reconcile(world))["status"]["reports"][0]["configMap"] == name
    return name
