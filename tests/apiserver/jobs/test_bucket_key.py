"""A bucket never gets its first backup under a key that only the operator holds. Runs on a real API server."""

from __future__ import annotations

import base64
import json
import os
import shlex
import subprocess
from pathlib import Path

import pytest

from dev.clients.kubectl import kubectl_command
from matriarch.controller.backup.encryption_key import KEY_ID
from matriarch.decide.backup.encryption import SAVED, key_command
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.objects import condition_of
from matriarch.kube.client import Object
from matriarch.resources.config import KEY as CONFIG
from matriarch.resources.jobs.job import labels
from tests.apiserver.backup_world import KEY_TEXT, S3, World, backup_result, start_backup, status_and_reason
from tests.apiserver.jobs.restores import complete_verify_job
from tests.apiserver.sqlite_world import create_sqlite_cluster, reconcile, require_object
from tests.unit.cli.support import matriarch

SECRET = "orders-backup-key"
DISK: Object = {"name": "disk", "local": {"size": "1Gi"}}
POSTGRESQL: Object = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}}
KINDS = {
    "postgresql": POSTGRESQL,
    "sqlite": {"engine": "sqlite", "storage": {"size": "1Gi"}},
    "multi-primary": {**POSTGRESQL, "replication": {"mode": "multi-primary"}},
}


async def settle(world: World, name: str = "orders") -> Object:
    for _ in range(2):
        await reconcile(world, name)
        await world.reconcile_backups(name)
    return await require_object(world, "DatabaseCluster", name)


async def report_backups(world: World, name: str = "orders") -> Object:
    for _ in range(2):
        await world.reconcile_backups(name)
    return await require_object(world, "DatabaseCluster", name)


async def change(world: World, name: str = "orders", **spec: Object) -> None:
    await world.kube.patch("DatabaseCluster", world.namespace, name, {"spec": spec})


async def mark_saved(world: World) -> None:
    await world.kube.patch("Secret", world.namespace, SECRET, {"metadata": {"annotations": {SAVED: "true"}}})


async def create_key_of_earlier_release(world: World, cluster: str = "orders") -> None:
    metadata = {"labels": labels(cluster, "key"), "annotations": {KEY_ID: "0123456789abcdef"}}
    await world.create("Secret", f"{cluster}-backup-key", metadata=metadata, stringData={"key": KEY_TEXT})


async def back_up(world: World, name: str = "good", **spec: object) -> Object:
    backup, job = await start_backup(world, name, **spec)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    return await world.reconcile("Backup", name)


def critical_reasons(world: World, cluster: Object) -> set[str]:
    problems = assess_cluster(cluster, world.env.now()).problems
    return {problem.reason for problem in problems if (problem.severity, problem.area) == ("critical", "backups")}


def run_named_command(world: World, message: str, folder: Path) -> None:
    command = message.partition("outside Kubernetes: ")[2]
    script = f'kubectl() {{ command {shlex.join(kubectl_command())} "$@"; }}; {command}'
    environment = {**os.environ, "KUBECONFIG": str(world.kubectl.kubeconfig)}
    subprocess.run(["sh", "-c", script], cwd=folder, env=environment, check=True, timeout=60)


@pytest.mark.parametrize("kind", KINDS)
async def test_new_cluster_waits_until_the_named_command_has_run(world: World, kind: str, tmp_path: Path) -> None:
    await world.create_store_secret()
    await world.create("DatabaseCluster", "orders", {**KINDS[kind], "backup": {"stores": [DISK, S3]}})
    cluster = await settle(world)
    assert (cluster["status"]["phase"], status_and_reason(cluster, "Stalled")) == ("KeyMissing", ("True", "KeyMissing"))
    assert critical_reasons(world, cluster) == {"KeyMissing"}
    assert [secret["metadata"]["name"] for secret in await world.kube.list("Secret", world.namespace)] == ["s3"]
    assert await world.kube.list("Pod", world.namespace) == []

    message = condition_of(cluster, "Stalled")["message"]
    run_named_command(world, message, tmp_path)
    file = tmp_path / "orders-backup.key"
    key = file.read_bytes()
    assert file.stat().st_mode & 0o077 == 0
    cluster = await settle(world)
    assert status_and_reason(cluster, "Stalled") is None
    assert status_and_reason(cluster, "BackupKeySaved") is None
    assert "KeyMissing" not in critical_reasons(world, cluster)

    # After the namespace was lost, the same command must bring back the same key.
    await world.kube.delete("Secret", world.namespace, SECRET)
    run_named_command(world, message, tmp_path)
    assert base64.b64decode((await require_object(world, "Secret", SECRET))["data"]["key"]) == key


