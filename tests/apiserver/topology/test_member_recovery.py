"""Restore points, lost shards and restores from a store, on a real API server. SQL results are scripted."""

import secrets
from dataclasses import dataclass, field, replace

import pytest

from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import RECONCILERS
from matriarch.controller.topology.recovery import periodic, points
from matriarch.kube.errors import Invalid
from matriarch.resources import names
from matriarch.topology import restore_points
from tests.apiserver.backup_world import KEY_TEXT, S3, backup_result, task_of, world
from tests.apiserver.cluster_world import SPEC, ClusterWorld
from tests.apiserver.recovery_world import backup_file
from tests.apiserver.topology.scripted import DONE, SHARDED, back_up, engine, settle
from tests.unit.support.member_folders import SHARDS, MemberFolders, minutes_ago, position
from tests.unit.support.stored_backups import SYSTEM

__all__ = ["engine", "world"]

SOURCE = {"store": {"s3": S3["s3"], "parent": "orders", "keySecret": {"name": "key"}}}


@dataclass
class Databases:
    activity: str = "idle"
    layout: str = "first"
    timeline: int = 1
    archived: bool = True
    recorded: list = field(default_factory=list)

    @property
    def segment(self):
        return f"{self.timeline:08X}{3:016X}"

    async def read_layout(self, members):
        return self.layout

    async def read_activity(self, members):
        return self.activity

    async def read_archivers(self, members):
        last = self.segment if self.archived else None
        row = {"segment": self.segment, "system": SYSTEM, "archives": True, "last_archived_wal": last}
        return dict.fromkeys(SHARDS, row)

    async def create_point(self, members, name):
        positions = tuple(position(member, 3) for member in SHARDS)
        return restore_points.CreatedPoint(self.layout, positions, dict.fromkeys(SHARDS, self.segment))

    async def store_record(self, cluster, member, record, env):
        self.recorded.append(record.name)


@pytest.fixture
def databases(monkeypatch):
    scripted = Databases()
    for name in ("read_layout", "read_activity", "read_archivers", "create_point"):
        monkeypatch.setattr(restore_points, name, getattr(scripted, name))
    monkeypatch.setattr(points, "store_record", scripted.store_record)
    return scripted


@pytest.fixture
async def store(world, tmp_path):
    await world.create_store_secret()
    await world.create("Secret", "key", stringData={"key": KEY_TEXT})
    folders = MemberFolders(tmp_path, world.namespace)
    for member in SHARDS:
        folders.back_up(member, resource=f"first-{member}")
        folders.archive(member, 2, 3)
    return folders


@pytest.fixture
async def orders(world, engine, databases):
    parent = ClusterWorld(world.kube, world.env, world.namespace)
    await parent.create(
        replication=SHARDED, backup={"stores": [S3], "walArchive": {"enabled": True}}, deletionPolicy="Delete"
    )
    await settle(parent)
    folders = {member: f"{world.namespace}/orders-{member}-{SYSTEM}" for member in SHARDS}
    status = await back_up(parent, "first", {m: {**DONE, "store": S3, "folder": f} for m, f in folders.items()})
    assert (status["phase"], databases.recorded.pop()) == ("Complete", "first")
    return parent


async def reconcile(world, kind, name, times=1):
    for _ in range(times):
        await RECONCILERS[kind](Key(kind, world.namespace, name), world.env)


async def advance_restore(world, store, name):
    """Reconcile a Restore and run its search Jobs. Return its reason."""
    for _ in range(5):
        await reconcile(world, "Restore", name)
        for job in await world.jobs("locate"):
            if "conditions" not in job["status"]:
                await world.complete_job(job, store.run(task_of(job).locate))
    conditions = (await world.kube.get("Restore", world.namespace, name))["status"]["conditions"]
    return next(c["reason"] for c in conditions if c["type"] == "Ready")


async def pass_checks(world, *restores):
    for name in restores:
        await reconcile(world, "Restore", name, 3)
        (job,) = (job for job in await world.jobs("verify") if "conditions" not in job["status"])
        await world.complete_job(job, backup_result(backup_file(hour=2), task="verify"))
        await reconcile(world, "Restore", name, 2)


