"""Resolving a Restore's source: the backup, its location and the space that it needs."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.api.backup.spec import Backup
from matriarch.api.restore import Restore
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.controller.restore.source import RestoreSourceState, source_of, wait_for_retention
from matriarch.controller.restore.status import restore_status
from matriarch.controller.schedule.drill_job import WAL_HEADROOM_BYTES, drill_volume
from matriarch.decide.backup.record import SCHEDULE_LABEL
from matriarch.decide.cluster.volume_size import PHYSICAL_SPACE_FACTOR
from matriarch.decide.restore.facts import Mode, RestoreStep
from matriarch.decide.restore.plan import plan_restore
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, VerifyTask
from matriarch.repository import ownership
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from matriarch.settings.store_url import parse_store
from tests.unit.support.restore_world import NOW, facts
from tests.unit.support.stored_backups import SYSTEM, add_backup

GIB = 1 << 30


def backup(physical: dict[str, Any]) -> dict[str, Any]:
    store = {"name": "a", "s3": {"bucket": "backups", "credentials": {"secretName": "s3"}}}
    status = {"phase": "Complete", "backupName": "b", "store": store, "sizeBytes": 2 * GIB, "physical": physical}
    return {"metadata": {"name": "b"}, "spec": {"cluster": "orders", "method": "physical"}, "status": status}


@pytest.mark.parametrize(
    ("physical", "size"),
    [({"type": "incremental", "parent": "p", "wholeBytes": 300 * GIB}, 300 * GIB), ({"pages": "passed"}, 2 * GIB)],
)
async def test_size_of_incremental_backup_includes_inherited_data(physical: dict[str, Any], size: int) -> None:
    found = backup(physical)

    async def get(kind: str, *_: str) -> dict[str, Any] | None:
        return found if kind == "Backup" else None

    spec = {"source": {"backup": {"name": "b"}}, "target": {"cluster": "again"}}
    restore = Restore.model_validate({"metadata": {"name": "r", "namespace": "prod", "uid": "u"}, "spec": spec})
    env: Any = SimpleNamespace(kube=SimpleNamespace(get=get))
    assert (await source_of(restore, env)).size == size
    drilled = drill_volume(None, Backup.model_validate(found))
    assert (drilled.needed, int(drilled.size)) == (size, size * PHYSICAL_SPACE_FACTOR + WAL_HEADROOM_BYTES)


@pytest.mark.parametrize(
    ("schedule", "chosen", "taken"),
    [("prod", None, "old"), ("staging", None, "new"), ("prod", "new", "new"), (None, None, None), ("shop", None, None)],
)
async def test_schedule_selects_backups_of_its_current_cluster(
    schedule: str | None, chosen: str | None, taken: str | None
) -> None:
    """Backups of the schedule's previous cluster keep its label. A backup that was already chosen stays chosen."""
    backups = {}
    for day, (name, cluster) in enumerate((("old", "prod"), ("new", "staging")), 1):
        backups[name] = backup({"pages": "passed"}) | {"metadata": {"name": name}}
        backups[name]["spec"]["cluster"] = cluster
        backups[name]["status"] |= {"backupName": name, "finishedAt": f"2026-03-0{day}T02:00:00Z"}

    async def get(kind: str, _: str, name: str) -> dict[str, Any] | None:
        if kind == "BackupSchedule" and schedule is not None:
            return {"spec": {"cluster": schedule}}
        return backups.get(name) if kind == "Backup" else None

    async def listed(*_: Any, **__: Any) -> list[dict[str, Any]]:
        return list(backups.values())

    spec = {"source": {"schedule": {"name": "nightly"}}, "target": {"cluster": "again"}}
    restore = {"metadata": {"name": "r", "namespace": "prod"}, "spec": spec, "status": {"backupName": chosen}}
    env: Any = SimpleNamespace(kube=SimpleNamespace(get=get, list=listed))
    source = await source_of(Restore.model_validate(restore), env)
    assert (source.backup if source.place is not None else None) == taken
    if taken is None:
        assert source.verdict is not None
        assert source.verdict.reason == "MissingBackup"


