"""The deadlines, memory and scratch space of Jobs for a large database."""

from matriarch.common.units import quantity
from matriarch.decide.objects import rfc3339
from tests.apiserver.backup_world import start_backup, status_and_reason, task_of
from tests.apiserver.jobs.schedules import DRILL, start_drill
from tests.apiserver.recovery_world import create_physical_backup, create_source_cluster

HOUR = 3600


async def start_pod(world, job, status):
    name = job["metadata"]["name"]
    metadata = {"name": name, "namespace": world.namespace}
    labels = {"batch.kubernetes.io/job-name": name}
    await world.kube.create(
        {"kind": "Pod", "metadata": {**metadata, "labels": labels}, "spec": job["spec"]["template"]["spec"]}
    )
    await world.kube.apply_status({"kind": "Pod", "metadata": metadata, "status": status}, manager="kubelet")
    started = {"startTime": rfc3339(world.env.now())}
    await world.kube.apply_status({"kind": "Job", "metadata": metadata, "status": started}, manager="jobs")


def running_pod_status(*, ready=True):
    status = {"name": "backup", "image": "postgres", "imageID": "", "restartCount": 0, "ready": ready}
    return {"phase": "Running", "containerStatuses": [status]}


def container_of(job):
    return job["spec"]["template"]["spec"]["containers"][0]


async def drill_after(world, seconds):
    world.env.clock_offset.seconds += seconds
    schedule = await world.reconcile("BackupSchedule", "hourly")
    return schedule, (await world.jobs("drill"))[0]


async def test_a_running_backup_outlives_its_first_deadline(world):
    await world.create_store_secret()
    await world.create_cluster()
    _, job = await start_backup(world)
    await start_pod(world, job, running_pod_status())
    world.env.clock_offset.seconds += 23 * HOUR
    await world.reconcile("Backup", "by-hand")
    (job,) = await world.jobs("backup")
    assert job["spec"]["activeDeadlineSeconds"] > 26 * HOUR
    assert {"name": "MATRIARCH_STALL_SECONDS", "value": str(24 * HOUR)} in container_of(job)["env"]


async def test_a_running_drill_outlives_its_default_timeout(world):
    _, _, job = await start_drill(world, drill={"cron": DRILL["cron"]})
    await start_pod(world, job, running_pod_status())
    _, job = await drill_after(world, 4 * HOUR)
    assert min(job["spec"]["activeDeadlineSeconds"], task_of(job).drill.timeout) > 7 * HOUR


async def test_a_drill_keeps_the_timeout_that_the_user_set(world):
    _, _, job = await start_drill(world, drill={**DRILL, "timeoutSeconds": 4 * HOUR})
    await start_pod(world, job, running_pod_status())
    _, later = await drill_after(world, 4 * HOUR)
    assert later["spec"]["activeDeadlineSeconds"] == job["spec"]["activeDeadlineSeconds"]
    assert task_of(job).drill.timeout == 4 * HOUR


async def test_a_drill_that_fits_no_node_names_the_field(world):
    _, _, job = await start_drill(world, drill={"cron": DRILL["cron"]})
    message = "0/3 nodes are available: 3 Insufficient ephemeral-storage."
    unscheduled = {"type": "PodScheduled", "status": "False", "message": message}
    await start_pod(world, job, {"phase": "Pending", "conditions": [unscheduled]})
    schedule, _ = await drill_after(world, 1)
    assert status_and_reason(schedule, "Restorable") == ("Unknown", "NoRoom")
    world.env.clock_offset.seconds += 4 * HOUR
    ended = (await world.reconcile("BackupSchedule", "hourly"))["status"]["lastDrill"]
    assert ended["reason"] == "NoRoom"
    assert "spec.drill.storage.storageClassName" in ended["message"]


async def test_the_memory_of_a_restore_follows_the_number_of_files(world):
    await create_source_cluster(world)
    await create_physical_backup(world, "good", hour=2, physical={"files": 1_000_000})
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    assert quantity(container_of(job)["resources"]["limits"]["memory"]) > 2 << 30
