"""Restores on a real API server: the steps, the refusals, and data that is replaced at most once."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import DatabaseResult
from matriarch.kube.client import Object
from tests.apiserver.backup_world import KEY_TEXT, S3, SYSTEM, Dying, World, backup_result, condition, failure
from tests.apiserver.backup_world import task as task_of
from tests.apiserver.jobs.restores import FILE, restored, source, states, verified


@pytest.mark.core
async def test_into_a_new_cluster_step_by_step(world: World) -> None:
    await source(world)
    overrides = {"instances": 1, "parameters": {"work_mem": "8MB"}}
    target = {"cluster": "again", "overrides": overrides, "postgresTablesInto": "reports"}
    await world.make("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": target})
    restore = await world.look("Restore", "back")
    assert states(restore) == {
        "check": "done", "verify": "running", "create-cluster": "pending", "wait-ready": "pending", "restore": "pending"
    }  # fmt: skip
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None, "made before the check"
    await verified(world, "back")
    made = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert made is not None
    assert made["spec"] == {
        "version": "17",
        "instances": 1,
        "storage": {"size": "1Gi"},
        "backup": {"stores": [S3]},
        "bootstrap": {"database": "shop", "owner": "keeper"},
        "parameters": {"work_mem": "8MB"},
    }
    assert await world.jobs("restore") == []
    await world.serve("again", ready=1)
    await world.serve_authority("again")
    restore = await world.look("Restore", "back")
    (job,) = await world.jobs("restore")
    assert job["spec"]["suspend"] is False
    assert "ttlSecondsAfterFinished" not in job["spec"]
    told = task_of(job)
    assert told.restore is not None
    assert (told.restore.mode, told.restore.renamed) == ("new", {"postgres": "reports"})
    assert told.restore.restore_id == restore["metadata"]["uid"]
    assert told.restore.manifest_sha256 == restore["status"]["checked"]["manifestSha256"]
    assert told.cluster.name == "orders"
    assert told.server is not None
    assert (told.server.hosts, told.server.user) == ((f"again-rw.{world.namespace}.svc",), "postgres")
    assert await world.kube.get("Secret", world.namespace, "again-restore-tls") is not None
    await world.look_backups("again")
    target = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert target is not None
    assert condition(target, "Restoring") == ("True", "RestoreInProgress")
    await world.finish(job, restored(restore["status"]["backupName"]))
    done = await world.look("Restore", "back")
    assert condition(done, "Complete") == ("True", "Complete")
    assert done["status"]["verification"] == {"tables": 8, "rows": 214_000, "differing": [], "amcheck": "ok"}
    asked = datetime.fromisoformat(done["metadata"]["creationTimestamp"])
    assert done["status"]["rpoSeconds"] == (asked - datetime(2026, 3, 1, 2, tzinfo=UTC)).total_seconds()
    assert 0 <= done["status"]["rtoSeconds"] < 240
    assert set(states(done).values()) == {"done"}
    assert all(step["startedAt"] <= step["finishedAt"] for step in done["status"]["steps"])
    assert await world.kube.get("Secret", world.namespace, "again-restore-tls") is None, "the superuser's key is left"
    target = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert target is not None
    assert condition(target, "Restoring") is None
    await world.look("Restore", "back")
    assert len(await world.jobs("restore")) == 1


async def test_from_a_store_alone_when_the_cluster_is_gone(world: World) -> None:
    await world.credentials()
    await world.make("Secret", "old-key", stringData={"key": KEY_TEXT})
    store = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}
    await world.make("Restore", "back", {"source": {"store": store}, "target": {"cluster": "again"}})
    restore = await world.look("Restore", "back")
    (job,) = await world.jobs("verify")
    told = task_of(job)
    assert told.store.s3 is not None
    assert told.store.s3.prefix == f"here/prod/orders-{SYSTEM}"
    assert (told.cluster.namespace, told.cluster.name, told.cluster.system_identifier) == ("prod", "orders", SYSTEM)
    restore = await verified(world, "back")
    assert restore["status"]["backupName"] == FILE
    made = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert made is not None
    assert made["spec"] == {
        "version": "17",
        "instances": 1,
        "storage": {"size": "2Gi"},
        "bootstrap": {"database": "shop", "owner": "keeper"},
    }


async def test_the_check_has_image_and_memory_as_the_new_cluster_will(world: World) -> None:
    """Its Pod would wait for ever in a namespace whose registry asks who pulls."""

    def given(job: Object) -> tuple[str, list[Object], str]:
        pod = job["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        return container["image"], pod["imagePullSecrets"], container["resources"]["limits"]["memory"]

    await world.credentials()
    settings = {"stores": [S3], "jobMemory": "2Gi"}
    await world.cluster(image="registry.here/postgres:17", imagePullSecrets=[{"name": "registry"}], backup=settings)
    await world.serve_authority("orders")
    await world.make("Backup", "good", {"cluster": "orders"})
    backup = await world.look("Backup", "good")
    (job,) = await world.jobs("backup")
    await world.finish(job, backup_result(backup["status"]["backupName"]))
    await world.look("Backup", "good")
    await world.make("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.look("Restore", "back")
    (job,) = await world.jobs("verify")
    assert given(job) == ("registry.here/postgres:17", [{"name": "registry"}], "2Gi")

    await world.make("Secret", "old-key", stringData={"key": KEY_TEXT})
    store = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}
    overrides = {"image": "there/postgres:17", "imagePullSecrets": [{"name": "new"}]}
    target = {"cluster": "other", "overrides": {**overrides, "backup": {"stores": [], "jobMemory": "3Gi"}}}
    await world.make("Restore", "lost", {"source": {"store": store}, "target": target})
    await world.look("Restore", "lost")
    jobs = [j for j in await world.jobs("verify") if j["metadata"]["name"] != job["metadata"]["name"]]
    assert [given(j) for j in jobs] == [("there/postgres:17", [{"name": "new"}], "3Gi")]


async def test_a_store_without_keys_needs_no_secret(world: World) -> None:
    """The Pods have a role of the cloud: of the backup's Job as of the Restore's."""
    bucket = {key: value for key, value in S3["s3"].items() if key != "credentials"}
    role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/backups"}
    await world.cluster(stores=[{"name": "offsite", "s3": bucket}], serviceAccountAnnotations=role)
    await world.serve_authority("orders")
    await world.make("Backup", "good", {"cluster": "orders"})
    backup = await world.look("Backup", "good")
    (job,) = await world.jobs("backup")
    pod = job["spec"]["template"]["spec"]
    assert "store" not in {volume["name"] for volume in pod["volumes"]}
    assert pod["serviceAccountName"] == "orders-backup"
    await world.finish(job, backup_result(backup["status"]["backupName"]))
    await world.look("Backup", "good")
    await world.make("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await verified(world, "back")
    made = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert made is not None
    assert made["spec"]["serviceAccountAnnotations"] == role


async def test_a_database_that_no_cluster_can_name(world: World) -> None:
    """PostgreSQL takes any name; the new cluster is made all the same, and the check's step says what it lacks."""
    await world.credentials()
    store = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}
    await world.make("Secret", "old-key", stringData={"key": KEY_TEXT})
    await world.make("Restore", "back", {"source": {"store": store}, "target": {"cluster": "again"}})
    await world.look("Restore", "back")
    (job,) = await world.jobs("verify")
    checked = backup_result(FILE, task="verify")
    assert checked.backup is not None
    databases = (DatabaseResult(name="orders 2024", owner="keeper", size=300_000_000),)
    await world.finish(job, replace(checked, backup=replace(checked.backup, databases=databases)))
    restore = await world.look("Restore", "back")
    said = next(s["message"] for s in restore["status"]["steps"] if s["name"] == "verify")
    assert "does not allow the database 'orders 2024'" in said
    made = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert made is not None
    assert made["spec"]["bootstrap"] == {"owner": "keeper"}


