"""Backup health of clusters and schedules: overdue, lost and missing backups, objectives and metrics."""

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
from matriarch.decide.backup import objectives as decide_objectives
from matriarch.decide.health.cluster import assess_cluster
from matriarch.jobs.result import MaintenanceResult, Result
from matriarch.kube.client import Object
from matriarch.repository.spec import KnownManifest
from tests.unit.support.backups_namespace import (
    NOW,
    OFTEN,
    SYSTEM,
    Namespace,
    backup,
    cluster,
    key_secret,
    make_resource,
    schedule,
)


@pytest.mark.parametrize(
    ("manual_store", "has_failed", "healthy"),
    [
        ("near", False, ("False", "Overdue")),
        ("near", True, ("False", "LastBackupFailed")),
        ("offsite", True, ("True", "BackedUp")),
    ],
)
async def test_manual_backup_replaces_scheduled_one_only_in_same_store(
    manual_store: str, has_failed: bool, healthy: tuple[str, str]
) -> None:
    later = NOW + timedelta(hours=3)
    failed = [backup(0, where="offsite", phase="Failed")] if has_failed else []
    manual = backup(0, of=None, where=manual_store, finishedAt=f"{later:%Y-%m-%dT%H:%M:%SZ}")
    manual["metadata"]["name"] = "by-ci"
    namespace = Namespace(
        cluster("near", "offsite"), schedule(store="offsite"), backup(1, where="offsite"), *failed, manual
    )
    snapshot = replace(await gather("prod", "orders", namespace.env()), now=later)
    found = backup_health._healthy_condition(snapshot)
    assert (found.status, found.reason) == healthy


@pytest.mark.parametrize(
    ("system", "of", "healthy"),
    [
        (SYSTEM, "nightly", ("True", "BackedUp")),
        ("7999", "nightly", ("Unknown", "NoBackupYet")),
        ("7999", None, ("False", "NoBackup")),
        (None, None, ("False", "NoBackup")),
    ],
)
async def test_backups_of_deleted_cluster_with_same_name_do_not_count(
    system: str | None, of: str | None, healthy: tuple[str, str]
) -> None:
    """They do count if the new cluster adopted the old one's data."""
    new = cluster()
    new["metadata"]["creationTimestamp"] = f"{NOW - timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}"
    new["status"]["systemIdentifier"] = system
    before = backup(1, of=of, finishedAt=f"{NOW - timedelta(hours=2):%Y-%m-%dT%H:%M:%SZ}")
    before["status"]["startedAt"] = before["status"]["finishedAt"]
    namespace = Namespace(new, before, *([schedule()] if of else []))
    assert await health(namespace.env()) == healthy
    assert exposure_of(await gather("prod", "orders", namespace.env())) == (2 * 3600 if system == SYSTEM else None)


@pytest.mark.parametrize("wrong", [{"timeZone": "Europe/Berln"}, {"cron": "0 0 30 2 *"}, {"cron": "0 0 31 2/12 *"}])
@pytest.mark.parametrize("others", [(), (backup(0, of="hourly"),)], ids=["a new cluster", "another schedule works"])
async def test_a_schedule_that_can_make_no_backup_raises_an_alert(
    wrong: Object, others: tuple[Object, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(METRICS, "clusters", {})
    hourly = make_resource("BackupSchedule", "hourly", {"cluster": "orders", "cron": "0 * * * *"})
    namespace = Namespace(cluster(), key_secret(), schedule(**wrong), *others, *([hourly] if others else []))
    key = Key("ClusterBackups", "prod", "orders")
    await reconcile_cluster_backups(key, namespace.env())
    conditions = namespace.found["DatabaseCluster", "orders"]["status"]["conditions"]
    (condition,) = (c for c in conditions if c["type"] == "BackupHealthy")
    assert (condition["status"], condition["reason"]) == ("False", "InvalidSchedule")
    assert "nightly" in condition["message"]
    assert METRICS.clusters["prod", "orders"]["matriarch_backup_unhealthy"] == 1
    namespace.found["BackupSchedule", "nightly"]["spec"]["suspend"] = True
    await reconcile_cluster_backups(key, namespace.env())
    assert METRICS.clusters["prod", "orders"].get("matriarch_backup_unhealthy", 0) == 0


async def test_the_metric_is_the_age_of_the_stated_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(METRICS, "clusters", {})
    by_hand = backup(1, of=None, startedAt=f"{NOW - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}")
    namespace = Namespace(cluster(), key_secret(), by_hand)
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), namespace.env())
    assessment = assess_cluster(namespace.found["DatabaseCluster", "orders"], NOW)
    assert METRICS.clusters["prod", "orders"]["matriarch_rpo_exposure_seconds"] == assessment.loss_seconds == 86_400
    assert "NotScheduled" in [advice.reason for advice in assessment.advice]


