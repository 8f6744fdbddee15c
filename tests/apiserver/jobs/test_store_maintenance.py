"""Store maintenance Jobs on a real API server: their timing, credentials and status, and detection of data loss."""

from __future__ import annotations

import itertools
import json
from dataclasses import replace

import pytest

from matriarch.common.reasons import Reason
from matriarch.decide.objects import parse_time
from matriarch.jobs.result import GapResult, Result
from matriarch.jobs.spec import PINS_VARIABLE
from matriarch.repository.spec import KnownManifest
from tests.apiserver.backup_world import SHA, ControllerCrash, World, backup_result, status_and_reason, task_of
from tests.apiserver.jobs.store_checks import (
    DAY,
    HOUR,
    SEGMENT,
    STORE,
    create_archiving_cluster,
    maintenance_result,
    reconcile_store,
    wal_expiry_result,
)


@pytest.mark.core
async def test_job_runs_after_a_backup_with_delete_credentials_and_later_deletes_marked_wal(world: World) -> None:
    backup = await create_archiving_cluster(world, recoveryWindowDays=7)
    cluster, store = await reconcile_store(world)
    (job,) = await world.jobs("tend")
    assert status_and_reason(cluster, "WalExpiry") == ("Unknown", "NotYetRun")
    job_task = task_of(job)
    assert job_task.tend is not None
    assert (job_task.tend.wal, job_task.tend.window_days, job_task.tend.delete, job_task.tend.sweep) == (
        True,
        7,
        True,
        True,
    )
    assert [b.sha256 for b in job_task.tend.expected.backups] == [backup["status"]["manifestSha256"]]
    pod = job["spec"]["template"]["spec"]
    assert pod["containers"][0]["command"] == ["python", "-m", "matriarch.backup.job"]
    sources = [s["secret"]["name"] for v in pod["volumes"] if v["name"] == "store" for s in v["projected"]["sources"]]
    assert sources == ["s3-delete"]
    assert pod["automountServiceAccountToken"] is False or "serviceAccountName" in pod
    (backup_job,) = await world.jobs("backup")
    assert "s3-delete" not in str(backup_job), "the backup Pod must not get the delete credentials"
    backup_task = task_of(backup_job).backup
    assert backup_task is not None
    assert not backup_task.sweep

    next_run = world.env.now().timestamp() + HOUR
    at = f"{world.env.now().fromtimestamp(next_run, world.env.now().tzinfo):%Y-%m-%dT%H:%M:%S.000Z}"
    await world.complete_job(job, maintenance_result(wal=wal_expiry_result(again=at)))
    cluster, store = await reconcile_store(world)
    assert (store["sequence"], store["newestSegment"], store["backups"]) == (1, SEGMENT, 1)
    assert (store["wal"]["goingFiles"], store["wal"]["keptFor"]) == (7, "backup abc")
    assert status_and_reason(cluster, "StoreIntact") == ("True", "Intact")
    assert status_and_reason(cluster, "WalExpiry") == ("True", "Expiring")
    assert len(await world.jobs("tend")) == 1
    world.env.clock_offset.seconds += HOUR + 2
    await reconcile_store(world)
    second = next(j for j in await world.jobs("tend") if j["metadata"]["name"] != job["metadata"]["name"])
    job_task = task_of(second)
    assert job_task.tend is not None
    assert job_task.tend.expected.head == KnownManifest(id="abc", sha256=SHA, sequence=1)
    assert job_task.tend.expected.wal == SEGMENT
    await world.complete_job(
        second, maintenance_result(wal=wal_expiry_result(step="Delete", going=0, deleted=7, deleted_bytes=700))
    )
    _, store = await reconcile_store(world)
    assert (store["wal"]["deletedFiles"], store["wal"]["goingFiles"]) == (7, 0)
    await reconcile_store(world)
    assert len(await world.jobs("tend")) == 2
    world.env.clock_offset.seconds += DAY
    await reconcile_store(world)
    assert len(await world.jobs("tend")) == 3, "daily"


async def test_manual_expiry_deletes_nothing(world: World) -> None:
    await create_archiving_cluster(world, expiry="Manual")
    await reconcile_store(world)
    (job,) = await world.jobs("tend")
    job_task = task_of(job).tend
    assert job_task is not None
    assert (job_task.wal, job_task.delete) == (True, False)
    await world.complete_job(job, maintenance_result())
    cluster, _ = await reconcile_store(world)
    assert status_and_reason(cluster, "WalExpiry") == ("True", "ByHand")


