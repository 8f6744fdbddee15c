"""Keys inside a store's endpoint stay in the spec that has them."""

import json

from tests.apiserver.backup_world import S3, World, backup_result, start_backup, task_of


async def test_they_reach_no_job_status_or_event(world: World) -> None:
    await world.create_cluster()
    await world.create_store_secret()
    store = {**S3, "s3": {**S3["s3"], "endpoint": "http://AKIA:hunter2@127.0.0.1:1"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": [store]}}})
    _, job = await start_backup(world)
    assert task_of(job).store.s3.endpoint == "http://127.0.0.1:1"
    await world.complete_job(job, backup_result(task_of(job).backup.name))
    assert (await world.reconcile("Backup", "by-hand"))["status"]["phase"] == "Complete"
    await world.reconcile_backups("orders")

    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    others = [await world.kube.list(kind, world.namespace) for kind in ("Backup", "Job", "Event", "ConfigMap")]
    assert "hunter2" not in json.dumps([cluster["status"], others])
