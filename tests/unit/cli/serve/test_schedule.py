from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.cli.serve import server
from matriarch.cli.serve.backups import StoreContents
from matriarch.cli.serve.settings import backup_policy
from matriarch.common.cache import Cached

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
def test_the_variables(variables: dict[str, str], expected: Any) -> None:
    policy = backup_policy(variables, [], unencrypted=True)
    assert (policy.cron, policy.retention_days) == expected


async def test_a_run_starts_when_it_is_due_and_no_other_operation_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    now, started = START, []

    async def read_store() -> StoreContents:
        return StoreContents()

    backups: Any = SimpleNamespace(
        contents=Cached(read_store, 1.0),
        operations=SimpleNamespace(running=None),
        start_backup=lambda *_, scheduled: started.append(now),
    )
    monkeypatch.setattr(server, "POLL_SECONDS", 0)
    monkeypatch.setattr(server, "datetime", SimpleNamespace(now=lambda _: now))
    task = asyncio.create_task(server.run_schedule(backups, backup_policy({}, [], unencrypted=True), "dev"))
    for minutes, running in ((0, None), (1, "restore"), (2, None), (3, None), (5000, None), (5001, None)):
        now, backups.operations.running = START + timedelta(minutes=minutes), running
        for _ in range(20):
            await asyncio.sleep(0)
    task.cancel()
    assert started == [START, START + timedelta(minutes=2), START + timedelta(minutes=5000)]
