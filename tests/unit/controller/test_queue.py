"""The work queue: deduplication, requeueing during a run, retries and priorities."""

from __future__ import annotations

import asyncio

import pytest

from matriarch.controller import queue as queues
from matriarch.controller.queue import MIN_RETRY_DELAY, Key, WorkQueue

ORDERS = Key("DatabaseCluster", "prod", "orders")
USERS = Key("DatabaseCluster", "prod", "users")


async def test_zero_delay_queues_immediately() -> None:
    queue = WorkQueue()
    queue.add_after(ORDERS, 0)
    assert queue.waiting == 1
    assert await queue.get() == ORDERS


async def test_key_added_during_run_is_requeued_afterwards() -> None:
    queue = WorkQueue()
    queue.add(ORDERS)
    await queue.get()
    queue.add_after(ORDERS, 0)
    assert queue.waiting == 0
    queue.done(ORDERS)
    assert await queue.get() == ORDERS


async def test_delayed_key_added_during_run_is_not_lost() -> None:
    queue = WorkQueue()
    queue.add(ORDERS)
    queue.discard_later(await queue.get())
    queue.add_after(ORDERS, 0.05)
    queue.done(ORDERS)
    assert await asyncio.wait_for(queue.get(), 10) == ORDERS


async def test_delayed_adds_are_deduplicated() -> None:
    queue = WorkQueue()
    for _ in range(5):
        queue.add_after(ORDERS, 0.05)
    assert await asyncio.wait_for(queue.get(), 10) == ORDERS
    queue.done(ORDERS)
    await asyncio.sleep(0.1)
    assert queue.waiting == 0


async def test_failing_time_counts_from_first_failure_until_success(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 100.0
    monkeypatch.setattr(queues.time, "monotonic", lambda: now)
    queue = WorkQueue()
    assert 0 < queue.retry(ORDERS) <= MIN_RETRY_DELAY
    now += 50
    assert queue.retry(ORDERS) > MIN_RETRY_DELAY
    queue.retry(USERS)
    now += 10
    assert queue.failing() == {ORDERS: 60, USERS: 10}
    queue.forget(ORDERS)
    assert queue.failing() == {USERS: 10}
    queue.retry(ORDERS)
    assert queue.failing() == {ORDERS: 0, USERS: 10}


async def test_changes_and_routine_work_take_turns() -> None:
    queue = WorkQueue()
    keys = [Key("DatabaseCluster", "prod", f"db{n}") for n in range(6)]
    for key in keys:
        queue.add(key, urgent=False)
    queue.add(keys[5])
    queue.add_after(keys[4], 0.01, urgent=True)
    queue.add(keys[5], urgent=False)
    await asyncio.sleep(0.05)
    assert [keys.index(await queue.get()) for _ in keys] == [5, 0, 4, 1, 2, 3]
    assert queue.waiting == 0


async def test_a_change_during_a_reconcile_stays_urgent() -> None:
    queue = WorkQueue()
    queue.add(ORDERS, urgent=False)
    await queue.get()
    queue.add(USERS, urgent=False)
    queue.add(ORDERS)
    queue.add(ORDERS, urgent=False)
    queue.done(ORDERS)
    assert [await queue.get(), await queue.get()] == [ORDERS, USERS]
