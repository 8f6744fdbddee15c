"""The options of a MaintenanceSchedule that select the rows to delete reach its Job."""

import pytest

from tests.apiserver.backup_world import task_of
from tests.apiserver.maintenance.schedules import request_maintenance


@pytest.mark.core
async def test_each_rule_reaches_the_job_with_its_own_options(world):
    await world.create_cluster()
    await world.create_ca_secret("orders")
    options = {"olderThanDays": 90, "schema": "archive", "database": "logs", "task": "old-data"}
    rules = [{"table": "event", "column": "createdAt", **options}, {"table": "token", "column": "expires"}]
    spec = {"cluster": "orders", "suspend": True, "cleanup": rules, "batchSize": 7, "maxLagSeconds": 45}
    await world.create("MaintenanceSchedule", "care", spec)
    await request_maintenance(world, "1 cleanup old-data")
    (job,) = await world.jobs()
    maintain = task_of(job).maintain
    assert [(r.database, r.schema, r.table, r.column, r.older_than_days, r.task) for r in maintain.cleanups] == [
        ("logs", "archive", "event", "createdAt", 90, "old-data"),
        (None, None, "token", "expires", None, "cleanup"),
    ]
    assert (maintain.batch_size, maintain.max_lag_seconds) == (7, 45)


async def test_a_task_that_is_switched_off_does_not_run_with_its_period(world):
    await world.create_cluster()
    await world.create_ca_secret("orders")
    tasks = [{"name": "cleanup", "every": "never"}, {"name": "old-data", "every": "daily"}]
    rules = [{"table": "token", "column": "expires", "task": name} for name in ("cleanup", "old-data")]
    await world.create(
        "MaintenanceSchedule", "care", {"cluster": "orders", "suspend": True, "cleanup": rules, "tasks": tasks}
    )
    await request_maintenance(world, "1 daily")
    (job,) = await world.jobs()
    assert task_of(job).maintain.tasks == ("old-data", "analyze")