@pytest.mark.parametrize(
    ("case", "reason", "says"),
    [
        ("target exists", "TargetExists", "already exists"),
        ("volumes left", "TargetHasData", "PersistentVolumeClaim again-1 remains"),
        ("failed source", "BackupFailed", "cannot be restored"),
        ("no store for safety", "NoStore", "only after a safety backup"),
    ],
)
async def test_what_is_refused_changes_nothing(world: World, case: str, reason: str, says: str) -> None:
    await source(world)
    target = "again"
    in_place = {}
    backup = "good"
    if case == "target exists":
        target = "orders"
    elif case == "volumes left":
        await world.make(
            "PersistentVolumeClaim",
            "again-1",
            {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            metadata={"labels": {"matriarch.dev/cluster": "again"}},
        )
    elif case == "failed source":
        await world.make("Backup", "bad", {"cluster": "orders", "store": "nowhere"})
        await world.look("Backup", "bad")
        backup = "bad"
    elif case == "no store for safety":
        target = "plain"
        in_place = {"inPlace": {"confirm": "plain"}}
        await world.cluster("plain", stores=[])
    before = len(await world.jobs())
    spec = {"source": {"backup": {"name": backup}}, "target": {"cluster": target}, **in_place}
    await world.make("Restore", "back", spec)
    restore = await world.look("Restore", "back")
    assert restore["status"]["phase"] == "Failed"
    assert restore["status"]["error"]["reason"] == reason
    assert says in restore["status"]["error"]["message"]
    assert condition(restore, "Failed") == condition(restore, "Stalled") == ("True", reason)
    assert len(await world.jobs()) == before
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None


async def test_a_wrong_key_is_found_before_anything_is_made(world: World) -> None:
    await source(world)
    await world.make("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.look("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.refuse(job, failure("verify", Reason.WRONG_KEY, "It is encrypted with key ab, key cd was given."))
    restore = await world.look("Restore", "back")
    assert condition(restore, "Failed") == ("True", "WrongKey")
    assert restore["status"]["error"]["message"].endswith("Nothing was changed.")
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None


async def test_two_restores_into_one_name_the_first_one_wins(world: World) -> None:
    await source(world)
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}}
    await world.make("Restore", "a", spec)
    await world.look("Restore", "a")
    await world.make("Restore", "b", spec)
    second = await world.look("Restore", "b")
    assert condition(second, "Failed") == ("True", "AnotherRestore")
    assert (await world.look("Restore", "a"))["status"]["phase"] == "Running"


