"""Back up a database that was restored to an earlier state, so that the state which it has left is not the newest."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup, outcomes
from matriarch.local.ownership.folder import has_own_backups
from matriarch.local.restore.request import Request
from matriarch.local.sources import Sources
from matriarch.repository.spec import StoreSpec
from matriarch.settings.stores import address


async def stores_to_update(own: Sources, request: Request) -> list[StoreSpec]:
    """Return the stores that need a backup after this restore. `own` has those of the destination's project.

    Call it before the restore. A store that the database does not back up to yet may be production's.
    """
    if request.is_latest:
        return []
    owned = []
    with contextlib.suppress(MatriarchError):  # The restore reports a server that does not respond.
        for spec in await in_thread(lambda: own.responding):
            with contextlib.suppress(MatriarchError):
                if await has_own_backups(spec, own.open_briefly, request.url):
                    owned.append(spec)
    return owned


async def back_up_restored(own: Sources, url: str, stores: Sequence[StoreSpec]) -> list[str]:
    """Return messages for the user. A failure is one of them, because the restore has succeeded."""
    if stores:
        outcomes.record_rollback(url)
    subject = own.project_subject
    databases = subject if isinstance(subject, tuple) else ()
    task = BackupTask(encryption=own.encrypts, compression=own.compresses, databases=databases)
    messages = []
    failed = []
    for spec in stores:
        try:
            stored = await backup.back_up(own, spec, backup.Request(url=url, task=task))
        except MatriarchError as error:
            own.stop.check()
            failed.append(address(spec))
            messages.append(
                f"The restored database is not backed up to {address(spec)}, whose newest backup is of the state that "
                f"it has left. Run `matriarch backup`. {error}"
            )
            outcomes.record_failed_backup(url, failed, str(error))
        else:
            messages.append(f"The restored database is backed up as {stored.opened.body.name} in {address(spec)}.")
    return messages
