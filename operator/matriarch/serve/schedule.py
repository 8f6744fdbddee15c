"""Take the backups of BACKUP_SCHEDULE, and make up for those that were missed or have failed."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta

from matriarch.common.backoff import backoff
from matriarch.local.configuration import BackupPolicy
from matriarch.local.health.conditions import is_overdue
from matriarch.serve.backups import Backups
from matriarch.serve.operations import Operation

POLL_SECONDS = 1.0  # the wall clock is polled, because timers stop while a laptop is suspended
FIRST_RETRY_DELAY = timedelta(seconds=10)
MAX_RETRY_DELAY = timedelta(hours=1)
RECHECK_INTERVAL = timedelta(hours=1)  # for a backup that was lost or damaged later; it also limits their replacements


async def run_schedule(backups: Backups, policy: BackupPolicy, cluster: str) -> None:
    """Run until cancelled. A retry writes only to the stores that still lack the backup."""
    if policy.cron is None or policy.lacks_key:
        return
    now = datetime.now(UTC)
    # After a boot, the network may come up late.
    pending = await _find_overdue(backups, policy, now, counts_unreadable=True)
    checked = now
    due = policy.next_run(now)
    not_before = now
    attempts = 0
    while True:
        now = datetime.now(UTC)
        if due is not None and now >= due:
            pending = [store.address for store in backups.stores]
            due = policy.next_run(now)
            not_before = now
            attempts = 0
        if not pending and now >= checked + RECHECK_INTERVAL:
            pending = await _find_overdue(backups, policy, now, counts_unreadable=False)
            checked = now
            attempts = 0
        if pending and now >= not_before and backups.operations.running is None:
            operation = Operation("Backup", f"{cluster}-scheduled-{now:%Y%m%d-%H%M%S}", is_scheduled=True)
            backups.start_backup(operation, {}, pending)
            await operation.ended.wait()
            pending = operation.pending_stores
            attempts = attempts + 1
            checked = now
            not_before = datetime.now(UTC) + backoff(attempts, FIRST_RETRY_DELAY, MAX_RETRY_DELAY)
        await asyncio.sleep(POLL_SECONDS)


async def _find_overdue(backups: Backups, policy: BackupPolicy, now: datetime, *, counts_unreadable: bool) -> list[str]:
    overdue = []
    for store in backups.stores:
        contents = await store.contents.get()
        is_due = is_overdue(contents, policy, now) or contents.is_newest_damaged
        if is_due or (counts_unreadable and not contents.readable):
            overdue.append(store.address)
    return overdue
