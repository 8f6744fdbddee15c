"""A lost node takes an instance from many clusters, and Kubernetes says for long that its containers run."""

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


class Lost:
    """Agents of a lost node: as long as the test goes on nobody stops waiting for them."""

    def __init__(self) -> None:
        self.asked = 0
        self.back = asyncio.Event()

    async def status(self, *_: object, **__: object) -> dict[str, Any]:
        self.asked += 1
        await self.back.wait()
        return {}


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(concurrency, "USUAL_RESPONSE_TIME", 0.01)
    monkeypatch.setattr("matriarch.controller.cluster.gather.status_credentials", lambda _: "credentials")


def environment(agents: Any) -> Env:
    kube: Any = None
    return Env(kube, agents, kube, WorkQueue(), Settings(postgres_images={}))


async def test_clusters_with_a_silent_agent_hold_up_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    agents = Lost()
    ended = list[Key]()
    looked = asyncio.Event()
    done = asyncio.Event()

    async def silent(key: Key, env: Env) -> None:
        await _query_agents(VIEW, env)
        ended.append(key)
        if len(ended) == 60:
            done.set()

    async def new(*_: object) -> None:
        looked.set()

    monkeypatch.setitem(RECONCILERS, "Silent", silent)
    monkeypatch.setitem(RECONCILERS, "New", new)
    env = environment(agents)
    for i in range(60):
        env.queue.add(Key("Silent", "prod", f"c-{i}"))
    env.queue.add(Key("New", "prod", "orders"))
    working = asyncio.create_task(work(env))
    async with asyncio.timeout(10):
        await looked.wait()
    assert (agents.asked, ended) == (60, [])
    agents.back.set()
    async with asyncio.timeout(10):
        await done.wait()
    await asyncio.sleep(0)  # in which the last one leaves
    assert env.places == WorkerSlots(_taken=1, _left=env.places._left), "only the one for the next key"
    working.cancel()
    with suppress(asyncio.CancelledError):
        await working


async def test_no_more_than_the_settings_say_where_agents_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    at_once = 0
    most = 0
    ended = 0
    done = asyncio.Event()

    async def busy(*_: object) -> None:
        nonlocal at_once, most, ended
        at_once += 1
        most = max(most, at_once)
        await asyncio.sleep(0.002)
        at_once = at_once - 1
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
    assert most == env.settings.workers


async def test_those_that_wait_aside_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(concurrency, "MAX_WAITING", 2)
    found = WorkerSlots()
    back = asyncio.Event()

    async def wait() -> None:
        with found.waiting():
            await back.wait()
        found.leave()

    runs = []
    for _ in range(4):
        async with asyncio.timeout(5):
            await found.take(2)
        runs.append(asyncio.create_task(wait()))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.1):
            await found.take(2)
    back.set()
    await asyncio.gather(*runs)
    assert (found._taken, found._aside) == (0, 0)
