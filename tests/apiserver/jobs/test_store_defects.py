"""What a store check finds stays recorded on the Backups, and stays reported."""

from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.objects import rfc3339
from tests.apiserver.backup_world import World, status_and_reason
from tests.apiserver.jobs.store_checks import (
    DAY,
    backed_up,
    create_archiving_cluster,
    maintenance_result,
    reconcile_store,
)


async def check_store(world: World, **found):
    """Run the next daily check with this result, and return the cluster and its store's status."""
    world.env.clock_offset.seconds += DAY
    await reconcile_store(world)
    await world.complete_job((await world.jobs("tend"))[-1], maintenance_result(**found))
    return await reconcile_store(world)


async def finish_now(world: World, name: str) -> None:
    status = {"status": {"finishedAt": rfc3339(world.env.now())}}
    await world.kube.patch("Backup", world.namespace, name, status, subresource="status")


async def is_good(world: World, name: str) -> bool:
    return BackupRecord.parse(await world.kube.get("Backup", world.namespace, name)).is_good


async def test_an_acknowledged_loss_does_not_make_its_backups_good(world: World) -> None:
    await create_archiving_cluster(world)
    # A result names only the newest defects, so this Backup is one of the older ones.
    emptied = {"backups": 0, "head": None, "lost": ("It is empty.",), "defects": {}}
    _, store = await check_store(world, **emptied)
    assert not await is_good(world, "first")

    accepted = {"matriarch.dev/accept-store": f"offsite@{store['lostSince']}"}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"metadata": {"annotations": accepted}})
    await check_store(world, **emptied)  # This one began before the acknowledgement.
    cluster, store = await check_store(world, backups=0, head=None, defects={})

    assert store["accepted"]
    assert status_and_reason(cluster, "StoreIntact") == ("True", "Intact")
    assert not await is_good(world, "first")


async def test_a_damaged_backup_is_reported_after_a_good_one_has_followed(world: World) -> None:
    damaged = (await create_archiving_cluster(world))["status"]["id"]
    await finish_now(world, "first")
    cluster, _ = await check_store(world, defects={damaged: "Incomplete"})
    assert status_and_reason(cluster, "BackupHealthy") == ("False", "LastBackupUnrestorable")

    await backed_up(world, "second")
    await finish_now(world, "second")
    cluster, _ = await check_store(world, defects={damaged: "Incomplete"})
    assert status_and_reason(cluster, "StoreIntact") == ("False", "EarlierBackupDamaged")

    cluster, _ = await check_store(world, defects={damaged: "Missing"})  # after `matriarch delete-backup`
    assert status_and_reason(cluster, "StoreIntact") == ("True", "Intact")
