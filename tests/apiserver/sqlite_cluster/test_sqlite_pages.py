"""A SQLite cluster that ships its changed pages: the sidecar, the Backup that they follow, and the Jobs."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.backup import context
from matriarch.controller.backup.store_maintenance import window_of
from matriarch.controller.sqlite import gather
from matriarch.decide.sqlite.report import Report
from matriarch.decide.sqlite.shipping import ShippingState
from matriarch.jobs.result import Result
from matriarch.jobs.shipping_spec import ShippedResult
from tests.apiserver.backup_world import KEY_TEXT, S3, World, backup_result, status_and_reason, task_of
from tests.apiserver.sqlite_world import create_sqlite_cluster, reconcile, require_object

PAGES = {"method": "pages"}
DISK = {"name": "disk", "local": {"size": "1Gi"}}
AZURE = {"name": "main", "azure": {"account": "acme", "container": "backups"}}
LOCKED = {"name": "main", "s3": S3["s3"] | {"objectLock": {"mode": "Compliance", "days": 30}}}
STATE = "2026-03-01T02:00:01.234Z"


async def create(world: World, store=S3, **shipping):
    await world.create_store_secret()
    return await create_sqlite_cluster(world, backup={"stores": [store], "shipping": PAGES | shipping})


async def finish_base_backups(world: World) -> int:
    """Let the operator take the Backups that it wants, and return how many there are."""
    await world.reconcile_backups("notes")
    backups = await world.kube.list("Backup", world.namespace)
    for backup in backups:
        name = backup["metadata"]["name"]
        for _ in range(2):
            status = (await world.reconcile("Backup", name))["status"]
        if status["phase"] != "Complete":
            job = await require_object(world, "Job", status["job"])
            await world.complete_job(job, backup_result(status["backupName"]))
            assert (await world.reconcile("Backup", name))["status"]["phase"] == "Complete"
    return len(backups)


def report_state(monkeypatch, state: ShippingState) -> None:
    async def read_report(*_):
        return Report(version="3", size_bytes=1, free_bytes=1 << 30, total_bytes=1 << 30, shipping=state)

    monkeypatch.setattr(gather, "_read_report", read_report)


@pytest.mark.parametrize("store", [S3, LOCKED, AZURE, {"name": "main", "local": {"size": "1Gi"}}])
async def test_first_pod_has_the_sidecar_and_the_key(world: World, store) -> None:
    cluster = await create(world, store)
    assert status_and_reason(cluster, "Ready") == ("True", "AllInstancesReady")
    assert cluster["status"]["sqlite"]["shipping"]["encrypted"] is True
    pod = await require_object(world, "Pod", "notes-1")
    main, sidecar = pod["spec"]["containers"]
    assert "initContainers" not in pod["spec"]
    assert "key" in [mount["name"] for mount in sidecar["volumeMounts"]]
    assert "key" not in [mount["name"] for mount in main["volumeMounts"]]
    assert "MATRIARCH_NAMESPACE" in [variable["name"] for variable in sidecar["env"]]
    assert ("azure.workload.identity/use" in pod["metadata"]["labels"]) == (store is AZURE)

    changes = world.kube.changes
    await reconcile(world)
    assert world.kube.changes == changes


@pytest.mark.parametrize(
    ("backup", "store", "containers"),
    [
        ({"stores": [DISK, S3]}, S3["name"], ["shipping"]),
        ({"stores": [DISK], "shipping": {}}, "disk", ["shipping"]),
        ({"stores": [S3], "shipping": {"unencrypted": "i-accept-plaintext-backups"}}, S3["name"], ["litestream"]),
        ({"stores": [DISK]}, None, []),
        ({"stores": [S3], "walArchive": {"enabled": False}}, None, []),
        ({"stores": [S3], "encryption": {"keySecret": {"name": "writer"}}}, None, []),
    ],
)
async def test_new_cluster_ships_pages_to_a_bucket_by_default(world: World, backup, store, containers) -> None:
    await world.create_store_secret()
    await world.create("Secret", "writer", stringData={"key": f"x25519-public:{KEY_TEXT}"})
    await create_sqlite_cluster(world, backup=backup)
    cluster = await reconcile(world)
    assert cluster["status"]["sqlite"].get("shipping", {}).get("store") == store
    pod = await require_object(world, "Pod", "notes-1")
    assert [container["name"] for container in pod["spec"]["containers"][1:]] == containers
    assert await finish_base_backups(world) == containers.count("shipping")


async def test_cluster_of_an_earlier_release_does_not_begin_to_ship(world: World) -> None:
    await world.create_store_secret()
    await create_sqlite_cluster(world, backup={"stores": [S3]})
    earlier = {"status": {"sqlite": {"shipsByDefault": None, "shipping": None}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "notes", earlier, subresource="status")
    assert status_and_reason(await reconcile(world), "Shipping") == ("False", "NotEnabled")
    assert await finish_base_backups(world) == 0


async def test_one_backup_is_taken_each_time_the_chain_lacks_one(world: World, monkeypatch) -> None:
    await create(world)
    assert [await finish_base_backups(world) for _ in range(2)] == [1, 1]
    report_state(monkeypatch, ShippingState(shipped_until=world.env.now().isoformat()))
    cluster = await reconcile(world)
    assert status_and_reason(cluster, "Shipping") == ("True", "ShippingEncrypted")
    assert cluster["status"]["recoverableUntil"] == cluster["status"]["sqlite"]["shipping"]["shippedUntil"]

    world.env.clock_offset.seconds += 60
    report_state(monkeypatch, ShippingState(needs_backup=True))
    assert status_and_reason(await reconcile(world), "Shipping") == ("False", "WaitingForBackup")
    assert [await finish_base_backups(world) for _ in range(2)] == [2, 2]


async def test_retention_gets_the_recovery_window(world: World) -> None:
    await create(world, recoveryWindowDays=14)
    around = await context.gather(world.namespace, "notes", world.env)
    assert window_of(around, context.cluster_store_location(around, None)) == 14


@pytest.mark.parametrize("cluster_is_lost", [False, True])
async def test_restore_reads_the_pages_and_keeps_the_verified_state(world: World, monkeypatch, cluster_is_lost) -> None:
    await create(world)
    await finish_base_backups(world)
    (backup,) = await world.kube.list("Backup", world.namespace)
    report_state(monkeypatch, ShippingState(shipped_until=world.env.now().isoformat()))
    if cluster_is_lost:
        await world.kube.delete("DatabaseCluster", world.namespace, "notes")
    source = {"backup": {"name": backup["metadata"]["name"]}}
    spec = {"source": source, "target": {"cluster": "copy"}, "recoveryTarget": {"time": "2026-03-01T02:00:05Z"}}
    await world.create("Restore", "undo", spec)
    await world.reconcile("Restore", "undo")
    (job,) = await world.jobs("verify")
    assert (task_of(job).verify.shipped.method, task_of(job).keys) == ("pages", ("backup-key",))
    assert "initContainers" not in job["spec"]["template"]["spec"]

    shipped = ShippedResult(time=STATE, size=4096, tables=1, rows=1, location="s3://a", state=STATE)
    await world.complete_job(job, Result(ok=True, task="verify", reason=Reason.COMPLETED, message="", shipped=shipped))
    assert (await world.reconcile("Restore", "undo"))["status"]["checked"]["shippedState"] == STATE
