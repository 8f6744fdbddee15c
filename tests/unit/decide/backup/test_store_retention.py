"""Retention for a whole store, and the report of old backups that retain WAL."""

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.controller.backup import store_status
from matriarch.controller.backup.context import gather
from matriarch.controller.queue import Key
from matriarch.controller.schedule.reconcile import reconcile_schedule
from matriarch.decide.backup.retention import BackupFact, RetentionPolicy, plan_retention
from matriarch.decide.backup.wal_retention import Archive, PhysicalFact, WalFact, plan_wal
from matriarch.jobs.result import Result
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.repository import expire
from tests.unit.support.backups_namespace import NOW, Namespace, backup, cluster, make_resource, schedule
from tests.unit.support.stored_backups import KEY, add_backup, store

__all__ = ["store"]

DAY = timedelta(days=1)
WINDOW = 14 * DAY


@pytest.mark.parametrize("store_days", [None, 30])
@pytest.mark.parametrize("case", ["control", "one drill", "one manual backup", "renamed schedule"])
async def test_six_months_of_nightly_backups(case, store_days):
    kept = []
    start = NOW - 180 * DAY
    for day in range(1, 181):
        name = "former" if case == "renamed schedule" and day <= 30 else "nightly"
        owner = None if (case, day) == ("one manual backup", 1) else name
        verified = (case, day) == ("one drill", 1)
        now = start + day * DAY
        kept.append(BackupFact(id=str(day), finished=now, good=True, physical=True, schedule=owner, verified=verified))
        policy = RetentionPolicy(days=30, schedule=name, window=WINDOW, store_days=store_days, schedules=(name,))
        plan = plan_retention(kept, policy, now)
        kept = [b for b in kept if b.id in plan.keep]
    bases = [
        PhysicalFact(id=b.id, timeline=1, start=int(b.id) * SEGMENT_SIZE, finished=b.finished, good=True) for b in kept
    ]
    wal = [WalFact(1, (day + 1) * SEGMENT_SIZE, str(day), start + day * DAY) for day in range(1, 181)]
    days_of_wal = 180 - len(plan_wal(Archive(now=NOW, backups=tuple(bases), files=tuple(wal)), WINDOW).gone)

    namespace = Namespace(cluster(walArchive={"recoveryWindowDays": 14}), schedule(method="physical"))
    entry = {"name": "near", "wal": {"oldestBackupAt": kept[0].finished.isoformat()}}
    conditions = store_status.conditions(await gather("prod", "orders", namespace.env()), [entry])
    (reason,) = (c.reason for c in conditions if c.type == "WalExpiry")
    assert (days_of_wal, reason) == ((31, "Expiring") if store_days or case == "control" else (180, "HeldByOldBackup"))


@pytest.mark.parametrize(
    ("old", "new", "is_deleted"),
    [
        ({}, {}, True),
        ({"pinned": True}, {}, False),
        ({"physical": True}, {}, False),
        ({"physical": True}, {"physical": True}, True),
        ({"physical": True}, {"physical": True, "parent": "old"}, False),
        ({}, {"good": False}, False),
        ({}, {"failed": True}, False),
        ({}, {"opened": False}, False),
        ({}, {"tables": 0}, False),
    ],
)
def test_the_last_good_backup_outlives_the_limit(old, new, is_deleted):
    backups = [
        replace(BackupFact(id="old", finished=NOW - 99 * DAY, good=True), **old),
        replace(BackupFact(id="new", finished=NOW, good=True, schedule="nightly"), **new),
    ]
    plan = plan_retention(backups, RetentionPolicy(days=1, schedule="nightly", store_days=1), NOW)
    assert plan.delete == (("old",) if is_deleted else ())


async def test_a_schedule_expires_a_backup_before_a_deploy_but_not_those_of_another_schedule(store):
    deploy = add_backup(store, 50)
    for age, owner in ((50, "monthly"), (5, None), (0, "nightly")):
        add_backup(store, age, schedule=owner)
    monthly = make_resource("BackupSchedule", "monthly", {"cluster": "orders", "cron": "0 0 1 * *"})
    backups = backup(50, of=None, id=deploy.body.id), backup(5, of=None), backup(0)
    namespace = Namespace(cluster(), schedule(retention={"storeDays": 30}), monthly, *backups)
    key = Key("BackupSchedule", "prod", "nightly")
    await reconcile_schedule(key, namespace.env())
    deleted = expire.retain(store, (KEY,), namespace.task().retain, None).deleted
    assert deleted == (deploy.body.id,)
    namespace.end_job(Result(ok=True, task="retain", reason="Completed", message="", deleted=deleted))
    await reconcile_schedule(key, namespace.env())
    assert [name for kind, name in namespace.found if kind == "Backup"] == ["b5", "b0"]
