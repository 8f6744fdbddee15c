"""Take the backups of BACKUP_SCHEDULE."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

from matriarch.cli.serve.backups import Backups
from matriarch.cli.serve.operations import Operation
from matriarch.cli.serve.responses import is_overdue
from matriarch.cli.serve.settings import BackupPolicy

POLL_SECONDS = 1.0  # the wall clock is polled, because timers stop while a laptop is suspended


async def run_schedule(backups: Backups, policy: BackupPolicy, cluster: str) -> None:
    """Run until cancelled. An empty store gets a backup at once, and so does one that has missed any runs."""
    if policy.cron is None or policy.lacks_key:
        return
    now = datetime.now(UTC)
    due = now if is_overdue(await backups.contents.get(), policy, now) else policy.next_run(now)
    while due is not None:
        now = datetime.now(UTC)
        if now >= due and backups.operations.running is None:
            backups.start_backup(Operation("Backup", f"{cluster}-scheduled-{now:%Y%m%d-%H%M%S}"), {}, scheduled=True)
            due = policy.next_run(now)
        await asyncio.sleep(POLL_SECONDS)
