"""Health checks in place of full reconciles, for one cluster and for many, and the benchmark."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench.scale.copies import read_namespace
from bench.scale.fleet import Fleet, SimulatedCluster
from dev.host import PROJECT
from matriarch.controller import queue as work_queue
from matriarch.controller.backup import reconcile as backup_reconcile
from matriarch.controller.cluster import health_check, status
from matriarch.controller.cluster.health_check import KIND, check_health
from matriarch.controller.env import Env
from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import run_health_checks, run_one
from matriarch.kube.client import Kube, Object
from tests.apiserver.cluster_world import ClusterWorld, cluster_world

__all__ = ["backup_reconcile", "cluster_world"]


@pytest.fixture
async def world(cluster_world: ClusterWorld, monkeypatch: pytest.MonkeyPatch) -> ClusterWorld:
    """One cluster with pending Pods, under a controller that has a thousand others."""
    began = time.time() - 1
    monkeypatch.setattr(status, "_offset", lambda _: -began)  # progress is due every 300 s from now
    cluster_world.env.settled.update({Key("DatabaseCluster", "other", f"db{n}"): None for n in range(1000)})
    await cluster_world.create()
    await cluster_world.reconcile(3)
    return cluster_world


@pytest.fixture
async def agents(world: ClusterWorld) -> AsyncIterator[SimulatedCluster]:
    kube = Kube(world.kube._connection)
    async with Fleet(kube) as fleet:
        await fleet.run_pods(world.namespace, world.name)
        await fleet.run_agents(await read_namespace(kube, world.namespace))
        await world.reconcile(3)
        assert (await world.status())["phase"] == "Ready"
        yield fleet.clusters[world.namespace, world.name]
    await kube.close()


def advance_clock(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    monkeypatch.setattr(Env, "now", lambda _: datetime.now(UTC) + timedelta(seconds=seconds))


async def run_health_check(world: ClusterWorld) -> float | str:
    """Run a health check. Return the seconds until the next one, or the name of the cluster that it queued."""
    queue = world.env.queue
    assert world.env.settled[world.key] is not None
    while queue.waiting:
        queue.done(await queue.get())
    next_check = await check_health(world.key._replace(kind=KIND), world.env)
    if next_check is not None:
        return next_check
    queue.done(queued := await asyncio.wait_for(queue.get(), 1))
    return queued.name


async def reported_status(world: ClusterWorld) -> Object:
    """Run a health check and the write that it may queue, and return the status."""
    assert 0 < await run_health_check(world) <= 10
    if world.env.queue.waiting:
        await run_one(await world.env.queue.get(), world.env)
    return await world.status()


async def test_a_healthy_cluster_needs_the_api_server_only_to_report_progress(
    world: ClusterWorld, agents: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(world.kube, "_call", None)
        polls = len(agents.polls)
        assert 0 < await run_health_check(world) <= 10
        assert len(agents.polls) == polls + 1
        advance_clock(patch, 301)
        assert 0 < await run_health_check(world) <= 10
    for seconds, is_due in ((31, False), (301, True), (332, False), (602, True)):
        before = await world.status()
        advance_clock(monkeypatch, seconds)
        after = await reported_status(world)
        assert (after["instanceStatuses"][0]["lsn"] != before["instanceStatuses"][0]["lsn"]) == is_due
        assert after["conditions"] == before["conditions"]


async def test_lag_is_reported_in_time_and_its_metric_is_always_current(
    world: ClusterWorld, agents: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(METRICS, "seen", {(world.namespace, world.name): cluster_gauges(await world.resource())})
    for step, (lag, written) in enumerate(((90.0, 90), (2.0, 2), (3.0, 2)), 1):
        agents.overrides = {"orders-2": {"lag_seconds": lag}}
        advance_clock(monkeypatch, 30 * step)
        assert (await reported_status(world))["instanceStatuses"][1]["lagSeconds"] == written
        assert f'replica_lag_seconds{{cluster="orders",namespace="{world.namespace}"}} {lag}' in METRICS.text({}, {})
    await world.kube.delete(*world.key)
    await world.reconcile()
    assert (world.namespace, world.name) not in METRICS.progress


@pytest.mark.usefixtures("agents")
async def test_an_interval_in_the_spec_is_kept(world: ClusterWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.change(replication={"syncIntervalMilliseconds": 30_000})
    await world.reconcile(3)
    for seconds in (29, 58):
        before = await world.status()
        advance_clock(monkeypatch, seconds)
        assert (await reported_status(world))["reportedAt"] > before["reportedAt"]


async def test_health_checks_continue_while_no_worker_is_free(world: ClusterWorld, agents: SimulatedCluster) -> None:
    await world.change(replication={"healthCheck": {"intervalMilliseconds": 1000, "timeoutMilliseconds": 1000}})
    await world.reconcile(3)
    for _ in range(world.env.settings.workers):
        await world.env.worker_slots.take(world.env.settings.workers)
    polls = len(agents.polls)
    checking = asyncio.create_task(run_health_checks(world.env))
    try:
        async with asyncio.timeout(30):
            while len(agents.polls) < polls + 3:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
    finally:
        checking.cancel()


async def test_any_other_report_of_an_agent_queues_a_full_reconcile(
    world: ClusterWorld, agents: SimulatedCluster
) -> None:
    assert 0 < await run_health_check(world) <= 10
    for instance, change in (
        ("orders-1", {"door": "closed"}),
        ("orders-1", {"streams": []}),
        ("orders-1", {"disk": {"state": "low"}}),
        ("orders-2", {"ready": False}),
        ("orders-2", {"api_away": True}),
        ("orders-3", {"warnings": ["a slot is inactive"]}),
        ("orders-3", {"pending_restart": {"max_connections": {"from": "100", "to": "200"}}}),
    ):
        agents.overrides = {instance: change}
        assert await run_health_check(world) == "orders", change
    agents.overrides = {}
    assert 0 < await run_health_check(world) <= 10


@pytest.mark.usefixtures("agents")
async def test_progress_never_overwrites_a_newer_status(world: ClusterWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.kube.patch(*world.key, {"status": {"phase": "FailingOver"}}, subresource="status")
    advance_clock(monkeypatch, 301)
    assert (await reported_status(world))["phase"] == "FailingOver"
    assert await asyncio.wait_for(world.env.queue.get(), 1) == world.key


@pytest.mark.usefixtures("agents")
@pytest.mark.parametrize("can_read_store", [True, False])
async def test_a_health_check_states_the_same_recovery_point_as_a_reconcile(
    world: ClusterWorld, monkeypatch: pytest.MonkeyPatch, *, can_read_store: bool
) -> None:
    """The point depends on the part of the status that the backup reconciler owns."""
    start = "2026-01-01T00:00:00Z"
    window = {"since": start, "until": "2026-01-02T00:00:00Z", "store": "s3", "place": "s3://backups"}
    monkeypatch.setattr(status.recoverable, "next_window", lambda *_: None if can_read_store else window)
    store = {"name": "s3"} if can_read_store else {"name": "s3", "accessError": "denied"}
    backup = {"coveredUntil": start, "store": "s3", "stores": [store]}
    await world.kube.patch(*world.key, {"status": {"backup": backup}}, subresource="status")
    await world.reconcile(2)
    expected = start if can_read_store else None
    assert (await world.status()).get("recoverableUntil") == expected
    advance_clock(monkeypatch, 301)
    assert (await reported_status(world)).get("recoverableUntil") == expected


async def test_a_stuck_cluster_backs_off_until_time_changes_its_status(
    world: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    unbound = {"type": "PodScheduled", "status": "False", "message": "pod has unbound immediate PersistentVolumeClaims"}
    await world.kube.patch(
        "Pod", world.namespace, "orders-1", {"status": {"conditions": [unbound]}}, subresource="status"
    )
    advance_clock(monkeypatch, 15)
    await world.reconcile()
    assert 0 < await run_health_check(world) <= 10
    assert await world.condition("Stalled") is None
    advance_clock(monkeypatch, 3600)
    assert await run_health_check(world) == "orders"
    await world.reconcile()
    assert await world.condition("Stalled") is not None


class Controller:
    """Runs the queues of a controller with this one cluster, on a clock that the test advances."""

    def __init__(self, world: ClusterWorld, monkeypatch: pytest.MonkeyPatch) -> None:
        self.env = world.env
        self.elapsed = 0
        self.requests: Counter[str] = Counter()
        send = world.kube._send

        def count(method: str, path: str, **rest: object) -> object:
            self.requests[f"{method} {path}"] += 1
            return send(method, path, **rest)

        began = time.monotonic()
        today = datetime.now(UTC)
        for module in (work_queue, health_check):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: began + self.elapsed))
        monkeypatch.setattr(Env, "now", lambda _: today + timedelta(seconds=self.elapsed))
        monkeypatch.setattr(world.kube, "_send", count)
        self.env.settled.clear()
        self.env.queue.add(world.key)

    async def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.elapsed += 1
            for queue in (self.env.health_checks, self.env.queue):
                queue._fire()
                while queue.waiting:
                    await run_one(await queue.get(), self.env, queue)


@pytest.mark.usefixtures("agents")
async def test_the_only_cluster_costs_few_requests_while_idle(
    world: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    controller = Controller(world, monkeypatch)
    await controller.run(60)
    controller.requests.clear()
    await controller.run(600)
    assert (await world.status())["phase"] == "Ready"
    assert 0 < controller.requests.total() / 10 <= 30, controller.requests


async def test_a_fault_without_an_event_is_reported_within_one_interval(
    world: ClusterWorld, agents: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    controller = Controller(world, monkeypatch)
    await controller.run(60)
    for overrides, healthy in (({"orders-1": {"door": "closed"}}, "False"), ({}, "True")):
        agents.overrides = overrides
        await controller.run(11)
        assert (await world.condition("Available"))["status"] == healthy


async def test_a_cluster_that_is_not_ready_reads_its_objects_in_every_interval(world: ClusterWorld) -> None:
    """It may wait for something that raises no event, such as a Secret or a quota."""
    world.env.settled.clear()
    assert 0 < await world.reconcile() <= 10


def test_the_benchmark_runs(tmp_path: Path) -> None:
    results = tmp_path / "scale.jsonl"
    arguments = ["--clusters", "20", "--stuck", "2", "--seconds", "3", "--changes", "4", "--results", str(results)]
    subprocess.run(
        [sys.executable, "-m", "bench.scale.many_clusters", *arguments], cwd=PROJECT, check=True, timeout=600
    )
    healthy, stuck = map(json.loads, results.read_text().splitlines())
    assert (healthy["clusters"], healthy["ready"], healthy["reaction_s"]["samples"]) == (20, 20, 4)
    assert healthy["peak_rss_mib"] >= healthy["rss_mib"] > 0
    assert len(healthy["harness_cpu_cores"]) == 3
    assert (stuck["stuck"], stuck["first_status_s"]["samples"]) == (2, 1)
