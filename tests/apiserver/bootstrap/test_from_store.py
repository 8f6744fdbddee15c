"""`bootstrap.fromStore` on a real API server. The search Jobs run in this process, on a local store."""

from __future__ import annotations

from dataclasses import dataclass, replace

import pytest

from matriarch.cli.doctor.restores import check_restores
from matriarch.common.reasons import Reason
from matriarch.controller.cluster.reconcile import reconcile_cluster
from matriarch.controller.queue import Key
from matriarch.decide.ha import lease_codec
from matriarch.decide.restore.later_writes import CONDITION, SEEN
from matriarch.kube.client import Object
from matriarch.repository.crypto.keys import Kek
from matriarch.resources import names
from matriarch.resources.config import KEY as CONFIG
from tests.apiserver.backup_world import (
    IMAGE,
    S3,
    World,
    backup_result,
    failed_result,
    status_and_reason,
    task_of,
    world,
)
from tests.apiserver.recovery_world import backup_file, mark_recovered_cluster_available, recover_result
from tests.support.doctor import backup_checks, replication_checks
from tests.unit.support.predecessors import History
from tests.unit.support.stored_backups import KEY, fail_check

__all__ = ["world"]


@dataclass
class Orders:
    world: World
    store: History
    key: Kek

    async def create(self, image: str | None = None, **bootstrap: str) -> Object:
        spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}, "backup": {"stores": [S3]}}
        await self.world.create("DatabaseCluster", "orders", {**spec, "image": image, "bootstrap": bootstrap})
        return await self.reconcile()

    async def patch(self, **change: Object) -> None:
        await self.world.kube.patch("DatabaseCluster", self.world.namespace, "orders", change)

    async def reconcile(self) -> Object:
        for _ in range(2):
            await reconcile_cluster(Key("DatabaseCluster", self.world.namespace, "orders"), self.world.env)
            await self.world.reconcile_backups("orders")
        return await self.get("DatabaseCluster")

    async def get(self, kind: str, name: str = "orders") -> Object:
        return await self.world.kube.get(kind, self.world.namespace, name)

    async def set_key(self, key: Kek) -> None:
        self.key = key
        change = {"stringData": {"key": key.secret.hex()}}
        await self.world.kube.patch("Secret", self.world.namespace, "orders-backup-key", change)

    async def run_job(self) -> None:
        (job,) = await self.world.jobs("predecessor")
        spec = task_of(job)
        await self.world.complete_job(
            job, self.store.run(spec.predecessor, spec.cluster.uid, (self.key,) if spec.keys else ())
        )

    async def search(self) -> Object:
        await self.reconcile()
        await self.run_job()
        return await self.reconcile()

    async def begin_restore(self, method: str) -> tuple[str, Object]:
        """Return the name of the Restore, and the Job that checks its backup."""
        self.store.back_up(1, "a", method)
        await self.create(fromStore="Required")
        name = (await self.search())["status"]["bootstrap"]["restore"]
        await self.world.reconcile("Restore", name)
        return name, (await self.world.jobs("verify"))[0]

    async def restoring(self, method: str, **spec: Object) -> Object:
        name, job = await self.begin_restore(method)
        await self.patch(spec=spec)
        await self.world.complete_job(job, backup_result(backup_file(hour=2), task="verify"))
        await self.world.reconcile("Restore", name)
        await self.reconcile()
        return await self.world.reconcile("Restore", name)


@pytest.fixture
async def orders(world: World, tmp_path) -> Orders:
    await world.create_store_secret()
    await world.create("Secret", "orders-backup-key", stringData={"key": KEY.secret.hex()})
    return Orders(world, History(tmp_path, world.namespace), KEY)


async def test_an_unreachable_store_holds_the_cluster_until_it_proves_empty(orders: Orders, world: World) -> None:
    await orders.create()
    (job,) = await world.jobs("predecessor")
    assert job["spec"]["template"]["spec"]["serviceAccountName"] == "orders-backup"
    await world.fail_job(job, failed_result("predecessor", Reason.STORE_UNAVAILABLE, "No route."))
    cluster = await orders.reconcile()
    assert status_and_reason(cluster, "Stalled") == ("True", "StoreUnavailable")
    assert "fail" in [check.result for check in replication_checks(cluster)]
    assert await orders.get("Lease") is None

    await world.kube.patch("Secret", world.namespace, "s3", {"stringData": {"ACCESS_KEY_ID": "corrected"}})
    assert (await orders.search())["status"]["bootstrap"]["phase"] == "Empty"
    assert await orders.get("Pod", "orders-1") is not None


