"""What a cluster and its schedules say of backups: late, lost or lacking ones, objectives, figures."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.backup import health as backup_health
from matriarch.controller.backup import objectives, store_maintenance, store_status
from matriarch.controller.backup.context import gather
from matriarch.controller.backup.reconcile import reconcile_cluster_backups
from matriarch.controller.cluster.reconcile import reconcile_cluster
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.schedule.reconcile import reconcile_schedule
from matriarch.jobs.result import MaintenanceResult, Result
from matriarch.kube.client import Object
from matriarch.repository.spec import KnownManifest
from tests.unit.support.backups_namespace import NOW, OFTEN, SYSTEM, Namespace, backup, cluster, make, schedule


@pytest.mark.parametrize(("by_hand", "healthy"), [("near", ("False", "Overdue")), ("offsite", ("True", "BackedUp"))])
async def test_a_backup_by_hand_stands_in_for_a_scheduled_one_only_in_its_store(
    by_hand: str, healthy: tuple[str, str]
) -> None:
    later = NOW + timedelta(hours=3)
    failed = backup(0, where="offsite", phase="Failed")
    made = backup(0, of=None, where=by_hand, finishedAt=f"{later:%Y-%m-%dT%H:%M:%SZ}")
    made["metadata"]["name"] = "by-ci"
    there = Namespace(cluster("near", "offsite"), schedule(store="offsite"), backup(1, where="offsite"), failed, made)
    around = replace(await gather("prod", "orders", there.env()), now=later)
    found = backup_health._healthy(around)
    assert (found.status, found.reason) == healthy


@pytest.mark.parametrize(
    ("system", "of", "healthy"),
    [(SYSTEM, "nightly", ("True", "BackedUp")), ("7999", "nightly", ("Unknown", "NoBackupYet")),
     ("7999", None, ("False", "NoBackup")), (None, None, ("False", "NoBackup"))],
)  # fmt: skip
async def test_a_new_cluster_has_no_backup_of_its_deleted_namesake(
    system: str | None, of: str | None, healthy: tuple[str, str]
) -> None:
    """One that has adopted its data has."""
    new = cluster()
    new["metadata"]["creationTimestamp"] = f"{NOW - timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}"
    new["status"]["systemIdentifier"] = system
    before = backup(1, of=of, finishedAt=f"{NOW - timedelta(hours=2):%Y-%m-%dT%H:%M:%SZ}")
    before["status"]["startedAt"] = before["status"]["finishedAt"]
    there = Namespace(new, before, *([schedule()] if of else []))
    assert await health(there.env()) == healthy
    exposed = objectives.evaluate_objectives(await gather("prod", "orders", there.env())).figures
    assert ("matriarch_rpo_exposure_seconds" in exposed) == (system == SYSTEM)


@pytest.mark.parametrize("wrong", [{"timeZone": "Europe/Berln"}, {"cron": "0 0 30 2 *"}, {"cron": "0 0 31 2/12 *"}])
@pytest.mark.parametrize("others", [(), (backup(0, of="hourly"),)], ids=["a new cluster", "another schedule works"])
async def test_a_schedule_that_can_make_no_backup_raises_an_alert(
    wrong: Object, others: tuple[Object, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(METRICS, "clusters", {})
    hourly = make("BackupSchedule", "hourly", {"cluster": "orders", "cron": "0 * * * *"})
    there = Namespace(cluster(), schedule(**wrong), *others, *([hourly] if others else []))
    key = Key("ClusterBackups", "prod", "orders")
    await reconcile_cluster_backups(key, there.env())
    conditions = there.found["DatabaseCluster", "orders"]["status"]["conditions"]
    (said,) = (c for c in conditions if c["type"] == "BackupHealthy")
    assert (said["status"], said["reason"]) == ("False", "InvalidSchedule")
    assert "nightly" in said["message"]
    assert METRICS.clusters["prod", "orders"]["matriarch_backup_unhealthy"] == 1
    there.found["BackupSchedule", "nightly"]["spec"]["suspend"] = True
    await reconcile_cluster_backups(key, there.env())
    assert METRICS.clusters["prod", "orders"].get("matriarch_backup_unhealthy", 0) == 0


async def tended(there: Namespace, day: int, *, gaps: tuple[int, ...], newest: int) -> Object:
    """The store's status after a Job that finds these manifests to follow ones that are gone."""
    entry: Object = {}
    for minute in range(2):
        around = replace(await gather("prod", "orders", there.env()), now=NOW + timedelta(days=day, minutes=minute))
        (entry,) = (await store_maintenance.maintain_stores(there.env(), around)).stores
        there.found["DatabaseCluster", "orders"]["status"]["backup"] = {"stores": [entry]}
        if minute == 0:
            told = there.task().tend
            assert told is not None
            lost = tuple(f"{number} follows one that is gone." for number in gaps if number > told.expected.accepted)
            found = MaintenanceResult(backups=3, head=KnownManifest(id="abc", sha256="ab", sequence=newest), lost=lost)
            there.end_job(Result(ok=True, task="tend", reason=Reason.COMPLETED, message="Done.", tend=found))
    del there.found["Job", next(name for kind, name in there.found if kind == "Job")]
    return entry