async def maintain_store(namespace: Namespace, day: int, *, gaps: tuple[int, ...], newest: int) -> Object:
    """Return the store's status after a maintenance Job finds that the predecessors of `gaps` are missing."""
    entry: Object = {}
    for minute in range(2):
        snapshot = replace(
            await gather("prod", "orders", namespace.env()), now=NOW + timedelta(days=day, minutes=minute)
        )
        (entry,) = (await store_maintenance.maintain_stores(namespace.env(), snapshot)).stores
        namespace.found["DatabaseCluster", "orders"]["status"]["backup"] = {"stores": [entry]}
        if minute == 0:
            task = namespace.task().tend
            assert task is not None
            lost = tuple(f"{number} follows one that is gone." for number in gaps if number > task.expected.accepted)
            found = MaintenanceResult(backups=3, head=KnownManifest(id="abc", sha256="ab", sequence=newest), lost=lost)
            namespace.end_job(Result(ok=True, task="tend", reason=Reason.COMPLETED, message="Done.", tend=found))
    del namespace.found["Job", next(name for kind, name in namespace.found if kind == "Job")]
    return entry


async def test_successive_losses_can_be_accepted_without_earlier_status() -> None:
    """A newly adopted cluster has no earlier store status."""
    namespace = Namespace(cluster(), backup(0))
    annotations = namespace.found["DatabaseCluster", "orders"]["metadata"].setdefault("annotations", {})
    first = await maintain_store(namespace, 1, gaps=(7,), newest=8)
    annotations[store_status.ACCEPT] = f"near@{first['lostSince']}"
    second = await maintain_store(namespace, 2, gaps=(7, 9), newest=9)  # another loss after the first was accepted
    assert second["lost"] == ["9 follows one that is gone."]
    annotations[store_status.ACCEPT] = f"near@{second['lostSince']}"
    assert "lost" not in await maintain_store(namespace, 3, gaps=(7, 9), newest=9)


async def test_backup_without_image_does_not_block_cluster_status() -> None:
    begun = backup(0, phase="Running", attempt=1, startedAt="2026-03-10T02:04:00Z")
    del begun["status"]["finishedAt"]
    namespace = Namespace(cluster(), begun)
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), namespace.env(image_for="16"))
    (ready,) = (c for c in namespace.found["Backup", "b0"]["status"]["conditions"] if c["type"] == "Ready")
    assert ready["reason"] == "JobRefused"
    assert "not 17" in ready["message"]
    assert namespace.found["DatabaseCluster", "orders"]["status"]["conditions"]


async def test_backup_with_missing_secret_fails_even_while_others_succeed() -> None:
    waiting = make_resource("Backup", "far", {"cluster": "orders"}, creationTimestamp=f"{NOW:%Y-%m-%dT%H:%M:%SZ}")
    namespace = Namespace(cluster(), waiting)
    phases = []
    env = namespace.env()
    clock = [NOW]
    env.now = lambda: clock[0]
    for _ in range(4):
        ended = clock[0] - timedelta(minutes=1)
        namespace.found["Backup", "b0"] = backup(0, finishedAt=f"{ended:%Y-%m-%dT%H:%M:%SZ}")
        await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), env)
        phases.append(namespace.found["Backup", "far"]["status"]["phase"])
        clock[0] += timedelta(minutes=30)
    assert phases == ["Pending", "Pending", "Pending", "Failed"]
    assert namespace.found["Backup", "far"]["status"]["error"]["reason"] == "MissingSecret"
    snapshot = replace(await gather("prod", "orders", env), now=clock[0])
    assert backup_health._healthy_condition(snapshot).reason == "LastBackupFailed"


@pytest.mark.parametrize(
    ("where", "folder", "exposure"),
    [
        pytest.param("near", f"prod/orders-{SYSTEM}", 60.0, id="beside the archive"),
        pytest.param("near", "prod/orders-7000000000000000000", 86_400.0, id="of the system before a restore in place"),
        pytest.param("offsite", f"prod/orders-{SYSTEM}", 86_400.0, id="in another store"),
    ],
)
async def test_archived_wal_counts_only_with_base_backup_in_same_folder(
    where: str, folder: str, exposure: float
) -> None:
    base = backup(1, where=where, folder=folder, startedAt=f"{NOW - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}")
    base["spec"]["method"] = "physical"
    archiving = cluster("near", "offsite", walArchive={"store": "near"})
    since = {"reason": "Archiving", "lastTransitionTime": "2026-03-01T02:00:00Z"}
    archiving["status"]["conditions"] = [{"type": "ArchivingWal", "status": "True", **since}]
    snapshot = await gather("prod", "orders", Namespace(archiving, base).env())
    assert exposure_of(snapshot) == exposure
    archiving["status"]["conditions"].append({"type": "WalContinuous", "status": "False", **since})
    snapshot = await gather("prod", "orders", Namespace(archiving, base).env())
    assert exposure_of(snapshot) == 86_400.0