async def test_a_search_that_stopped_the_cluster_is_repeated(orders: Orders, world: World) -> None:
    await orders.create(fromStore="Required")
    assert status_and_reason(await orders.search(), "Stalled") == ("True", "PredecessorNotFound")
    (first,) = await world.jobs("predecessor")
    world.env.clock_offset.seconds = 90
    assert status_and_reason(await orders.reconcile(), "Stalled") == ("True", "PredecessorNotFound")
    (second,) = await world.jobs("predecessor")
    assert second["metadata"]["uid"] != first["metadata"]["uid"]


@pytest.mark.core
async def test_the_user_chooses_a_folder_and_returns_its_key(orders: Orders) -> None:
    orders.store.back_up(1, "a")
    orders.store.back_up(2, "b")
    await orders.set_key(Kek.generate())
    await orders.create()
    assert status_and_reason(await orders.search(), "Stalled") == ("True", "SeveralPredecessors")
    await orders.patch(spec={"bootstrap": {"fromFolder": orders.store.name(1)}})
    assert status_and_reason(await orders.search(), "Stalled") == ("True", "WrongKey")
    await orders.set_key(KEY)
    restore = await orders.get("Restore", (await orders.search())["status"]["bootstrap"]["restore"])
    assert restore["spec"]["source"]["store"]["cluster"] == orders.store.name(1)
    assert restore["spec"]["recoveryTarget"] == {"to": "latest"}
    assert await orders.get("Lease") is None


async def test_losing_the_writes_of_a_failed_backup_needs_consent(orders: Orders) -> None:
    good = orders.store.back_up(1, "a", "logical", age_days=1)
    fail_check(orders.store.folder(1, "a"), orders.store.back_up(1, "a", "logical", snapshot_lsn="0/100"))
    await orders.create()
    assert status_and_reason(await orders.search(), "Stalled") == ("True", "LastBackupUnrestorable")
    await orders.patch(spec={"bootstrap": {"fromFolder": orders.store.name(1)}})
    restore = await orders.get("Restore", (await orders.search())["status"]["bootstrap"]["restore"])
    assert restore["spec"]["source"]["store"]["backupId"] == good.body.id


async def test_a_failed_check_is_retried_by_deleting_the_restore(orders: Orders, world: World) -> None:
    name, job = await orders.begin_restore("physical")
    await world.fail_job(job, failed_result("verify", Reason.WAL_MISSING, "A segment is missing."))
    await world.reconcile("Restore", name)
    assert status_and_reason(await orders.reconcile(), "Stalled") == ("True", "RestoreFailed")
    assert await orders.get("Lease") is None
    await world.kube.delete("Restore", world.namespace, name)
    for pod in await world.kube.list("Pod", world.namespace):  # there is no garbage collector
        await world.kube.delete("Pod", world.namespace, pod["metadata"]["name"])
    assert status_and_reason(await orders.search(), "Ready") == ("False", "Restoring")


async def test_no_instance_starts_before_a_physical_restore(orders: Orders, world: World) -> None:
    restore = await orders.restoring("physical")
    assert restore["status"]["step"] == "restore"
    assert lease_codec.from_manifest(await orders.get("Lease")).state.filling.restore == restore["metadata"]["uid"]
    assert await orders.get("Pod", "orders-1") is None
    assert [task_of(job).predecessor.action for job in await world.jobs("predecessor")] == ["record"]


@pytest.mark.parametrize(("method", "size"), [("physical", "1Gi"), ("logical", "1500Mi")])
async def test_the_first_volume_grows_to_what_the_backup_needs(orders: Orders, method: str, size: str) -> None:
    await orders.restoring(method, storage={"size": "256Mi"}, autoscaling={"storage": {"maxSize": "1500Mi"}})
    cluster = await orders.reconcile()
    claim = await orders.get("PersistentVolumeClaim", "orders-1")
    assert claim["spec"]["resources"]["requests"]["storage"] == cluster["status"]["volumeSize"] == size
    assert cluster["spec"]["storage"]["size"] == "256Mi"


