"""A cluster whose agents are too old keeps its image until the previous release's is chosen, and replaces no data."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import Result
from tests.apiserver.backup_world import World, backup_result, start_backup, status_and_reason
from tests.apiserver.replacing_world import Orders, create_orders_cluster

OLD = "registry.example/postgres:old"
OTHER = "registry.example/postgres:other"
SOURCE = {"backup": {"name": "by-hand"}}


@pytest.fixture
async def orders(world: World) -> Orders:
    orders = await create_orders_cluster(world, image=OLD)
    for answer in orders.agents.answers.values():
        del answer["release"]
    await orders.reconcile()
    return orders


async def change(orders: Orders, **spec: object) -> None:
    await orders.world.kube.patch("DatabaseCluster", orders.world.namespace, "orders", {"spec": spec})
    await orders.reconcile(2)


async def report_version(orders: Orders, image: str, version: str) -> None:
    (job,) = await orders.world.jobs("release")
    assert job["spec"]["template"]["spec"]["containers"][0]["image"] == image
    await orders.world.complete_job(job, Result(ok=True, task="release", reason=Reason.COMPLETED, message=version))
    await orders.reconcile()


async def reason(orders: Orders, kind: str) -> str | None:
    found = await orders.condition(kind)
    return found and found[1]


async def test_no_other_change_restarts_it(orders: Orders) -> None:
    await change(orders, resources={"limits": {"memory": "2Gi"}}, storage={"size": "10Gi"})
    assert await reason(orders, "ImageSupported") == "ImageTooOld"
    assert await reason(orders, "Ready") == "AllInstancesReady"
    assert (orders.gone, len(await orders.pods()), await orders.world.jobs("release")) == ([], 3, [])


@pytest.mark.parametrize("version", ["0.6.0", "0.8.0"])
async def test_it_rolls_only_to_the_previous_release(orders: Orders, version: str) -> None:
    await change(orders, image=OTHER)
    assert (await reason(orders, "Ready"), orders.gone) == ("RollingUpdate", [])
    await report_version(orders, OTHER, version)
    assert (await reason(orders, "Ready"), orders.gone) == ("AllInstancesReady", [])

    await change(orders, image="registry.example/postgres:previous")
    assert orders.gone == []
    await report_version(orders, "registry.example/postgres:previous", "0.7.0")
    assert orders.gone == ["orders-2"]


async def test_a_lost_pod_gets_the_image_of_the_others(orders: Orders) -> None:
    world = orders.world
    await change(orders, image=OTHER)
    await world.kube.delete("Pod", world.namespace, "orders-3", grace=0)
    await orders.reconcile()
    pod = await world.kube.get("Pod", world.namespace, "orders-3")
    assert pod is not None
    assert pod["spec"]["containers"][0]["image"] == OLD


@pytest.mark.parametrize("answer", [{"connection_backups": False}, None], ids=["agents of 0.7", "no answer"])
async def test_the_condition_and_the_job_end_with_the_old_agents(orders: Orders, answer: dict | None) -> None:
    await change(orders, image=OTHER)
    orders.agents.answers = {name: old | answer for name, old in orders.agents.answers.items() if answer}
    await orders.reconcile()
    assert await orders.condition("ImageSupported") is None
    assert [job for job in await orders.world.jobs("release") if "deletionTimestamp" not in job["metadata"]] == []


@pytest.mark.parametrize(
    ("spec", "is_refused"),
    [
        ({"target": {"cluster": "orders"}, "inPlace": {"confirm": "orders"}}, True),
        ({"target": {"cluster": "orders"}, "undo": {"transaction": "7", "confirm": "orders"}}, True),
        ({"target": {"cluster": "copy"}}, True),
        ({"target": {"cluster": "copy", "overrides": {"image": OTHER}}}, False),
        ({"target": {"cluster": "orders"}, "tables": {"names": ["note"], "intoSchema": "before"}}, False),
    ],
)
async def test_backups_continue_but_replace_no_data(orders: Orders, spec: dict, is_refused: bool) -> None:
    world = orders.world
    backup, job = await start_backup(world)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", "by-hand")
    await world.create("Restore", "back", {"source": SOURCE, **spec})
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == (("True", "ImageTooOld") if is_refused else None)


async def test_no_migration_starts(orders: Orders) -> None:
    world = orders.world
    await world.create("Migration", "shop", {"cluster": "orders", "tool": "sql", "source": {"image": {"name": "shop"}}})
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Ready") == ("False", "ImageTooOld")
    assert await world.jobs() == []


async def test_no_major_upgrade_starts(orders: Orders) -> None:
    await change(orders, version="18")
    assert await reason(orders, "Stalled") == "UpgradeRefused"
    assert await orders.world.jobs() == []
