"""The whole controller on a real API server: event handling, leader election and shutdown."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import aiohttp
import pytest

from dev.clients.kubectl import Kubectl
from dev.host import PROJECT
from dev.machine.ports import free_port
from matriarch.controller.health import Health
from matriarch.controller.main import LOCK, run
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import WorkQueue
from matriarch.controller.settings import MANAGER
from matriarch.kube.client import Kube
from tests.apiserver.cluster_world import IMAGE, ClusterWorld, cluster_world, install_crds

__all__ = ["cluster_world"]


class FlakyDiscovery(Kube):
    """An API client whose discovery requests fail every other time, starting with the first."""

    discovery_calls: int = 0

    async def served(self, group: str, version: str) -> frozenset[str]:
        self.discovery_calls += 1
        if self.discovery_calls % 2:
            raise self._record_unavailable("no answer")
        return await super().served(group, version)


@asynccontextmanager
async def controller(
    world: ClusterWorld, name: str, client: type[Kube] = Kube
) -> AsyncIterator[tuple[asyncio.Task[None], asyncio.Event, Health]]:
    """One controller in this process, with a client of its own."""
    kube = client(world.kube._connection, manager=MANAGER)
    settings = replace(world.env.settings, pod_name=name)
    health = Health(WorkQueue())
    stop = asyncio.Event()
    task = asyncio.create_task(run(kube, settings, stop, health=health))
    try:
        yield task, stop, health
    finally:
        stop.set()
        await asyncio.wait_for(task, 30)
        await kube.close()


async def wait_until(fn: Callable[[], Awaitable[object]], seconds: float = 60) -> None:
    """Poll until `fn` returns a true value."""
    async with asyncio.timeout(seconds):
        while not await fn():  # noqa: ASYNC110 - what is waited for happens elsewhere
            await asyncio.sleep(0.05)


@pytest.mark.core
async def test_watch_events_trigger_creation_repair_and_cleanup(cluster_world: ClusterWorld) -> None:
    async def pods() -> bool:
        found = await cluster_world.kube.list("Pod", cluster_world.namespace)
        return len([p for p in found if "deletionTimestamp" not in p["metadata"]]) == 3

    async with controller(cluster_world, "one"):
        await cluster_world.create()
        await wait_until(pods)
        await wait_until(cluster_world.status)
        deleted = await cluster_world.get("Pod", "orders-2")
        assert deleted is not None
        await cluster_world.kube.delete("Pod", cluster_world.namespace, "orders-2")

        async def pod_recreated() -> bool:
            found = await cluster_world.get("Pod", "orders-2")
            return found is not None and found["metadata"]["uid"] != deleted["metadata"]["uid"]

        await wait_until(pod_recreated)

        async def metrics_exported() -> bool:
            metrics = METRICS.seen.get((cluster_world.namespace, "orders"))
            return metrics is not None and ("Available", "False", "Creating") in metrics.conditions

        await wait_until(metrics_exported)
        await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")

        async def stopped() -> bool:
            return not await cluster_world.kube.list("Pod", cluster_world.namespace)

        await wait_until(stopped)
        assert (cluster_world.namespace, "orders") not in METRICS.seen


async def test_cluster_deleted_during_downtime_is_cleaned_up_at_startup(cluster_world: ClusterWorld) -> None:
    await cluster_world.create()
    await cluster_world.reconcile(2)
    await cluster_world.kube.delete("DatabaseCluster", cluster_world.namespace, "orders")

    async def stopped() -> bool:
        return not await cluster_world.kube.list("Pod", cluster_world.namespace)

    async with controller(cluster_world, "one"):
        await wait_until(stopped)
    assert len(await cluster_world.kube.list("PersistentVolumeClaim", cluster_world.namespace)) == 3


async def test_a_second_controller_stands_by_and_takes_over(cluster_world: ClusterWorld) -> None:
    async def holder() -> str:
        lease = await cluster_world.get("Lease", LOCK)
        return str((lease or {}).get("spec", {}).get("holderIdentity") or "")

    async with controller(cluster_world, "one") as (first, stop, health):
        await wait_until(lambda: _value(health.active))
        async with controller(cluster_world, "two") as (_, _, other):
            await asyncio.sleep(2)
            assert not other.active
            assert await holder() == "one"
            stop.set()
            await asyncio.wait_for(first, 30)
            started = time.monotonic()
            await wait_until(lambda: _value(other.active), 15)
            assert time.monotonic() - started < 10  # a clean exit releases the Lease before it expires
            await cluster_world.create()

            async def pods_created() -> bool:
                return len(await cluster_world.kube.list("Pod", cluster_world.namespace)) == 3

            await wait_until(pods_created)


async def _value(value: object) -> object:
    return value


async def test_controller_sees_its_own_lease_renewals_on_the_watch(cluster_world: ClusterWorld) -> None:
    async with controller(cluster_world, "one") as (_, _, health):
        await wait_until(lambda: _value(health.active))
        echo = health.echo
        assert echo is not None
        for _ in range(8):
            await asyncio.sleep(1)
            assert echo() < 10
            assert health.problems() == []


@pytest.mark.parametrize("when", ["while it runs", "before it starts"])
async def test_reinstalled_crds_are_watched_again(cluster_world: ClusterWorld, kubectl: Kubectl, when: str) -> None:
    """This holds even if discovery fails briefly. The resync, every five minutes, does not run during the test."""

    async def pods_created() -> bool:
        return len(await cluster_world.kube.list("Pod", cluster_world.namespace)) == 3

    def remove() -> None:
        kubectl.delete_definitions("crd", "databaseclusters.matriarch.dev", "restores.matriarch.dev")

    try:
        if when == "before it starts":
            remove()
        async with controller(cluster_world, "one", FlakyDiscovery) as (task, _, health):
            await wait_until(lambda: _value(health.active))
            await asyncio.sleep(3)
            if when == "while it runs":
                await asyncio.to_thread(remove)  # blocking the event loop this long would lose the Lease
                await asyncio.sleep(8)  # Kopf has stopped, and restarted with the remaining CRDs
            await asyncio.to_thread(install_crds, kubectl)
            assert not task.done()
            await asyncio.sleep(3)
            await cluster_world.create()
            await wait_until(pods_created, 120)
    finally:
        install_crds(kubectl)


async def test_controller_shuts_down_while_discovery_is_unavailable(cluster_world: ClusterWorld) -> None:
    class UnavailableDiscovery(Kube):
        async def served(self, group: str, version: str) -> frozenset[str]:
            raise self._record_unavailable("no answer")

    async with controller(cluster_world, "one", UnavailableDiscovery) as (task, stop, health):
        await wait_until(lambda: _value(health.active))
        await asyncio.sleep(1)
        assert not task.done()
        stop.set()
        await asyncio.wait_for(task, 5)


async def test_stalled_watch_is_unhealthy() -> None:
    health = Health(WorkQueue(), active=True, echo=lambda: 61.0)
    assert any("own Lease" in p for p in health.problems())
    health.echo = lambda: 59.0
    assert health.problems() == []


async def test_process_serves_its_probes_and_exits_on_sigterm(
    cluster_world: ClusterWorld, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Run the controller as a separate process, as the Deployment does."""
    from matriarch.controller import settings as operator_settings

    port = free_port("127.0.0.1")
    folder = tmp_path_factory.mktemp("process")
    starter = folder / "start.py"
    starter.write_text(
        "import dataclasses, sys\n"
        "from matriarch.controller import main, settings\n"
        "read = settings.from_environment\n"
        f"settings.from_environment = lambda: dataclasses.replace(read(), probe_port={port})\n"
        "sys.exit(main.main())\n"
    )
    assert operator_settings.Settings(postgres_images={}).probe_port == 8080
    env = {
        **os.environ,
        "PYTHONPATH": str(PROJECT / "operator"),
        "MATRIARCH_POSTGRES_IMAGES": json.dumps({"17": IMAGE}),
        "MATRIARCH_WATCH_NAMESPACE": cluster_world.namespace,
        "MATRIARCH_NAMESPACE": cluster_world.namespace,
        "MATRIARCH_POD_NAME": "process",
    }
    log = folder / "log"
    with log.open("wb") as out:
        process = await asyncio.create_subprocess_exec(sys.executable, str(starter), env=env, stdout=out, stderr=out)
    try:
        async with aiohttp.ClientSession() as session:

            async def http_get(path: str) -> str:
                try:
                    async with session.get(f"http://127.0.0.1:{port}{path}") as answer:
                        return f"{answer.status} {await answer.text()}"
                except aiohttp.ClientError:
                    return ""

            async def active() -> bool:
                return await http_get("/readyz") == "200 active"

            await wait_until(active, 90)
            await cluster_world.create()

            async def pods_created() -> bool:
                return len(await cluster_world.kube.list("Pod", cluster_world.namespace)) == 3

            await wait_until(pods_created)
            assert await http_get("/healthz") == "200 ok"
            assert "matriarch_controller_active 1" in await http_get("/metrics")
        process.send_signal(signal.SIGTERM)
        assert await asyncio.wait_for(process.wait(), 30) == 0, log.read_text()[-3000:]
        lease = await cluster_world.get("Lease", LOCK)
        assert lease is not None
        assert not lease["spec"].get("holderIdentity")
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    for line in log.read_text().splitlines():
        assert json.loads(line)["level"] in {"info", "warning"}, line
