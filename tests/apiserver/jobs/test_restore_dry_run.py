"""`restore --dry-run` creates nothing, and gives the same answer as the Restore that the command would create."""

from __future__ import annotations

import asyncio
import base64
import re
import subprocess
import sys
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

import pytest
from typer.testing import CliRunner

from dev.servers.apiserver import ApiServer
from matriarch.cli.kubernetes import cluster as commands
from matriarch.cli.main import build_app
from matriarch.decide.backup.outcome import UNRESTORABLE
from matriarch.kube.client import Kube
from matriarch.kube.errors import Forbidden
from tests.apiserver.backup_world import KEY_TEXT, S3, World, backup_result, status_and_reason
from tests.apiserver.jobs.restores import FILE, change_store, rename_secret
from tests.apiserver.recovery_world import (
    backup_file,
    create_physical_backup,
    create_restore_hold,
    create_source_cluster,
)
from tests.apiserver.sqlite_world import create_sqlite_cluster
from tests.insights.health.cli import matriarch

Command = Callable[[str], Awaitable[str | None]]
BACKUPS = {
    "files": {},
    "dump": {"method": "logical", "backupName": FILE},
    "sqlite": {"method": "logical", "backupName": FILE.replace(".sql", ".db")},
    "failed": {"phase": "Failed"},
    "suspect": {"physical": {"pages": "suspect"}},
    "version-16": {"postgresVersion": "16.4"},
    "local": {"store": {"name": "disk", "local": {"size": "1Gi"}}},
    "earlier-key": {"keyId": "0123456789abcdef"},
}


@pytest.fixture
async def restore(world: World, api_server: ApiServer, monkeypatch: pytest.MonkeyPatch) -> Command:
    """Run `matriarch restore`, and return the reason of its refusal."""
    await create_source_cluster(world)
    for name, status in BACKUPS.items():
        await create_physical_backup(world, name, hour=2, **status)

    async def call(work):
        kube = Kube.connect(kubeconfig=api_server.kubeconfig)
        try:
            return await work(kube, world.namespace)
        finally:
            await kube.close()

    # The command's own runner installs signal handlers, which only the main thread can.
    monkeypatch.setattr(commands, "call", lambda work, _, **__: asyncio.run(call(work)))

    async def run(options: str) -> str | None:
        arguments = ["restore", *options.split(), "--yes", "--no-wait"]
        result = await asyncio.to_thread(CliRunner().invoke, build_app(), arguments)
        if result.exit_code == 0:
            return None
        reason = re.search(r"\[(\w+)\]$", result.stderr)
        assert reason is not None, (result.output, result.exception)
        return reason[1]

    return run


async def delete_secret(name: str, world: World) -> None:
    await world.kube.delete("Secret", world.namespace, name)


async def set_secret(name: str, key: str, value: str, world: World) -> None:
    await world.kube.patch("Secret", world.namespace, name, {"data": {key: base64.b64encode(value.encode()).decode()}})


async def start_another_restore(world: World) -> None:
    await world.create("Restore", "a", {"source": {"backup": {"name": "dump"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "a")


async def patch_status(world: World, **status: object) -> None:
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"status": status}, subresource="status")


async def archive_to_second_store(world: World) -> None:
    second = {"name": "second", "s3": S3["s3"] | {"bucket": "other"}}
    backup = {"stores": [S3, second], "walArchive": {"store": "second"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"backup": backup}})
    await patch_status(world, walArchive={"store": "second"})


COPY = "orders --backup files --as again"
IN_PLACE = "orders --backup dump --in-place"
AT_THREE = "--target-time 2026-03-01T03:00:00Z"


@pytest.mark.parametrize(
    ("options", "change", "reason"),
    [
        (COPY, None, None),
        (IN_PLACE, None, None),
        (f"{COPY} {AT_THREE}", None, None),
        ("orders --backup files --table t --into-schema old --database shop", None, None),
        ("notes --backup sqlite --in-place", create_sqlite_cluster, None),
        (f"orders --backup sqlite --as again {AT_THREE}", partial(delete_secret, "orders-backup-key"), None),
        (COPY, rename_secret, None),
        (COPY, partial(rename_secret, endpoint="https://s3.example.com"), None),
        (COPY, partial(rename_secret, bucket="other"), "MissingSecret"),
        (COPY, partial(change_store, endpoint="https://s3.example.com", bucket="other"), "SecretReassigned"),
        (COPY, partial(delete_secret, "s3"), "MissingSecret"),
        (COPY, partial(delete_secret, "orders-backup-key"), "MissingSecret"),
        (COPY, partial(set_secret, "s3", "ACCESS_KEY_ID", ""), "MissingSecretKey"),
        (COPY, partial(set_secret, "orders-backup-key", "key", "short"), "InvalidSecret"),
        (COPY, partial(create_restore_hold, name="again", uid="earlier"), "TargetHasData"),
        (COPY, start_another_restore, "AnotherRestore"),
        (f"{COPY} --wal-archive", archive_to_second_store, "ArchiveElsewhere"),
        (f"orders --backup local --as again {AT_THREE}", archive_to_second_store, "ArchiveElsewhere"),
        (f"{COPY} {AT_THREE}", archive_to_second_store, None),
        (f"{COPY} --database shop", None, "BadSpec"),
        ("orders --backup failed --as again", None, "BackupFailed"),
        ("orders --backup suspect --as again", None, "Suspect"),
        ("orders --backup local --as again", None, "MissingClaim"),
        ("orders --backup version-16 --in-place", None, "VersionUnsupported"),
        ("orders --backup sqlite --in-place", None, "WrongEngine"),
        ("orders --backup sqlite --as again --database shop", None, "UnsupportedByEngine"),
        ("gone --backup dump --in-place", None, "MissingCluster"),
        ("bare --backup dump --in-place", partial(World.create_cluster, name="bare", stores=[]), "NoStore"),
        (IN_PLACE, partial(World.mark_available, name="orders", ready=0), "ClusterNotReady"),
        (f"{IN_PLACE} {AT_THREE}", None, "LogicalBackup"),
        (f"{IN_PLACE} --skip-safety-backup", None, "SafetyBackupNeeded"),
        (f"{IN_PLACE} --application app=typo", None, "MissingApplication"),
    ],
)
async def test_dry_run_agrees_with_the_restore(
    world: World, restore: Command, options: str, change: Callable | None, reason: str | None
) -> None:
    if change is not None:
        await change(world)
    before = await world.kube.list("Restore", world.namespace)
    assert await restore(f"{options} --dry-run") == reason
    assert await world.kube.list("Restore", world.namespace) == before

    await restore(options)
    (created,) = (r for r in await world.kube.list("Restore", world.namespace) if r not in before)
    real = await world.reconcile("Restore", created["metadata"]["name"])
    if reason is None:
        assert real["status"]["step"] == "verify"
    else:
        assert status_and_reason(real, "Ready") == ("False", reason)


