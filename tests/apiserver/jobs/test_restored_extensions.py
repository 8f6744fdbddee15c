"""A restored copy preloads its backup's libraries, and reports or holds its scheduled jobs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.database.libraries import cluster_preload
from matriarch.decide.restore.scheduled_jobs import HOLD_PARAMETERS
from matriarch.jobs.result import DatabaseResult
from matriarch.postgres.config.parameters import validate
from tests.apiserver.backup_world import World, backup_result
from tests.apiserver.jobs.restores import create_cluster_with_backup, restore_result


@pytest.mark.parametrize("hold", [False, True])
async def test_a_copy_of_a_deleted_cluster_with_pg_cron(world: World, hold: bool) -> None:
    await create_cluster_with_backup(world)
    file = (await world.reconcile("Backup", "good"))["status"]["backupName"]
    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    target = {"cluster": "copy", "holdScheduledJobs": hold}
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": target})
    await world.reconcile("Restore", "back")
    checked = backup_result(file, task="verify")
    shop = DatabaseResult(name="shop", owner="keeper", size=1, preloads=("pg_cron",))
    (job,) = await world.jobs("verify")
    await world.complete_job(job, replace(checked, backup=replace(checked.backup, databases=(shop,))))
    await world.reconcile("Restore", "back")

    copy = DatabaseCluster.model_validate(await world.kube.get("DatabaseCluster", world.namespace, "copy"))
    preload = await cluster_preload(copy, world.env)
    assert (preload.libraries, preload.parameters["cron.database_name"]) == (("pg_cron",), "shop")
    assert copy.spec.parameters == (HOLD_PARAMETERS if hold else None)
    assert not validate(HOLD_PARAMETERS, "17")

    await world.mark_available("copy", ready=1)
    await world.create_ca_secret("copy")
    note = (await world.reconcile("Restore", "back"))["status"]["scheduledJobs"]
    assert ("will run" in note, "are held" in note) == (not hold, hold)
    (job,) = await world.jobs("restore")
    await world.complete_job(job, restore_result(file))
    conditions = (await world.reconcile("Restore", "back"))["status"]["conditions"]
    assert note in next(c["message"] for c in conditions if c["type"] == "Complete")
