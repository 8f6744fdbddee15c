"""Create backup schedules, and complete their backups and drills."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from matriarch.common.reasons import Reason
from matriarch.decide.objects import parse_time
from matriarch.jobs.drill_spec import DrillResult
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from tests.apiserver.backup_world import World, backup_result, status_and_reason


async def start_hourly_schedule(world: World, **spec: object) -> Object:
    """Create an hourly schedule, and advance the clock to its first run."""
    await world.create(
        "BackupSchedule", "hourly", {"cluster": "orders", "cron": "0 * * * *", "immediate": False, **spec}
    )
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert await world.kube.list("Backup", world.namespace) == [], "a backup was created before it was due"
    await advance_clock_to(world, schedule["status"]["nextRun"])
    return await world.reconcile("BackupSchedule", "hourly")


async def advance_clock_to(world: World, time: str) -> None:
    """Set the controller's clock to one second after `time`."""
    target = parse_time(time)
    assert target is not None
    world.env.clock_offset.seconds += (target - world.env.now() + timedelta(seconds=1)).total_seconds()


async def complete_backup(world: World, name: str) -> Object:
    backup = await world.reconcile("Backup", name)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    return await world.reconcile("Backup", name)


DRILL: Object = {
    "cron": "30 * * * *",
    "queries": [{"name": "there", "sql": "SELECT count(*) FROM t", "expect": "3"}],
    "timeoutSeconds": 900,
}


def passed_drill_result(backup: Object, **more: Any) -> Result:
    details = DrillResult(
        backup_id=backup["status"]["id"],
        backup_name=backup["status"]["backupName"],
        started="2026-03-01T05:00:00.000Z",
        download=3.5,
        replay=9.0,
        checks=2.0,
        size=1000,
        databases=1,
        tables=8,
        queries=1,
        newest_transaction="2026-03-01T04:59:19.000Z",
        **{"age": 41.0, **more},
    )
    return Result(ok=True, task="drill", reason=Reason.COMPLETED, message="It came back in 12 s.", drill=details)


async def _skip_drill_of_current_hour(world: World) -> None:
    """Set the clock so that no drill is due before the first backup, whenever the test runs."""
    now = world.env.now()
    world.env.clock_offset.seconds += (now.replace(minute=45, second=0, microsecond=0) - now).total_seconds()


async def start_drill(world: World, **spec: Any) -> tuple[Object, Object, Object]:
    """Complete a schedule's first backup and start its first drill. Return the schedule, the Backup and the Job."""
    await _skip_drill_of_current_hour(world)
    await world.create_store_secret()
    await world.create_cluster(**spec.pop("cluster", {}))
    schedule = await start_hourly_schedule(world, **{"drill": DRILL, **spec})
    (created,) = await world.kube.list("Backup", world.namespace)
    backup = await complete_backup(world, created["metadata"]["name"])
    assert status_and_reason(schedule, "Restorable") == ("Unknown", "NotDrilled")
    await advance_clock_to(world, schedule["status"]["drill"]["nextRun"])
    schedule = await world.reconcile("BackupSchedule", "hourly")
    (job,) = await world.jobs("drill")
    return schedule, backup, job
