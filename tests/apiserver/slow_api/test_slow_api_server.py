"""The controller, with its real timeouts, behind an API server whose responses take 2 to 6 s."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest

from matriarch.controller.env import Env
from matriarch.controller.health import Health
from matriarch.controller.main import LOCK, run
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.reconcile import RECONCILERS
from matriarch.kube.client import Kube
from matriarch.kube.lease import Leadership
from tests.apiserver.backup_world import World, backup_result
from tests.apiserver.cluster_world import SPEC


async def holder(world: World) -> str:
    lease = await world.kube.get("Lease", world.namespace, LOCK)
    return lease["spec"].get("holderIdentity", "") if lease else ""


@pytest.mark.timeout(600)
async def test_the_controller_keeps_its_lease_and_makes_progress(
    world: World, slow_kube: Kube, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    reconcile_cluster = RECONCILERS["DatabaseCluster"]

    async def except_orders(key: Key, env: Env) -> float | None:
        """No agents run here, so the test writes the status of the cluster that is backed up."""
        return None if key.name == "orders" else await reconcile_cluster(key, env)

    monkeypatch.setitem(RECONCILERS, "DatabaseCluster", except_orders)
    await world.create_store_secret()
    await world.create_cluster()
    await world.create("Backup", "nightly", {"cluster": "orders"})
    await world.create("DatabaseCluster", "new", SPEC)
    settings = replace(world.env.settings, namespace=world.namespace, watch_namespace=world.namespace, pod_name="one")
    stop = asyncio.Event()
    gave_up = asyncio.Event()
    health = Health(WorkQueue())

    async def until(condition: Callable[[], Awaitable[object]]) -> None:
        async with asyncio.timeout(300):
            while not await condition():
                assert not gave_up.is_set()
                assert not running.done(), running.exception()
                assert health.problems() == []
                await asyncio.sleep(1)

    async def status(kind: str, name: str, field: str) -> object:
        return (await world.kube.get(kind, world.namespace, name)).get("status", {}).get(field)

    async def is_complete() -> bool:
        return await status("Backup", "nightly", "phase") == "Complete"

    await health.serve(0)
    running = asyncio.create_task(run(slow_kube, settings, stop, health=health, give_up=gave_up.set))
    try:
        await until(lambda: world.jobs("backup"))
        (job,) = await world.jobs("backup")
        await world.complete_job(job, backup_result(await status("Backup", "nightly", "backupName")))
        await until(is_complete)
        await until(lambda: status("DatabaseCluster", "new", "instances"))
    finally:
        stop.set()
        await asyncio.wait_for(running, 30)  # the Pod's grace period
        await health.close()
    assert await holder(world) == ""
    assert [r.message for r in caplog.records if r.name.startswith("matriarch") and r.levelname != "INFO"] == []


async def test_a_standby_that_stops_while_it_takes_the_lease_releases_it(world: World, slow_kube: Kube) -> None:
    async def lead() -> None:
        async with Leadership(slow_kube, world.namespace, LOCK, "one").held():
            pytest.fail("the response should still be on its way")

    leading = asyncio.create_task(lead())
    async with asyncio.timeout(30):
        while not await holder(world):  # noqa: ASYNC110 - polls the API server
            await asyncio.sleep(0.05)
    leading.cancel()
    await asyncio.wait({leading}, timeout=30)
    assert leading.cancelled()
    assert await holder(world) == ""