async def test_missing_schedule_is_reported() -> None:
    async def get(*_: str) -> None:
        return None

    async def listed(*_: Any, **__: Any) -> list[dict[str, Any]]:
        return []

    spec = {"source": {"schedule": {"name": "nihgtly"}}, "target": {"cluster": "again"}}
    restore = Restore.model_validate({"metadata": {"name": "r", "namespace": "prod"}, "spec": spec})
    env: Any = SimpleNamespace(kube=SimpleNamespace(get=get, list=listed))
    verdict = (await source_of(restore, env)).verdict
    assert verdict is not None
    assert verdict.message.startswith("There is no BackupSchedule nihgtly")


@pytest.mark.parametrize(
    ("system", "target", "reason"),
    [
        pytest.param("7", {"to": "latest"}, None, id="its own"),
        pytest.param("8", {"to": "latest"}, "DataReplaced", id="replaced since, and not backed up yet"),
        pytest.param("9", {"to": "latest"}, None, id="lost, and made again since"),
        pytest.param("8", {"time": "2026-03-02T02:00:00Z"}, None, id="time target"),
        pytest.param("8", {"lsn": "0/9000000"}, "DataReplaced", id="an LSN that both have"),
        pytest.param("8", {"xid": "900"}, "DataReplaced", id="a transaction number that both have"),
        pytest.param("8", None, None, id="the backup itself"),
        pytest.param(None, {"to": "latest"}, None, id="the cluster is gone"),
    ],
)
async def test_backup_of_replaced_data_is_refused_for_ambiguous_targets(
    system: str | None, target: dict[str, str] | None, reason: str | None
) -> None:
    resource = backup({"pages": "passed"})
    resource["status"] |= {"finishedAt": "2026-03-01T02:00:00Z", "systemIdentifier": "7"}
    spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}}
    metadata = {"name": "orders", "namespace": "prod", "uid": "u"}
    metadata["creationTimestamp"] = "2026-03-02T00:00:00Z" if system == "9" else "2026-03-01T00:00:00Z"
    cluster = {"metadata": metadata, "spec": spec, "status": {"systemIdentifier": system}}

    async def get(kind: str, *_: str) -> dict[str, Any] | None:
        found = {"Backup": resource, "BackupSchedule": {"spec": {"cluster": "orders"}}, "DatabaseCluster": cluster}
        return found[kind] if kind != "DatabaseCluster" or system is not None else None

    async def listed(*_: Any, **__: Any) -> list[dict[str, Any]]:
        return [resource]

    requested = {"source": {"schedule": {"name": "nightly"}}, "target": {"cluster": "again"}, "recoveryTarget": target}
    restore = Restore.model_validate({"metadata": {"name": "r", "namespace": "prod"}, "spec": requested})
    env: Any = SimpleNamespace(kube=SimpleNamespace(get=get, list=listed))
    verdict = (await source_of(restore, env)).verdict
    assert (verdict.reason if verdict is not None else None) == reason


@pytest.mark.parametrize(
    ("requested", "retention", "waits"),
    [
        pytest.param("old", {"after": "new"}, True, id="it may be deleted now"),
        pytest.param("old", {"after": "new", "finishedAt": "2026-03-02T03:00:00Z"}, False, id="it stayed"),
        pytest.param("new", {"after": "new"}, False, id="the newest is never deleted"),
        pytest.param("old", None, False, id="nothing was ever deleted"),
    ],
)
async def test_restore_waits_while_retention_may_delete_its_backup(
    requested: str, retention: dict[str, str] | None, *, waits: bool
) -> None:
    backups = []
    for day, name in enumerate(("old", "new"), 1):
        resource = backup({"pages": "passed"}) | {"metadata": {"name": name, "labels": {SCHEDULE_LABEL: "nightly"}}}
        resource["status"] = {**resource["status"], "backupName": name, "finishedAt": f"2026-03-0{day}T02:00:00Z"}
        backups.append(resource)

    async def get(kind: str, *_: str) -> dict[str, Any]:
        if kind == "Job":
            return {"status": {"ready": 1}}
        return {"spec": {"cluster": "orders"}, "status": {"retention": retention} if retention else {}}

    async def listed(*_: Any, **__: Any) -> list[dict[str, Any]]:
        return backups

    env: Any = SimpleNamespace(kube=SimpleNamespace(get=get, list=listed))
    verdict = await wait_for_retention(RestoreSourceState(backup=requested), "prod", env)
    assert (verdict is not None and verdict.reason == "RetentionInProgress") == waits