async def test_a_loss_can_be_accepted_though_nothing_was_remembered_and_so_can_the_next() -> None:
    """As in a cluster that was adopted anew."""
    there = Namespace(cluster(), backup(0))
    notes = there.found["DatabaseCluster", "orders"]["metadata"].setdefault("annotations", {})
    first = await tended(there, 1, gaps=(7,), newest=8)
    notes[store_status.ACCEPT] = f"near@{first['lostSince']}"
    second = await tended(there, 2, gaps=(7, 9), newest=9)  # one more since somebody looked
    assert second["lost"] == ["9 follows one that is gone."]
    notes[store_status.ACCEPT] = f"near@{second['lostSince']}"
    assert "lost" not in await tended(there, 3, gaps=(7, 9), newest=9)


async def test_a_backup_that_no_image_is_there_for_leaves_the_cluster_s_report_alone() -> None:
    begun = backup(0, phase="Running", attempt=1, startedAt="2026-03-10T02:04:00Z")
    del begun["status"]["finishedAt"]
    there = Namespace(cluster(), begun)
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), there.env(image_for="16"))
    (ready,) = (c for c in there.found["Backup", "b0"]["status"]["conditions"] if c["type"] == "Ready")
    assert ready["reason"] == "JobRefused"
    assert "not 17" in ready["message"]
    assert there.found["DatabaseCluster", "orders"]["status"]["conditions"]


async def test_a_backup_that_lacks_a_secret_ends_though_others_of_its_cluster_are_made_meanwhile() -> None:
    waiting = make("Backup", "far", {"cluster": "orders"}, creationTimestamp=f"{NOW:%Y-%m-%dT%H:%M:%SZ}")
    there = Namespace(cluster(), waiting)
    phases = []
    env = there.env()
    clock = [NOW]
    env.now = lambda: clock[0]
    for _ in range(4):
        ended = clock[0] - timedelta(minutes=1)
        there.found["Backup", "b0"] = backup(0, finishedAt=f"{ended:%Y-%m-%dT%H:%M:%SZ}")
        await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), env)
        phases.append(there.found["Backup", "far"]["status"]["phase"])
        clock[0] += timedelta(minutes=30)
    assert phases == ["Pending", "Pending", "Pending", "Failed"]
    assert there.found["Backup", "far"]["status"]["error"]["reason"] == "MissingSecret"
    around = replace(await gather("prod", "orders", env), now=clock[0])
    assert backup_health._healthy(around).reason == "LastBackupFailed"


@pytest.mark.parametrize(
    ("where", "folder", "exposure"),
    [
        pytest.param("near", f"prod/orders-{SYSTEM}", 60.0, id="beside the archive"),
        pytest.param("near", "prod/orders-7000000000000000000", 86_400.0, id="of the system before a restore in place"),
        pytest.param("offsite", f"prod/orders-{SYSTEM}", 86_400.0, id="in another store"),
    ],
)
async def test_archived_wal_counts_only_with_a_base_that_lies_beside_it(
    where: str, folder: str, exposure: float
) -> None:
    base = backup(1, where=where, folder=folder, startedAt=f"{NOW - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}")
    base["spec"]["method"] = "physical"
    archiving = cluster("near", "offsite", walArchive={"store": "near"})
    since = {"reason": "Archiving", "lastTransitionTime": "2026-03-01T02:00:00Z"}
    archiving["status"]["conditions"] = [{"type": "ArchivingWal", "status": "True", **since}]
    around = await gather("prod", "orders", Namespace(archiving, base).env())
    assert objectives.evaluate_objectives(around).figures == {"matriarch_rpo_exposure_seconds": exposure}
    archiving["status"]["conditions"].append({"type": "WalContinuous", "status": "False", **since})
    around = await gather("prod", "orders", Namespace(archiving, base).env())
    assert objectives.evaluate_objectives(around).figures == {"matriarch_rpo_exposure_seconds": 86_400.0}


