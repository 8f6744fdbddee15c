"""Backups, schedules and restores of a cluster with members, against a real API server and without Jobs."""

from __future__ import annotations

from datetime import timedelta

import pytest

from matriarch.controller.backup import base_backup
from matriarch.controller.backup.context import OF_CLUSTER, gather, is_pinned
from matriarch.controller.backup.reconcile import reconcile_cluster_backups
from matriarch.controller.queue import Key
from matriarch.controller.restore.reconcile import reconcile_restore
from matriarch.controller.schedule.reconcile import reconcile_schedule
from matriarch.controller.writes import report_part
from matriarch.decide.backup import unreadable
from matriarch.decide.backup.outcome import UNRESTORABLE
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import condition_of
from matriarch.kube.listing import backups_of
from tests.apiserver.cluster_world import cluster_world
from tests.apiserver.topology.scripted import BUCKET, DONE, SHARDED, WRITERS, back_up, create, engine, settle

__all__ = ["cluster_world", "engine"]


async def restore(world, spec):
    await create(world, "Restore", "again", {"source": {"backup": {"name": "first"}}, **spec})
    await reconcile_restore(Key("Restore", world.namespace, "again"), world.env)
    return (await world.get("Restore", "again"))["status"]


async def test_one_writer_is_enough_and_the_newest_complete_backup_is_pinned(cluster_world, engine):
    await cluster_world.create(replication=WRITERS, backup=BUCKET)
    await settle(cluster_world)
    assert (await back_up(cluster_world, "first", {"w1": DONE, "w2": DONE}))["storedBytes"] == 20
    second = await back_up(cluster_world, "second", {"w1": {"phase": "Failed"}, "w2": DONE})
    assert (second["phase"], second["members"]) == ("Complete", [{"name": "w2", "backup": "second-w2"}])
    third = await back_up(cluster_world, "third", {"w1": {"phase": "Failed"}, "w2": {"phase": "Failed"}})
    assert third["error"]["reason"] == "MemberFailed"
    backups = await cluster_world.kube.list("Backup", cluster_world.namespace)
    assert [b["metadata"]["name"] for b in backups if is_pinned(b)] == ["second-w2"]


async def test_a_sharded_backup_needs_every_member(cluster_world, engine):
    await cluster_world.create(replication=SHARDED, backup=BUCKET)
    await settle(cluster_world)
    status = await back_up(cluster_world, "first", {"co": DONE, "s1": DONE, "s2": {"phase": "Failed"}})
    assert status["error"]["reason"] == "MemberFailed"


@pytest.mark.parametrize(
    ("backup", "spec"),
    [(BUCKET, {"method": "logical"}), ({"stores": [{"name": "disk", "local": {"size": "1Gi"}}]}, {})],
)
async def test_a_backup_that_could_not_be_restored_is_refused(cluster_world, engine, backup, spec):
    await cluster_world.create(replication=SHARDED, backup=backup)
    await settle(cluster_world)
    assert (await back_up(cluster_world, "first", **spec))["error"]["reason"] == "UnsupportedByMode"
    assert len(await cluster_world.kube.list("Backup", cluster_world.namespace)) == 1


@pytest.mark.parametrize("target", ["orders", "orders-w1"])
async def test_a_restore_in_place_is_refused(cluster_world, engine, target):
    await cluster_world.create(replication=WRITERS, backup=BUCKET)
    await settle(cluster_world)
    status = await restore(cluster_world, {"target": {"cluster": target}, "inPlace": {"confirm": target}})
    assert status["error"]["reason"] == "UnsupportedByMode"


async def test_no_cluster_is_created_before_the_members_backups_are_checked(cluster_world, engine):
    await cluster_world.create(replication=WRITERS, backup=BUCKET)
    await settle(cluster_world)
    await back_up(cluster_world, "first", {"w1": {"phase": "Failed"}, "w2": DONE})
    assert (await restore(cluster_world, {"target": {"cluster": "copy"}}))["phase"] == "Running"
    member = (await cluster_world.get("Restore", "again-w1"))["spec"]
    assert (member["source"], member["target"]) == ({"backup": {"name": "first-w2"}}, {"cluster": "copy-w1"})
    assert await cluster_world.get("DatabaseCluster", "copy") is None