async def test_a_mistyped_source_gives_way_to_its_correction(world: World) -> None:
    await source(world)
    target = {"target": {"cluster": "again"}}
    await world.make("Restore", "a", {"source": {"backup": {"name": "godo"}}, **target})
    assert condition(await world.look("Restore", "a"), "Ready") == ("False", "MissingBackup")
    await world.make("Restore", "b", {"source": {"backup": {"name": "good"}}, **target})
    assert condition(await world.look("Restore", "b"), "Ready") == ("False", "AnotherRestore")
    assert condition(await world.look("Restore", "a"), "Failed") == ("True", "AnotherRestore")
    assert (await world.look("Restore", "b"))["status"]["phase"] == "Running"


async def test_a_restore_job_that_vanished_is_never_repeated(world: World) -> None:
    await source(world)
    await world.make("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await verified(world, "back")
    await world.serve("again")
    await world.serve_authority("again")
    await world.look("Restore", "back")
    (job,) = await world.jobs("restore")
    await world.kube.delete("Job", world.namespace, job["metadata"]["name"])
    restore = await world.look("Restore", "back")
    assert condition(restore, "Failed") == ("True", "JobVanished")
    assert await world.jobs("restore") == []
    await world.look("Restore", "back")
    assert await world.jobs("restore") == []


@pytest.mark.parametrize("dies_before", range(24))
async def test_a_controller_that_dies_before_any_of_its_writes_restores_once(world: World, dies_before: int) -> None:
    """Every write of the way is the last one of some controller; the Jobs that ran are counted by what was let go."""
    await source(world)
    await world.make("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    world.kube.changes = 0
    world.kube.dies_before = dies_before
    let_go: set[str] = set()
    for _ in range(16):
        with suppress(Dying):
            await world.look("Restore", "back")
        if world.kube.dies_before is not None and world.kube.changes >= world.kube.dies_before:
            world.kube.dies_before = None
            world.forget()
        spared, world.kube.dies_before = world.kube.dies_before, None  # the others of this world do not die with it
        for purpose in ("verify", "restore"):
            for job in await world.jobs(purpose):
                if not job["spec"]["suspend"] and not job.get("status", {}).get("conditions"):
                    if purpose == "restore":
                        let_go.add(job["metadata"]["uid"])
                    name = task_of(job)
                    told = name.verify.backup if name.verify else name.restore.backup if name.restore else ""
                    ended = backup_result(told, task="verify") if purpose == "verify" else restored(told)
                    await world.finish(job, ended)
        if await world.kube.get("DatabaseCluster", world.namespace, "again") is not None:
            await world.serve("again")
            if await world.kube.get("Secret", world.namespace, "again-ca") is None:
                await world.serve_authority("again")
        world.kube.dies_before = spared
    restore = await world.kube.get("Restore", world.namespace, "back")
    assert restore is not None
    assert restore["status"]["phase"] == "Complete"
    assert len(let_go) == 1
    assert await world.kube.get("Secret", world.namespace, "again-restore-tls") is None