async def test_backups_in_a_store_that_lost_some_meet_no_objective() -> None:
    def begun(days_ago: int, where: str) -> Object:
        return backup(days_ago, where=where, startedAt=f"{NOW - timedelta(days=days_ago):%Y-%m-%dT%H:%M:%SZ}")

    found = cluster("near", "offsite")
    found["spec"]["objectives"] = {"rpo": "2d"}
    stores: list[Object] = [{"name": "near"}, {"name": "offsite"}]
    found["status"]["backup"] = {"stores": stores}
    there = Namespace(found, begun(1, "near"), begun(3, "offsite"))
    seen = objectives.evaluate_objectives(await gather("prod", "orders", there.env()))
    assert (seen.figures["matriarch_rpo_exposure_seconds"], seen.conditions[0].reason) == (86_400, "NotDrilled")
    stores[0]["lost"] = ["b1 is gone."]
    seen = objectives.evaluate_objectives(await gather("prod", "orders", there.env()))
    assert (seen.figures["matriarch_rpo_exposure_seconds"], seen.conditions[0].reason) == (3 * 86_400, "RpoMissed")
    assert "store near has lost data" in seen.conditions[0].message


async def test_the_figures_of_a_deleted_cluster_go(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(METRICS, "clusters", {})
    there = Namespace(cluster(), backup(0))
    woken = list[Key]()
    env = there.env()
    env.enqueue = lambda *key: woken.append(Key(*key))
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), env)
    assert list(METRICS.clusters) == [("prod", "orders")]
    del there.found["DatabaseCluster", "orders"]
    await reconcile_cluster(Key("DatabaseCluster", "prod", "orders"), env)
    for key in woken:
        await reconcile_cluster_backups(key, env)
    assert METRICS.clusters == {}


async def test_a_schedule_of_another_cluster_leaves_no_figures_under_the_old_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(METRICS, "schedules", {})
    there = Namespace(schedule())
    for name in ("orders", "billing"):
        there.found["BackupSchedule", "nightly"]["spec"]["cluster"] = name
        await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    assert list(METRICS.schedules) == [("prod", "billing", "nightly")]


@pytest.mark.parametrize(
    "change",
    [{"cron": "0 8 * * *"}, {"timeZone": "America/New_York"}, {"drill": {"cron": "30 4 * * *"}}],
)
async def test_another_cron_line_says_nothing_of_the_time_before_it(change: Object) -> None:
    """The backup of two o'clock is there, and at eleven somebody writes the line by which another was due since."""
    key = Key("BackupSchedule", "prod", "nightly")
    there = Namespace(cluster(), schedule(**OFTEN), backup(0))
    env = there.env()
    clock = [NOW]
    env.now = lambda: clock[0]
    await reconcile_schedule(key, env)
    clock[0] += timedelta(hours=9)
    there.found["BackupSchedule", "nightly"]["spec"] |= change
    for _ in range(2):
        assert await health(env) == ("True", "BackedUp")
        await reconcile_schedule(key, env)
    assert [name for kind, name in there.found if kind == "Backup"] == ["b0"]
    status = there.found["BackupSchedule", "nightly"]["status"]
    assert [c["reason"] for c in status["conditions"] if c["type"] == "Restorable"] == ["NotDrilled"]
    assert "active" not in status["drill"]
    clock[0] += timedelta(days=1)
    assert await health(env) == ("False", "Overdue"), "what is missed by the new line is"


async def test_what_was_due_while_a_schedule_was_suspended_is_not_overdue() -> None:
    there = Namespace(cluster(), schedule(suspend=True), backup(4))
    env = there.env()
    env.now = lambda: NOW + timedelta(hours=9)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), env)
    there.found["BackupSchedule", "nightly"]["spec"]["suspend"] = False
    for _ in range(2):
        assert await health(env) == ("True", "BackedUp")
        await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), env)


async def health(env: Any) -> tuple[str, str]:
    found = backup_health._healthy(await gather("prod", "orders", env))
    return found.status, found.reason