async def check(store: Path) -> Result:
    """Run the Job that verifies the newest backup, given only the store."""
    cluster = ClusterIdentity(namespace="prod", name="again", uid="")
    store_spec = StoreSpec(local=LocalStore(path=str(store)))
    return await Job(JobSpec(task="verify", cluster=cluster, store=store_spec, verify=VerifyTask())).run()


def cluster_in(store: Path, folder: str) -> LocalDirectory:
    directory = LocalDirectory(LocalStore(path=str(store), prefix=folder))
    ownership.claim(directory, None, SYSTEM, "now")
    add_backup(directory, 1, key=None)
    return directory


async def test_only_cluster_in_store_is_found_and_recorded(tmp_path: Path) -> None:
    folder = f"prod/orders-{SYSTEM}"
    cluster_in(tmp_path, folder)
    found = await check(tmp_path)
    assert found.ok, found.message
    assert found.backup is not None
    assert found.backup.folder == folder
    store = {"local": {"claimName": "disk"}}
    metadata = {"name": "r", "namespace": "prod", "uid": "u", "creationTimestamp": "2026-03-01T02:00:00Z"}
    restore = {"metadata": metadata, "spec": {"source": {"store": store}, "target": {"cluster": "again"}}}
    env: Any = SimpleNamespace()
    before = await source_of(Restore.model_validate(restore), env)
    assert before.place is not None
    assert before.place.folder == ""
    plan = plan_restore(facts(step=RestoreStep.VERIFY))
    status = restore_status(restore, plan, Mode.NEW, now=NOW, job=None, safety=None, report=found)
    after = await source_of(Restore.model_validate({**restore, "status": status}), env)
    assert after.place is not None
    assert after.place.folder == folder
    assert after.identity is not None
    assert (after.identity.name, after.identity.system_identifier) == ("orders", SYSTEM)


async def test_store_with_several_clusters_or_none_is_refused(tmp_path: Path) -> None:
    found = await check(tmp_path)
    assert (found.reason, found.message) == (Reason.BACKUP_NOT_FOUND, f"{tmp_path} holds no backup of any cluster.")
    for folder in ("prod/orders-1", "prod/shop-2"):
        cluster_in(tmp_path, folder)
    found = await check(tmp_path)
    assert found.reason == Reason.BACKUP_NOT_FOUND
    assert "(prod/orders-1, prod/shop-2): set source.store.cluster" in found.message


def test_a_command_finds_the_only_cluster_of_a_bucket_and_names_several(tmp_path: Path) -> None:
    """After a total loss the user may know only the bucket, which must not be reported as empty."""
    cluster_in(tmp_path, "prod/orders-1")
    assert StoreAccess(StoreOptions(store=str(tmp_path))).cluster_spec == parse_store(str(tmp_path), None).below(
        "prod/orders-1"
    )
    assert StoreAccess(StoreOptions(store=f"{tmp_path}/prod/orders-1")).cluster_spec == parse_store(
        f"{tmp_path}/prod/orders-1", None
    )
    cluster_in(tmp_path, "prod/shop-2")
    with pytest.raises(Refused, match=r"prod/orders-1, prod/shop-2\): append one of them to the store URL"):
        _ = StoreAccess(StoreOptions(store=str(tmp_path))).cluster_spec


async def test_store_can_be_the_cluster_folder_itself(tmp_path: Path) -> None:
    cluster_in(tmp_path, "")
    for _ in range(2):
        found = await check(tmp_path)
        assert found.ok, found.message
        assert found.backup is not None
        assert found.backup.folder is None
        (tmp_path / ownership.OWNER).unlink(missing_ok=True)  # repeat without the owner marker