async def test_every_member_gets_a_copy_of_the_schedule_with_its_retention(cluster_world, engine):
    await cluster_world.create(replication=SHARDED, backup=BUCKET)
    await settle(cluster_world)
    await create(
        cluster_world, "BackupSchedule", "daily", {"cluster": "orders", "cron": "@daily", "retention": {"count": 3}}
    )
    await reconcile_schedule(Key("BackupSchedule", cluster_world.namespace, "daily"), cluster_world.env)
    copies = {m: (await cluster_world.get("BackupSchedule", f"daily-{m}"))["spec"] for m in ("co", "s1", "s2")}
    assert copies["s2"] == {"cluster": "orders-s2", "cron": "@daily", "retention": {"count": 3}, "method": "physical"}


async def test_the_first_backup_starts_once_all_members_are_ready(cluster_world, engine):
    async def backups():
        await reconcile_schedule(Key("BackupSchedule", cluster_world.namespace, "rare"), cluster_world.env)
        return [
            backup["spec"]["cluster"] for backup in await cluster_world.kube.list("Backup", cluster_world.namespace)
        ]

    await cluster_world.create(replication=SHARDED, backup=BUCKET)
    await create(cluster_world, "BackupSchedule", "rare", {"cluster": "orders", "cron": "0 0 29 2 *"})
    await cluster_world.reconcile()
    identified = {"status": {"systemIdentifier": "7"}}
    await cluster_world.kube.patch(
        "DatabaseCluster", cluster_world.namespace, "orders-co", identified, subresource="status"
    )
    await settle(cluster_world, unavailable=["orders-s2"])
    assert await backups() == []
    await settle(cluster_world)
    assert await backups() == ["orders"]
    await reconcile_schedule(Key("BackupSchedule", cluster_world.namespace, "rare-s1"), cluster_world.env)
    assert await backups() == ["orders"]


async def mark_unreadable(world, name, mark=unreadable.MARK):
    await world.kube.patch("Backup", world.namespace, name, {"metadata": {"annotations": {UNRESTORABLE: mark}}})


async def backup_health(world):
    for _ in range(2):
        await reconcile_cluster_backups(Key(OF_CLUSTER, world.namespace, "orders"), world.env)
    return condition_of(await world.get("DatabaseCluster", "orders"), "BackupHealthy")["reason"]


async def test_a_backup_whose_parts_lost_their_key_is_reported_and_repeated(cluster_world, engine, monkeypatch):
    await cluster_world.create(replication=WRITERS, backup=BUCKET)
    await settle(cluster_world)
    await back_up(cluster_world, "first", {"w1": DONE, "w2": DONE})
    await mark_unreadable(cluster_world, "first-w1")
    assert await backup_health(cluster_world) == "BackedUpByHand"

    await mark_unreadable(cluster_world, "first-w2")
    assert await backup_health(cluster_world) == "LastBackupUnrestorable"
    assert len(await backups_of(cluster_world.kube, cluster_world.namespace, "orders")) == 1

    monkeypatch.setattr(base_backup, "KEY_REFRESH_DELAY", timedelta())
    monkeypatch.setattr(base_backup, "can_start", lambda _: True)  # No instance runs here.
    await backup_health(cluster_world)
    (repeated,) = (await gather(cluster_world.namespace, "orders", cluster_world.env)).open
    assert (repeated["spec"]["method"], repeated["status"]["phase"]) == ("physical", "Running")

    await mark_unreadable(cluster_world, "first-w2", None)
    assert await backup_health(cluster_world) == "BackedUpByHand"


async def test_a_parent_reports_the_store_that_a_member_cannot_access(cluster_world, engine):
    await cluster_world.create(replication=WRITERS, backup=BUCKET)
    await settle(cluster_world)
    await back_up(cluster_world, "first", {"w1": DONE, "w2": DONE})
    member = await cluster_world.get("DatabaseCluster", "orders-w2")
    condition = Condition("BackupHealthy", "False", "StoreInaccessible", "Access is denied.")
    await report_part(cluster_world.env, member, "matriarch-backup", ["BackupHealthy"], [condition])
    assert await backup_health(cluster_world) == "StoreInaccessible"
