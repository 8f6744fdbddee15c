"""Take the base backups of a continuous backup."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.backup.postgresql.basebackup.backup import backup
from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest
from matriarch.backup.postgresql.continuous import live_wal
from matriarch.backup.postgresql.continuous.folder import ArchiveFolder
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.repository.manifest_body import Body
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