async def test_backups_in_a_store_that_lost_some_meet_no_objective() -> None:
    def begun(days_ago: int, where: str) -> Object:
        return backup(days_ago, where=where, startedAt=f"{NOW - timedelta(days=days_ago):%Y-%m-%dT%H:%M:%SZ}")

    found = cluster("near", "offsite")
    found["spec"]["objectives"] = {"rpo": "2d"}
    stores: list[Object] = [{"name": "near"}, {"name": "offsite"}]
    found["status"]["backup"] = {"stores": stores}
    namespace = Namespace(found, begun(1, "near"), begun(3, "offsite"))
    snapshot = await gather("prod", "orders", namespace.env())
    seen = objectives.evaluate_objectives(snapshot)
    assert (exposure_of(snapshot), seen.conditions[0].reason) == (86_400, "NotDrilled")
    stores[0]["lost"] = ["b1 is gone."]
    snapshot = await gather("prod", "orders", namespace.env())
    seen = objectives.evaluate_objectives(snapshot)
    assert (exposure_of(snapshot), seen.conditions[0].reason) == (3 * 86_400, "RpoMissed")
    assert "store near has lost data" in seen.conditions[0].message


async def test_metrics_of_deleted_cluster_are_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(METRICS, "clusters", {})
    namespace = Namespace(cluster(), backup(0))
    queued = list[Key]()
    env = namespace.env()
    env.enqueue = lambda *key: queued.append(Key(*key))
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), env)
    assert list(METRICS.clusters) == [("prod", "orders")]
    del namespace.found["DatabaseCluster", "orders"]
    await reconcile_cluster(Key("DatabaseCluster", "prod", "orders"), env)
    for key in queued:
        await reconcile_cluster_backups(key, env)
    assert METRICS.clusters == {}


async def test_retargeted_schedule_leaves_no_metrics_for_old_cluster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(METRICS, "schedules", {})
    namespace = Namespace(schedule())
    for name in ("orders", "billing"):
        namespace.found["BackupSchedule", "nightly"]["spec"]["cluster"] = name
        await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    assert list(METRICS.schedules) == [("prod", "billing", "nightly")]


@pytest.mark.parametrize(
    "change",
    [{"cron": "0 8 * * *"}, {"timeZone": "America/New_York"}, {"drill": {"cron": "30 4 * * *"}}],
)
async def test_schedule_change_is_not_retroactive(change: Object) -> None:
    """The 02:00 backup exists. At 11:00 the schedule changes to one that would have had a run in between."""
    key = Key("BackupSchedule", "prod", "nightly")
    namespace = Namespace(cluster(), schedule(**OFTEN), backup(0))
    env = namespace.env()
    clock = [NOW]
    env.now = lambda: clock[0]
    await reconcile_schedule(key, env)
    clock[0] += timedelta(hours=9)
    namespace.found["BackupSchedule", "nightly"]["spec"] |= change
    for _ in range(2):
        assert await health(env) == ("True", "BackedUp")
        await reconcile_schedule(key, env)
    assert [name for kind, name in namespace.found if kind == "Backup"] == ["b0"]
    status = namespace.found["BackupSchedule", "nightly"]["status"]
    assert [c["reason"] for c in status["conditions"] if c["type"] == "Restorable"] == ["NotDrilled"]
    assert "active" not in status["drill"]
    clock[0] += timedelta(days=1)
    assert await health(env) == ("False", "Overdue"), "runs missed after the change are overdue"


async def test_runs_due_during_suspension_are_not_overdue() -> None:
    namespace = Namespace(cluster(), schedule(suspend=True), backup(4))
    env = namespace.env()
    env.now = lambda: NOW + timedelta(hours=9)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), env)
    namespace.found["BackupSchedule", "nightly"]["spec"]["suspend"] = False
    for _ in range(2):
        assert await health(env) == ("True", "BackedUp")
        await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), env)


def exposure_of(context):
    return decide_objectives.exposure(objectives.objective_facts(context))


async def health(env: Any) -> tuple[str, str]:
    found = backup_health._healthy_condition(await gather("prod", "orders", env))
    return found.status, found.reason