async def test_new_cluster_continues_once_its_key_is_named(world: World) -> None:
    await world.create_store_secret()
    await world.create("DatabaseCluster", "orders", {**POSTGRESQL, "backup": {"stores": [S3]}})
    await settle(world)
    for command in ("status", "doctor"):
        result = matriarch(command, "orders", "-n", world.namespace, KUBECONFIG=str(world.kubectl.kubeconfig))
        assert result.returncode == 1
        assert key_command(SECRET, namespace=world.namespace) in result.stdout
    await change(world, backup={"encryption": {"keySecret": {"name": "mine"}}})
    assert status_and_reason(await settle(world), "Ready") == ("False", "MissingSecret")
    assert await world.kube.get("ServiceAccount", world.namespace, "orders-backup") is None
    await world.create("Secret", "mine", stringData={"key": KEY_TEXT})
    await settle(world)
    assert await world.kube.get("ServiceAccount", world.namespace, "orders-backup") is not None


async def test_running_cluster_archives_no_wal_until_it_has_a_key(world: World) -> None:
    async def archives() -> bool:
        await settle(world)
        return "archive" in json.loads((await require_object(world, "ConfigMap", "orders-config"))["data"][CONFIG])

    await world.create_store_secret()
    await world.create("DatabaseCluster", "orders", POSTGRESQL)
    await settle(world)
    await change(world, backup={"stores": [S3], "walArchive": {}})
    assert not await archives()
    cluster = await settle(world)
    assert status_and_reason(cluster, "Stalled") is None
    assert status_and_reason(cluster, "BackupHealthy") == ("False", "KeyMissing")
    await world.create("Backup", "first", {"cluster": "orders"})
    assert status_and_reason(await world.reconcile("Backup", "first"), "Ready") == ("False", "KeyMissing")

    await world.create("Secret", SECRET, stringData={"key": KEY_TEXT})
    assert await archives()

    # An archive that has worked must not get a gap.
    proven = {"status": {"backup": {"archive": {"store": S3["name"], "proven": True}}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", proven, subresource="status")
    await world.kube.delete("Secret", world.namespace, SECRET)
    assert await archives()


async def test_key_of_a_volume_serves_a_bucket_only_once_it_is_saved(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster(stores=[DISK])
    assert (await back_up(world))["status"]["keySecret"]["name"] == SECRET
    cluster = await report_backups(world)
    assert status_and_reason(cluster, "BackupKeySaved") == ("False", "VolumeKeyNotSaved")
    assert critical_reasons(world, cluster) == set()

    await change(world, backup={"stores": [DISK, S3]})
    assert (await back_up(world, "to-disk"))["status"]["phase"] == "Complete"
    await world.create("Backup", "to-bucket", {"cluster": "orders", "store": S3["name"]})
    assert (await world.reconcile("Backup", "to-bucket"))["status"]["phase"] == "Pending"
    assert critical_reasons(world, await report_backups(world)) == {"KeyMissing"}
    await mark_saved(world)
    assert (await world.reconcile("Backup", "to-bucket"))["status"]["phase"] == "Running"


@pytest.mark.parametrize("way_out", ["saved", "named"])
async def test_key_of_an_earlier_release_works_but_promises_no_recovery(world: World, way_out: str) -> None:
    await world.create_store_secret()
    await create_key_of_earlier_release(world)
    await world.create_cluster(objectives={"rpo": "1h"})
    await change(world, backup={"stores": [S3, {"name": "new", "s3": S3["s3"] | {"bucket": "another"}}]})
    assert (await back_up(world, store="new"))["status"]["phase"] == "Complete"
    cluster = await report_backups(world)
    assert critical_reasons(world, cluster) == {"NotSaved"}
    assert assess_cluster(cluster, world.env.now()).recoverable_until is None
    assert status_and_reason(cluster, "ObjectivesMet") == ("False", "RpoMissed")

    if way_out == "saved":
        await mark_saved(world)
    else:
        await change(world, backup={"encryption": {"keySecret": {"name": SECRET}}})
    cluster = await report_backups(world)
    assert critical_reasons(world, cluster) == set()
    assert assess_cluster(cluster, world.env.now()).recoverable_until is not None


async def test_column_states_no_recovery_point_for_an_unsaved_key(world: World) -> None:
    await world.create_store_secret()
    await create_key_of_earlier_release(world, "notes")
    await create_sqlite_cluster(world)
    await back_up(world, cluster="notes")
    assert "recoverableUntil" not in (await settle(world, "notes"))["status"]
    saved = {"metadata": {"annotations": {SAVED: "true"}}}
    await world.kube.patch("Secret", world.namespace, "notes-backup-key", saved)
    assert "recoverableUntil" in (await settle(world, "notes"))["status"]


@pytest.mark.parametrize("has_own_key", [False, True])
async def test_copy_uses_the_key_of_its_source(world: World, has_own_key: bool) -> None:
    await world.create_store_secret()
    await create_key_of_earlier_release(world)
    await world.create_cluster()
    await back_up(world)
    if has_own_key:
        await world.create("Secret", "again-backup-key", stringData={"key": KEY_TEXT})
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "back")
    await complete_verify_job(world, "back")
    copy = await settle(world, "again")
    assert copy["status"]["effective"]["backupKeySecret"] == ("again-backup-key" if has_own_key else SECRET)
    assert ("NotSaved" in critical_reasons(world, copy)) != has_own_key