async def restore_shard(world, store, name, **in_place):
    target = {"target": {"cluster": "orders-s2"}, "inPlace": {"confirm": "orders-s2", **in_place}}
    await world.create("Restore", name, {"source": SOURCE, **target})
    return await advance_restore(world, store, name)


async def start_archives(world, members):
    for member in members:
        status = {"status": {"systemIdentifier": SYSTEM, "walArchive": {"store": S3["name"]}}}
        await world.kube.patch("DatabaseCluster", world.namespace, f"orders-{member}", status, subresource="status")


async def test_points_follow_writes_and_are_recorded_only_when_archived(world, orders, databases):
    async def after(seconds):
        world.env.clock_offset.seconds += seconds
        await reconcile(world, periodic.KIND, "orders", 2)
        return (await orders.status())["restorePoints"]

    await start_archives(world, SHARDS)
    first = await after(0)
    idle = await after(60)
    assert idle["latest"] == first["latest"]
    assert idle["coveredUntil"] > first["coveredUntil"]
    databases.activity = "written"
    databases.archived = False
    waiting = await after(60)
    assert waiting["coveredUntil"] == idle["coveredUntil"]
    databases.timeline = 2
    databases.archived = True
    await after(0)
    second = await after(60)
    databases.layout = "migrated"
    third = await after(1)
    assert databases.recorded == [state["latest"]["name"] for state in (first, second, third)]
    assert waiting["pending"]["name"] not in databases.recorded


async def test_a_new_shard_is_backed_up_and_a_removed_one_leaves_no_pending_part(world, orders, engine, databases):
    await orders.change(replication={"sharded": {"shards": 3}})
    await settle(orders)
    await start_archives(world, (*SHARDS, "s3"))
    await reconcile(world, periodic.KIND, "orders", 2)
    assert databases.recorded == []
    for name in ("orders", "orders-s3"):
        await reconcile(world, OF_CLUSTER, name)
    await back_up(orders, "second", dict.fromkeys(SHARDS, DONE))
    of_shard = ("Backup", world.namespace, {names.BACKUP_OF_LABEL: "orders-s3"})
    assert [backup["spec"]["method"] for backup in await world.kube.list(*of_shard)] == ["physical"] * 2
    engine.states["s3"] = "Removed"
    await orders.change(replication={"sharded": {"shards": 2}})
    await settle(orders)
    await reconcile(world, OF_CLUSTER, "orders", 2)
    assert await world.kube.list(*of_shard) == []
    assert (await orders.get("Backup", "second"))["status"]["phase"] == "Complete"


async def test_a_lost_shard_returns_only_through_a_restore_with_consent(world, orders, store, databases):
    assert await restore_shard(world, store, "running", acceptDataLoss=True) == "UnsupportedByMode"
    await world.kube.delete("DatabaseCluster", world.namespace, "orders-s2")
    assert await restore_shard(world, store, "asking") == "DataLossNotAccepted"
    databases.layout = "moved"
    assert await restore_shard(world, store, "outdated", acceptDataLoss=True) == "ShardArchiveOutdated"
    await orders.reconcile(2)
    assert (await orders.condition("Stalled"))["reason"] == "ShardDataLost"
    assert await orders.get("DatabaseCluster", "orders-s2") is None
    databases.layout = "first"
    assert await restore_shard(world, store, "back", acceptDataLoss=True) == "WaitingForMembers"
    await pass_checks(world, "back-s2")
    await orders.reconcile()
    assert (await orders.get("DatabaseCluster", "orders-s2"))["metadata"]["annotations"][names.FILLED_BY].startswith(
        "back-s2/"
    )


async def test_the_volumes_of_a_shard_that_is_only_down_are_kept(world, orders, store):
    shard = replace(orders, name="orders-s2")
    await shard.reconcile(3)
    await shard.bind_all()
    await settle(orders, unavailable=["orders-s2"])
    assert await restore_shard(world, store, "hasty", acceptDataLoss=True) == "Stopping"
    await orders.reconcile()
    await shard.reconcile(2)
    assert await advance_restore(world, store, "hasty") == "TargetHasData"
    await shard.reconcile(2)
    claims = await world.kube.list("PersistentVolumeClaim", world.namespace)
    assert {"deletionTimestamp" in claim["metadata"] for claim in claims} == {False}
    await world.kube.delete("Restore", world.namespace, "hasty")
    await orders.reconcile()
    assert (await shard.resource())["spec"]["deletionPolicy"] == "Delete"


