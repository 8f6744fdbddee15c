"""Create backup schedules, and complete their backups and drills."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from matriarch.common.reasons import Reason
from matriarch.decide.objects import parse_time
from matriarch.jobs.drill_spec import DrillResult
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from tests.apiserver.backup_world import World, backup_result, condition


async def hourly(world: World, **spec: object) -> Object:
    """A schedule whose first time has come."""
    await world.make("BackupSchedule", "hourly", {"cluster": "orders", "cron": "0 * * * *", "immediate": False, **spec})
    schedule = await world.look("BackupSchedule", "hourly")
    assert await world.kube.list("Backup", world.namespace) == [], "a backup before the first time"
    await to(world, schedule["status"]["nextRun"])
    return await world.look("BackupSchedule", "hourly")


async def to(world: World, time: str) -> None:
    """Put the controller's clock to a second after this time."""
    there = parse_time(time)
    assert there is not None
    world.env.ahead[0] += (there - world.env.now() + timedelta(seconds=1)).total_seconds()


async def complete(world: World, name: str) -> Object:
    backup = await world.look("Backup", name)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
    await world.finish(job, backup_result(backup["status"]["backupName"]))
    return await world.look("Backup", name)


DRILL: Object = {
    "cron": "30 * * * *",
    "queries": [{"name": "there", "sql": "SELECT count(*) FROM t", "expect": "3"}],
    "timeoutSeconds": 900,
}


def passed(backup: Object, **more: Any) -> Result:
    done = DrillResult(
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
    return Result(ok=True, task="drill", reason=Reason.COMPLETED, message="It came back in 12 s.", drill=done)


async def _past_the_drill_of_this_hour(world: World) -> None:
    """Between now and the first backup, at the full hour, no drill is due: whatever time of day the test runs at."""
    now = world.env.now()
    world.env.ahead[0] += (now.replace(minute=45, second=0, microsecond=0) - now).total_seconds()


async def drilled(world: World, **spec: Any) -> tuple[Object, Object, Object]:
    """A schedule with a complete backup whose first drill is at work: the schedule, the Backup, the Job."""
    await _past_the_drill_of_this_hour(world)
    await world.credentials()
    await world.cluster(**spec.pop("cluster", {}))
    schedule = await hourly(world, **{"drill": DRILL, **spec})
    (made,) = await world.kube.list("Backup", world.namespace)
    backup = await complete(world, made["metadata"]["name"])
    assert condition(schedule, "Restorable") == ("Unknown", "NotDrilled")
    await to(world, schedule["status"]["drill"]["nextRun"])
    schedule = await world.look("BackupSchedule", "hourly")
    (job,) = await world.jobs("drill")
    return schedule, backup, job
