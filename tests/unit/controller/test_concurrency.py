"""Reconciles continue when a lost node leaves many clusters with Pods that Kubernetes still reports as running."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.controller import concurrency
from matriarch.controller.cluster.gather import _query_agents
from matriarch.controller.concurrency import WorkerSlots
from matriarch.controller.env import Env
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.reconcile import RECONCILERS, work
from matriarch.controller.settings import Settings
from matriarch.decide.cluster.facts import Ref

POD = {
    "metadata": {"uid": "u"},
    "spec": {},
    "status": {"podIP": "10.0.0.9", "containerStatuses": [{"name": "postgres", "state": {"running": {}}}]},
}
VIEW: Any = SimpleNamespace(
    blueprint=SimpleNamespace(defaults=SimpleNamespace(health_timeout_milliseconds=5000)),
    existing={Ref("Pod", "orders-1"): POD},
)


class HungAgents:
    """Agents on a lost node. Requests hang until the test releases them."""

    def __init__(self) -> None:
        self.requests = 0
        self.released = asyncio.Event()

    async def poll(self, *_: object, **__: object) -> dict[str, Any]:
        self.requests += 1
        await self.released.wait()
        return {}


@pytest.fixture(autouse=True)
def short_response_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(concurrency, "USUAL_RESPONSE_TIME", 0.01)
    monkeypatch.setattr("matriarch.controller.cluster.gather.status_credentials", lambda _: "credentials")


def environment(agents: Any) -> Env:
    kube: Any = None
    return Env(kube, agents, kube, WorkQueue(), Settings(postgres_images={}))


async def test_clusters_with_hung_agent_do_not_block_others(monkeypatch: pytest.MonkeyPatch) -> None:
    agents = HungAgents()
    ended = list[Key]()
    reconciled = asyncio.Event()
    done = asyncio.Event()

    async def silent(key: Key, env: Env) -> None:
        await _query_agents(VIEW, env)
        ended.append(key)
        if len(ended) == 60:
            done.set()

    async def new(*_: object) -> None:
        reconciled.set()

    monkeypatch.setitem(RECONCILERS, "Silent", silent)
    monkeypatch.setitem(RECONCILERS, "New", new)
    env = environment(agents)
    for i in range(60):
        env.queue.add(Key("Silent", "prod", f"c-{i}"))
    env.queue.add(Key("New", "prod", "orders"))
    working = asyncio.create_task(work(env))
    async with asyncio.timeout(10):
        await reconciled.wait()
    assert (agents.requests, ended) == (60, [])
    agents.released.set()
    async with asyncio.timeout(10):
        await done.wait()
    await asyncio.sleep(0)  # let the last reconcile release its slot
    assert env.worker_slots == WorkerSlots(_taken=1, _left=env.worker_slots._left), "one slot is held for the next key"
    working.cancel()
    with suppress(asyncio.CancelledError):
        await working


async def test_concurrency_is_limited_to_configured_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    running = 0
    peak = 0
    ended = 0
    done = asyncio.Event()

    async def busy(*_: object) -> None:
        nonlocal running, peak, ended
        running += 1
        peak = max(peak, running)
        await asyncio.sleep(0.002)
        running = running - 1
        ended = ended + 1
        if ended == 40:
            done.set()

    monkeypatch.setitem(RECONCILERS, "New", busy)
    env = environment(None)
    for i in range(40):
        env.queue.add(Key("New", "prod", f"c-{i}"))
    working = asyncio.create_task(work(env))
    async with asyncio.timeout(10):
        await done.wait()
    working.cancel()
    assert peak == env.settings.workers


async def test_waiting_reconciles_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(concurrency, "MAX_WAITING", 2)
    slots = WorkerSlots()
    released = asyncio.Event()

    async def wait() -> None:
        with slots.waiting():
            await released.wait()
        slots.leave()

    runs = []
    for _ in range(4):
        async with asyncio.timeout(5):
            await slots.take(2)
        runs.append(asyncio.create_task(wait()))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.1):
            await slots.take(2)
    released.set()
    await asyncio.gather(*runs)
    assert (slots._taken, slots._aside) == (0, 0)
