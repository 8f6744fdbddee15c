"""A limit of bytes a second on its way to the Jobs: of a Backup, a schedule, its drills, and every Job of a Restore."""

from __future__ import annotations

import pytest

from matriarch.kube.client import Object
from matriarch.resources.jobs.job import DEADLINE
from tests.apiserver import recovery_world as recoveries
from tests.apiserver.backup_world import World, begun
from tests.apiserver.backup_world import task as task_of
from tests.apiserver.jobs.restores import source, verified
from tests.apiserver.jobs.schedules import DRILL, drilled, hourly

MIB = 1 << 20


def told(job: Object) -> tuple[int | None, bool]:
    """The limit, and whether the Job has longer than others."""
    return task_of(job).max_rate, job["spec"]["activeDeadlineSeconds"] > DEADLINE


@pytest.mark.parametrize(
    ("spec", "expected"), [({}, (None, False)), ({"maxRate": "20Mi"}, (20 * MIB, True))], ids=["none", "20Mi"]
)
async def test_of_a_backup(world: World, spec: Object, expected: tuple[int | None, bool]) -> None:
    await world.credentials()
    await world.cluster()
    _, job = await begun(world, **spec)
    assert told(job) == expected
    if not spec:
        text = job["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"]
        assert "max_rate" not in text, "an engine of an earlier release refuses what it does not know"


async def test_of_a_schedule_s_backups(world: World) -> None:
    await world.credentials()
    await world.cluster()
    await hourly(world, maxRate="20Mi")
    (backup,) = await world.kube.list("Backup", world.namespace)
    assert backup["spec"]["maxRate"] == "20Mi"
    (job,) = await world.jobs("backup")
    assert told(job) == (20 * MIB, True)


async def test_a_drill_has_its_own(world: World) -> None:
    """It measures how long a restore takes."""
    _, _, job = await drilled(world, maxRate="20Mi", drill={**DRILL, "maxRate": "100M"})
    assert task_of(job).max_rate == 100_000_000
    assert job["spec"]["activeDeadlineSeconds"] < DEADLINE, "its own time-out counts"


async def test_of_a_restore_s_check_and_load(world: World) -> None:
    await source(world)
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}, "maxRate": "5Mi"}
    await world.make("Restore", "back", spec)
    await verified(world, "back")
    await world.serve("again", ready=1)
    await world.serve_authority("again")
    await world.look("Restore", "back")
    for purpose in ("verify", "restore"):
        (job,) = await world.jobs(purpose)
        assert told(job) == (5 * MIB, True), purpose


async def test_of_a_recovery(world: World) -> None:
    await recoveries.source(world)
    await recoveries.physical(world, "good", 2)
    made = await world.make("Restore", "back", recoveries.restore_of({"backup": {"name": "good"}}, maxRate="5Mi"))
    await world.look("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.finish(job, recoveries.checked(recoveries.file_of(2)))
    await world.look("Restore", "back")
    await recoveries.hold(world, "again", made["metadata"]["uid"])
    await world.look("Restore", "back")
    (job,) = await world.jobs("restore")
    assert told(job) == (5 * MIB, True)
