"""Run the preconditions of the next backup, for `status`, `doctor` and the dashboard."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.local.ownership.folder import folder_for_backup
from matriarch.local.transfer import selected_databases
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import OpenStore
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store

TIMEOUT = 20.0  # seconds


async def check_next_backup(
    spec: StoreSpec, open_folder: OpenStore, url: str, task: BackupTask, keys: tuple[Kek, ...]
) -> None:
    """Raise the MatriarchError that would stop this backup before it reads any rows."""
    key = keys[0] if keys and task.encryption else None
    check = _check_file if is_sqlite_url(url) else _check_server
    try:
        async with asyncio.timeout(TIMEOUT):
            folder = await folder_for_backup(spec, open_folder, url, keys=(key,) if key else ())
            await check(open_folder(folder), url, task, key)
    except TimeoutError:
        message = f"The database or the store did not respond within {TIMEOUT:g} s."
        raise Unavailable(message, reason=Reason.TIMED_OUT) from None


async def _check_file(store: Store, url: str, task: BackupTask, key: Kek | None) -> None:
    from matriarch.backup.sqlite.backup import BackupRequest, check_preconditions
    from matriarch.backup.sqlite.in_use import require_not_replaced

    await asyncio.to_thread(require_not_replaced, sqlite_path(url))
    request = BackupRequest(store=store, path=sqlite_path(url), key=key, task=task)
    timer = asyncio.get_running_loop().call_later(TIMEOUT, request.stop.set)  # A thread notices only the flag.
    try:
        await in_thread(lambda: check_preconditions(request))
    finally:
        timer.cancel()


async def _check_server(store: Store, url: str, task: BackupTask, key: Kek | None) -> None:
    from matriarch.backup.postgresql.dump.backup import BackupRequest, check_preconditions
    from matriarch.sql.server import Server

    server = Server.from_url(url)
    task = replace(task, databases=task.databases or selected_databases(server))
    await check_preconditions(BackupRequest(store=store, servers=[server], prefer="any", key=key, task=task))
