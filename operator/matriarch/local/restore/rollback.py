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
from matriarch.repository.manifest import Manifest
from matriarch.repository.names import parse_timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.settings.stores import address


def is_rollback(own: Sources, request: Request, read: Sequence[StoreSpec]) -> bool:
    """`own` has the stores of the destination's project, and `read` those that the restore may read."""
    return not (request.is_latest and set(map(address, own.specs)) <= set(map(address, read)))


async def stores_to_update(own: Sources, request: Request) -> list[StoreSpec]:
    """Return the stores that need a backup after a rollback.

    Call it before the restore. A store that the database does not back up to yet may be production's.
    """
    owned = []
    with contextlib.suppress(MatriarchError):  # The restore reports a server that does not respond.
        for spec in await in_thread(lambda: own.responding):
            with contextlib.suppress(MatriarchError):
                if await has_own_backups(spec, own.open_briefly, request.url):
                    owned.append(spec)
    return owned


async def back_up_restored(
    own: Sources, request: Request, restored: Manifest, stores: Sequence[StoreSpec]
) -> list[str]:
    """Return messages for the user. A failure is one of them, because the restore has succeeded."""
    url = request.url
    outcomes.record_rollback(url, to=request.time or parse_timestamp(restored.body.started))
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