@pytest.mark.parametrize("missing", ["", "Later writes were not restored."])
async def test_the_last_commit_and_later_writes_are_reported(orders: Orders, world: World, missing: str) -> None:
    name = (await orders.restoring("physical"))["metadata"]["name"]
    result = recover_result(backup_file(hour=2))
    (job,) = await world.jobs("restore")
    await world.complete_job(job, replace(result, recover=replace(result.recover, not_restored=missing)))
    await world.reconcile("Restore", name)
    await mark_recovered_cluster_available(world, "orders")
    restore = await world.reconcile("Restore", name)
    cluster = await orders.reconcile()
    assert result.recover.last_commit in cluster["status"]["bootstrap"]["message"]
    world.env.clock_offset.seconds = 600  # the first backup is no longer awaited
    cluster = await orders.reconcile()
    assert cluster["status"]["bootstrap"]["phase"] == "Restored"
    expected = ("True", "LaterWrites") if missing else None
    assert status_and_reason(restore, CONDITION) == status_and_reason(cluster, CONDITION) == expected
    warned = {
        e["involvedObject"]["kind"] for e in await world.kube.list("Event", world.namespace) if e["reason"] == CONDITION
    }
    assert warned == ({"Restore", "DatabaseCluster"} if missing else set())
    of_cluster = [check for check in backup_checks(cluster, []) if check.name == "restore"]
    for found in (of_cluster, check_restores({**cluster, "status": {}}, [restore])):
        assert [check.result for check in found] == (["warn"] if missing else [])

    await orders.patch(metadata={"annotations": {SEEN: name}})
    cluster = await orders.reconcile()
    assert status_and_reason(cluster, CONDITION) is None
    assert check_restores(cluster, [restore]) == []


async def test_an_unfinished_logical_restore_never_exposes_the_empty_database(orders: Orders, world: World) -> None:
    restore = (await orders.restoring("logical"))["metadata"]
    await world.kube.delete("Restore", world.namespace, restore["name"])
    await orders.patch(spec={"bootstrap": None})
    assert status_and_reason(await orders.reconcile(), "Stalled") == ("True", "RestoreFailed")
    await world.create("Backup", "early", {"cluster": "orders"})
    assert status_and_reason(await world.reconcile("Backup", "early"), "Ready")[1] == "RestoreInProgress"
    assert (await orders.get("Lease"))["metadata"]["annotations"][names.DELETION_POLICY] == "Delete"

    await world.kube.delete("DatabaseCluster", world.namespace, "orders")  # recreated before any clean-up
    assert status_and_reason(await orders.create(fromStore="Required"), "Stalled") == ("True", "RestoreFailed")
    assert restore["uid"] in (await orders.get("ConfigMap", names.config("orders")))["data"][CONFIG]


async def test_adding_the_option_to_an_existing_cluster_changes_nothing(orders: Orders, world: World) -> None:
    async def state() -> list[object]:
        config = await orders.get("ConfigMap", names.config("orders"))
        return [config["data"][CONFIG], await orders.get("Pod", "orders-1"), await orders.get("Lease")]

    await orders.create(fromStore="Never")
    before = await state()
    await orders.patch(spec={"bootstrap": {"fromStore": "Required"}})
    assert "bootstrap" not in (await orders.reconcile())["status"]
    assert await state() == before
    assert await world.jobs() == []


async def test_never_starts_empty_beside_a_predecessor(orders: Orders, world: World) -> None:
    orders.store.back_up(1, "a")
    await orders.set_key(Kek.generate())
    await orders.create(image="localhost/older:0.7.0")
    assert [job["spec"]["template"]["spec"]["containers"][0]["image"] for job in await world.jobs()] == [IMAGE]
    assert status_and_reason(await orders.search(), "Stalled") == ("True", "WrongKey")
    await orders.patch(spec={"bootstrap": {"fromStore": "Never"}})
    assert "bootstrap" not in (await orders.reconcile())["status"]
    assert await orders.get("Pod", "orders-1") is not None
