"""Take the base backups of a continuous backup, and expire them together with their WAL."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import timedelta

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.backup.postgresql.basebackup.backup import backup
from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest
from matriarch.backup.postgresql.continuous import live_wal
from matriarch.backup.postgresql.continuous.folder import ArchiveFolder
from matriarch.backup.postgresql.wal_archive import expire as wal_expiry
from matriarch.backup.survivors import checked_retention
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.decide.backup.wal_retention import WalRetentionStep
from matriarch.repository import catalog, expire
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_body import Body
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server

MAX_RATE = 64 << 20  # bytes per second; the application shares the server's disk and CPU
_CHECK_SECONDS = 1.0


async def take_base_backup(server: Server, folder: ArchiveFolder, check: Callable[[], None]) -> Body:
    """`check` is called every second, and can raise to abandon the backup. Raises MatriarchError."""
    stop = StopFlag()
    request = PhysicalBackupRequest(
        store=open_store(folder.spec, stop),
        server=server,
        pgdata=None,
        key=folder.keys[0] if folder.keys else None,
        encryption=bool(folder.keys),
        primary_only=True,
        slot_timeout=live_wal.SLOT_TIMEOUT,
        schedule=BASE_SCHEDULE,
        tracker=ProgressTracker(throttle=Throttle(MAX_RATE, stop.sleep)),
        stop=stop,
    )
    check()
    task = asyncio.create_task(backup(request))
    try:
        while not (await asyncio.wait([task], timeout=_CHECK_SECONDS))[0]:
            check()
    finally:
        stop.set()  # Threads notice only the flag.
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    body = task.result().body
    if body.suspect:
        raise Corrupt(" ".join(body.warnings), reason=Reason.SUSPECT)
    return body


def apply_retention(folder: ArchiveFolder, days: int, stop: StopFlag) -> str:
    """Keep what a recovery to any time in the last `days` needs. Return what was deleted, or an empty string."""
    store = folder.store
    rules = Retention(days=days, window_days=days, schedule=BASE_SCHEDULE)
    catalog.sweep(store)
    rules = checked_retention(store, rules, folder.keys, ProgressTracker(), stop, _is_physical)
    backups = expire.retain(store, folder.keys, rules, None, among=_is_physical).deleted
    action = wal_expiry.apply_expiry(store, wal_expiry.plan_expiry(store, folder.keys, timedelta(days=days)))
    files = action.files if action.step is WalRetentionStep.DELETE else ()
    if not backups and not files:
        return ""
    return f"Deleted {counted(len(backups), 'expired base backup')} and {counted(len(files), 'WAL file')}."


def _is_physical(_store: Store, manifest: Manifest) -> bool:
    return manifest.body.physical is not None