@pytest.mark.parametrize(("year", "reason"), [(2025, "TargetTooEarly"), (2999, "TargetTooLate")])
async def test_unreachable_time_is_refused(restore: Command, year: int, reason: str) -> None:
    assert await restore(f"{COPY} --target-time {year}-01-01T00:00:00Z --dry-run") == reason


@pytest.mark.parametrize(("volume_size", "reason"), [("20Gi", "TargetTooSmall"), ("40Gi", None)])
async def test_the_size_that_the_source_has_reached_counts(
    world: World, restore: Command, api_server: ApiServer, volume_size: str, reason: str | None
) -> None:
    file_bytes = 30 << 30
    await create_physical_backup(world, "large", hour=3, sizeBytes=file_bytes)
    await patch_status(world, volumeSize=volume_size)
    options = "orders --backup large --as again"
    assert await restore(f"{options} --dry-run") == reason
    recover = f"recover orders --scenario ransomware --before 2026-03-01T05:00:00Z --backup large -n {world.namespace}"
    output = await asyncio.to_thread(
        matriarch, *recover.split(), "--dry-run", expect=int(bool(reason)), KUBECONFIG=str(api_server.kubeconfig)
    )
    assert ("[TargetTooSmall]" in output) == bool(reason)

    await restore(options)
    (created,) = await world.kube.list("Restore", world.namespace)
    name = created["metadata"]["name"]
    await world.reconcile("Restore", name)
    result = backup_result(backup_file(3), task="verify")
    await world.complete_job(
        (await world.jobs("verify"))[0], replace(result, backup=replace(result.backup, size=file_bytes))
    )
    real = await world.reconcile("Restore", name)
    copy = await world.kube.get("DatabaseCluster", world.namespace, "again")
    if reason is None:
        assert copy["spec"]["storage"]["size"] == volume_size
    else:
        assert (copy, real["status"]["phase"]) == (None, "Failed")


async def test_backup_that_failed_to_restore_is_refused(world: World, restore: Command) -> None:
    await world.kube.patch("Backup", world.namespace, "files", {"metadata": {"annotations": {UNRESTORABLE: "Lost."}}})
    assert await restore(f"{COPY} --dry-run") == "Unrestorable"


async def test_another_key_is_refused_once_a_rotation_is_ruled_out(world: World, restore: Command) -> None:
    options = "orders --backup earlier-key --as again --dry-run"
    assert await restore(options) is None
    checked = {"name": "offsite", "otherKeys": [{"keyId": "0123456789abcdef", "backups": 1}]}
    await patch_status(world, backup={"stores": [checked]})
    assert await restore(options) == "WrongKey"


async def test_public_key_is_refused(world: World, restore: Command) -> None:
    await set_secret("orders-backup-key", "key", f"x25519-public:{KEY_TEXT}", world)
    assert await restore(f"{COPY} --dry-run") == "WrongKey"


async def test_backups_of_members_are_checked(world: World, restore: Command) -> None:
    await create_physical_backup(world, "parent", hour=2, members=[{"name": "w1", "backup": "files"}])
    assert await restore("orders --backup parent --as again --dry-run") is None
    assert await restore("orders --backup parent --in-place --dry-run") == "UnsupportedByMode"
    await delete_secret("s3", world)
    assert await restore("orders --backup parent --as again --dry-run") == "MissingSecret"


async def test_user_needs_no_permission_for_secrets(restore: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    get = Kube.get

    async def get_without_secrets(kube: Kube, kind: str, *names: str):
        if kind == "Secret":
            raise Forbidden("secrets is forbidden", status=403)
        return await get(kube, kind, *names)

    monkeypatch.setattr(Kube, "get", get_without_secrets)
    assert await restore(f"{COPY} --dry-run") is None


def test_dry_run_needs_no_operator_package() -> None:
    program = "import sys, matriarch.cli.kubernetes.restore_dry_run; sys.exit('pydantic' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