async def test_a_shard_is_not_recreated_before_its_volumes_are_erased(world, orders):
    await replace(orders, name="orders-s2").reconcile(3)
    await world.kube.delete("DatabaseCluster", world.namespace, "orders-s2")
    await orders.reconcile()
    assert await orders.get("DatabaseCluster", "orders-s2") is None


async def test_the_store_supplies_a_large_spec_and_the_point_before_a_time(world, store):
    tables = [{"name": f"t{secrets.token_hex(24)}", "key": "id"} for _ in range(60)]
    spec = {**SPEC, "replication": {"mode": "sharded", "sharded": {"engine": "fdw", "shards": 2, "tables": tables}}}
    store.record("wanted", 10, 2, ("co", "s2"), spec=spec)
    store.record("later", 1, 3)
    target = {"target": {"cluster": "orders"}, "recoveryTarget": {"time": minutes_ago(5)}}
    await world.create("Restore", "all", {"source": SOURCE, **target})
    await advance_restore(world, store, "all")
    await pass_checks(world, "all-co", "all-s2")
    await advance_restore(world, store, "all")
    copy = ClusterWorld(world.kube, world.env, world.namespace)
    assert len(await world.jobs("locate")) == 2
    assert (await copy.resource())["spec"] == spec
    assert (await copy.get("Restore", "all-s2"))["spec"]["recoveryTarget"] == {"name": "wanted"}
    await copy.reconcile()
    assert await copy.condition("Stalled") is None  # s1 was still joining, and starts empty


async def test_the_recorded_spec_follows_the_overrides(world, store):
    replication = {**SHARDED, "sync": {"number": 1}}
    scaled = {"instances": 3, "replication": replication, "autoscaling": {"replicas": {"maxInstances": 4}}}
    store.record("last", 1, 3, spec={**SPEC, **scaled})
    target = {"cluster": "copy", "overrides": {"instances": 1}}
    await world.create("Restore", "all", {"source": SOURCE, "target": target})
    await advance_restore(world, store, "all")
    await pass_checks(world, "all-co", "all-s1", "all-s2")
    await advance_restore(world, store, "all")
    spec = (await world.kube.get("DatabaseCluster", world.namespace, "copy"))["spec"]
    assert spec == {**SPEC, "instances": 1, "replication": SHARDED}


async def test_a_backup_without_a_record_takes_the_replication_from_the_restore(world, store):
    overrides = {"replication": SHARDED, "backup": {"stores": [S3]}}
    await world.create("Restore", "all", {"source": SOURCE, "target": {"cluster": "copy", "overrides": overrides}})
    await advance_restore(world, store, "all")
    await pass_checks(world, "all-co", "all-s1", "all-s2")
    await advance_restore(world, store, "all")
    spec = (await world.kube.get("DatabaseCluster", world.namespace, "copy"))["spec"]
    assert (spec["replication"], spec["backup"]["encryption"]) == (SHARDED, {"keySecret": {"name": "key"}})
    assert (await world.kube.get("Restore", world.namespace, "all-s1"))["spec"]["recoveryTarget"] == {"name": "first"}


async def test_a_parent_refuses_to_bootstrap_from_a_store(world):
    spec = {**SPEC, "replication": SHARDED, "backup": {"stores": [S3]}, "bootstrap": {"fromStore": "IfPresent"}}
    with pytest.raises(Invalid, match="fromStore"):
        await world.create("DatabaseCluster", "orders", spec)


async def test_a_backup_expires_with_one_of_its_parts(world, orders):
    await back_up(orders, "second", dict.fromkeys(SHARDS, DONE))
    for name in ("first", "second"):
        await world.kube.patch(
            "Backup", world.namespace, name, {"metadata": {"labels": {"matriarch.dev/schedule": "rare"}}}
        )
    await world.create("BackupSchedule", "rare", {"cluster": "orders", "cron": "0 0 29 2 *"})
    await reconcile(world, "BackupSchedule", "rare")
    assert await orders.get("Backup", "first") is not None
    await world.kube.delete("Backup", world.namespace, "first-s1")
    await reconcile(world, "BackupSchedule", "rare")
    assert [await orders.get("Backup", name) is None for name in ("first", "second")] == [True, False]