async def test_replaced_key_is_reported_until_all_backups_can_be_decrypted(world: World) -> None:
    await create_archiving_cluster(world)
    await reconcile_store(world)
    (first,) = await world.jobs("tend")
    await world.complete_job(first, maintenance_result(other_keys={"aaaaaaaaaaaaaaaa": 3}))
    cluster, store = await reconcile_store(world)
    assert store["otherKeys"] == [{"keyId": "aaaaaaaaaaaaaaaa", "backups": 3}]
    assert status_and_reason(cluster, "BackupKeysPresent") == ("False", "KeyReplaced")
    world.env.clock_offset.seconds += DAY
    await reconcile_store(world)
    await world.complete_job((await world.jobs("tend"))[-1], maintenance_result())
    cluster, store = await reconcile_store(world)
    assert "otherKeys" not in store
    assert "BackupKeysPresent" not in {c["type"] for c in cluster["status"]["conditions"]}


async def test_data_loss_is_reported_until_an_administrator_accepts_the_store(world: World) -> None:
    await create_archiving_cluster(world)
    await reconcile_store(world)
    (first,) = await world.jobs("tend")
    await world.complete_job(first, maintenance_result())
    await reconcile_store(world)
    world.env.clock_offset.seconds += DAY
    await reconcile_store(world)
    second = (await world.jobs("tend"))[-1]
    loss_message = "Backup abc was the newest here and is gone without a trace."
    await world.complete_job(
        second,
        maintenance_result(
            backups=0, head=None, lost=(loss_message,), wal=wal_expiry_result(frozen=loss_message, newest=None)
        ),
    )
    cluster, store = await reconcile_store(world)
    assert status_and_reason(cluster, "StoreIntact") == ("False", "BackupsLost")
    assert (store["lost"], store["sequence"], store["newestSegment"]) == ([loss_message], 1, SEGMENT)
    message = next(c["message"] for c in cluster["status"]["conditions"] if c["type"] == "StoreIntact")
    assert loss_message in message
    assert f"matriarch.dev/accept-store=offsite@{store['lostSince']}" in message
    await reconcile_store(world)
    assert len(await world.jobs("tend")) == 2, "the Job must not be repeated immediately"

    annotations = {"metadata": {"annotations": {"matriarch.dev/accept-store": f"offsite@{store['lostSince']}"}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", annotations)
    await reconcile_store(world)
    third = (await world.jobs("tend"))[-1]
    job_task = task_of(third).tend
    assert job_task is not None
    assert (job_task.expected.head, job_task.expected.wal, job_task.expected.backups, job_task.expected.accepted) == (
        None,
        None,
        (),
        1,
    )
    await world.complete_job(third, maintenance_result(backups=0, head=None, wal=wal_expiry_result(newest=None)))
    cluster, store = await reconcile_store(world)
    assert status_and_reason(cluster, "StoreIntact") == ("True", "Intact")
    assert "lost" not in store
    await reconcile_store(world)
    assert len(await world.jobs("tend")) == 3


async def test_wal_gap_is_reported_and_checked_hourly_until_a_backup_follows_it(world: World) -> None:
    await create_archiving_cluster(world)
    await reconcile_store(world)
    gap = GapResult(since="2026-03-01T14:05:00.000Z", until=None, lacking="000000010000000000000007 is missing.")
    await world.complete_job((await world.jobs("tend"))[-1], maintenance_result(wal=wal_expiry_result(gaps=(gap,))))
    cluster, _ = await reconcile_store(world)
    assert status_and_reason(cluster, "WalContinuous") == ("False", "WalGap")
    message = next(c["message"] for c in cluster["status"]["conditions"] if c["type"] == "WalContinuous")
    assert "after 2026-03-01T14:05:00Z cannot be restored" in message
    assert "000000010000000000000007 is missing. Take a physical backup now" in message
    assert len(await world.jobs("tend")) == 1
    world.env.clock_offset.seconds += HOUR + 2
    await reconcile_store(world)
    assert len(await world.jobs("tend")) == 2
    gap = replace(gap, until="2026-03-01T15:00:00.000Z")
    await world.complete_job((await world.jobs("tend"))[-1], maintenance_result(wal=wal_expiry_result(gaps=(gap,))))
    cluster, _ = await reconcile_store(world)
    assert status_and_reason(cluster, "WalContinuous") == ("True", "EarlierGap")
    world.env.clock_offset.seconds += HOUR + 2
    await reconcile_store(world)
    assert len(await world.jobs("tend")) == 2


async def test_archive_is_reported_as_continuous_only_after_a_check(world: World) -> None:
    await create_archiving_cluster(world)
    for wal_result, expected in (
        (wal_expiry_result(gaps=None), None),  # by a Job of an older image
        (wal_expiry_result(gaps=()), ("True", "NoGap")),
        (wal_expiry_result(gaps=None, unsure="There is no good physical backup."), ("Unknown", "NotKnown")),
        (wal_expiry_result(gaps=()), ("True", "NoGap")),
        (None, None),  # the store was emptied
    ):
        await reconcile_store(world)
        await world.complete_job((await world.jobs("tend"))[-1], maintenance_result(wal=wal_result))
        cluster, _ = await reconcile_store(world)
        conditions = {c["type"]: (c["status"], c["reason"]) for c in cluster["status"]["conditions"]}
        assert conditions.get("WalContinuous") == expected
        world.env.clock_offset.seconds += DAY


async def test_expiry_that_stays_frozen_for_days_is_reported(world: World) -> None:
    await create_archiving_cluster(world)
    for day in range(5):
        await reconcile_store(world)
        await world.complete_job(
            (await world.jobs("tend"))[-1], maintenance_result(wal=wal_expiry_result(frozen="A manifest is damaged."))
        )
        cluster, store = await reconcile_store(world)
        assert status_and_reason(cluster, "WalExpiry") == (("True", "Waiting") if day < 3 else ("False", "Frozen"))
        world.env.clock_offset.seconds += DAY
    since = parse_time(store["wal"]["frozenSince"])
    assert since is not None
    assert (world.env.now() - since).total_seconds() > 4 * DAY


async def test_failed_job_is_retried_with_backoff(world: World) -> None:
    await create_archiving_cluster(world)
    refused = Result(ok=False, task="tend", reason=Reason.CREDENTIALS_REFUSED, message="The credentials may not.")
    for failures in (1, 2, 3):
        await reconcile_store(world)
        assert len(await world.jobs("tend")) == failures
        await world.fail_job((await world.jobs("tend"))[-1], refused)
        cluster, store = await reconcile_store(world)
        assert (store["failures"], store["error"]) == (failures, refused.message)
        assert status_and_reason(cluster, "StoreIntact") == ("Unknown", "NotChecked")
        await reconcile_store(world)
        assert len(await world.jobs("tend")) == failures
        world.env.clock_offset.seconds += HOUR
    assert status_and_reason(cluster, "WalExpiry") == ("False", "ExpiryFailed")


async def test_controller_crash_before_any_write_yields_one_job_per_run(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster(stores=[STORE], backup={"stores": [STORE], "walArchive": {"store": "offsite"}})
    await world.create("Backup", "first", {"cluster": "orders"})
    backup = await world.reconcile("Backup", "first")
    await world.complete_job((await world.jobs("backup"))[0], backup_result(backup["status"]["backupName"]))
    for number in itertools.count():
        world.kube.changes = 0
        world.kube.crash_before = number
        try:
            await world.reconcile("Backup", "first")
            await reconcile_store(world)
        except ControllerCrash:
            world.restart_controller()
            continue
        finally:
            world.kube.crash_before = None
        break
    assert number > 1, "the controller never crashed"
    (job,) = await world.jobs("tend")
    _, store = await reconcile_store(world)
    assert store["run"] == 1
    await world.complete_job(job, maintenance_result())
    _, store = await reconcile_store(world)
    assert store["finishedAt"]


@pytest.mark.parametrize("field", ["bucket", "prefix"])
async def test_changing_the_store_location_resets_its_status(world: World, field: str) -> None:
    await create_archiving_cluster(world)
    await reconcile_store(world)
    await world.complete_job((await world.jobs("tend"))[0], maintenance_result())
    _, store = await reconcile_store(world)
    assert store["manifestSha256"] == SHA
    moved = {**STORE, "s3": {**STORE["s3"], field: "another"}}
    patch = {"spec": {"backup": {"stores": [moved], "walArchive": {"store": "offsite"}}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", patch)
    _, store = await reconcile_store(world)
    assert "manifestSha256" not in store
    assert "another" in store["place"]
    jobs = await world.jobs("tend")
    assert len(jobs) == 1, "the new location has no backups to maintain"


async def test_each_change_of_the_pins_starts_one_job_that_carries_them(world: World) -> None:
    backup = await create_archiving_cluster(world)
    finished: set[str] = set()

    async def finish_next_job() -> list[str]:
        await reconcile_store(world)
        (job,) = [job for job in await world.jobs("tend") if job["metadata"]["name"] not in finished]
        finished.add(job["metadata"]["name"])
        await world.complete_job(job, maintenance_result())
        await reconcile_store(world)
        assert {job["metadata"]["name"] for job in await world.jobs("tend")} <= finished
        variables = job["spec"]["template"]["spec"]["containers"][0]["env"]
        return json.loads(next((v["value"] for v in variables if v["name"] == PINS_VARIABLE), "[]"))

    assert await finish_next_job() == []
    for label, pinned in (("true", [backup["status"]["id"]]), (None, [])):
        change = {"metadata": {"labels": {"matriarch.dev/pinned": label}}}
        await world.kube.patch("Backup", world.namespace, "first", change)
        assert await finish_next_job() == pinned
