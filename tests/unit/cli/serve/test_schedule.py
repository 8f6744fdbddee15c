from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.cli.serve.settings import backup_policy
from matriarch.common.cache import Cached
from matriarch.local.health.store_reader import StoreContents
from matriarch.serve import schedule

START = datetime(2026, 3, 1, 1, 59, tzinfo=UTC)


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, ("0 2 * * *", 30)),
        ({"BACKUP_SCHEDULE": "0 30 3 * * *", "BACKUP_RETENTION_DAYS": "7"}, ("30 3 * * *", 7)),
        ({"BACKUP_SCHEDULE": '"@hourly"'}, ("0 * * * *", 30)),
        ({"BACKUP_SCHEDULE": "Off"}, (None, 30)),
    ],
)
def test_policy_is_read_from_variables(variables: dict[str, str], expected: Any) -> None:
    policy = backup_policy(variables, (), unencrypted=True)
    assert (policy.cron, policy.retention_days) == expected


async def runs(monkeypatch, steps, contents, failing=()):
    """Return the second and the stores of each backup. A step is a second, and the operation that is running then."""
    now = START
    started = []

    async def read_store():
        return contents

    def start_backup(operation, _options, only):
        started.append(((now - START).total_seconds(), *only))
        operation.pending_stores = list(failing)
        operation.ended.set()

    backups = SimpleNamespace(
        stores=[SimpleNamespace(address=name, contents=Cached(read_store, 1.0)) for name in ("disk", "s3")],
        operations=SimpleNamespace(running=None),
        start_backup=start_backup,
    )
    monkeypatch.setattr(schedule, "POLL_SECONDS", 0)
    monkeypatch.setattr(schedule, "datetime", SimpleNamespace(now=lambda _: now))
    task = asyncio.create_task(schedule.run_schedule(backups, backup_policy({}, (), unencrypted=True), "dev"))
    for seconds, running in steps:
        now = START + timedelta(seconds=seconds)
        backups.operations.running = running
        for _ in range(30):
            await asyncio.sleep(0)
    task.cancel()
    return started


async def test_a_run_starts_when_it_is_due_and_no_other_operation_runs(monkeypatch):
    steps = ((0, None), (60, "restore"), (120, None), (180, None), (300_000, None), (300_060, None))
    assert await runs(monkeypatch, steps, StoreContents()) == [(second, "disk", "s3") for second in (0, 120, 300_000)]


async def test_only_the_failed_store_is_retried_with_growing_pauses(monkeypatch):
    steps = [(second, None) for second in range(0, 75, 5)]
    found = await runs(monkeypatch, steps, StoreContents(readable=False), failing=["s3"])
    assert found == [(0, "disk", "s3"), (10, "s3"), (30, "s3"), (60, "disk", "s3"), (70, "s3")]


async def test_a_store_that_loses_its_backup_gets_another_within_an_hour(monkeypatch):
    steps = [(second, None) for second in (0, 60, 3000, 3660, 3700, 7300)]
    found = await runs(monkeypatch, steps, StoreContents())
    assert [second for second, *_ in found] == [0, 60, 3660, 7300]
