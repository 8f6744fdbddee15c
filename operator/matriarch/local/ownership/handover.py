"""Let a project's backups continue after its database was restored elsewhere, or moved to PostgreSQL.

Only the project's own directory is switched. Any other store may be production's, and a recovery looks the same as a
colleague's or a staging restore, so the user gets the command that switches it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, partial
from pathlib import Path

from matriarch.backup.sqlite.identity import has_same_path
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import MatriarchError
from matriarch.local.ownership.folder import folder_for_backup, record_restored_file
from matriarch.local.stores import STORE_OUTAGE, probe
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.settings.project import Project
from matriarch.settings.stores import address


async def hand_over(project: Project, specs: Sequence[StoreSpec], url: str, restored: Manifest | None) -> list[str]:
    """Return messages for the user. A failure is one of them, because the restore or the move has succeeded."""
    messages = []
    if specs and restored and restored.body.sqlite and not has_same_path(restored, sqlite_path(url)):
        try:
            record_restored_file(project, sqlite_path(url))
        except OSError as error:
            messages.append(f"Cannot write {error.filename}: {error.strerror}.")
    for spec in specs:
        try:
            messages += await _hand_over_store(project, spec, url)
        except MatriarchError as error:
            messages.append(f"This database is not backed up to every store yet. {error}")
    return messages


async def _hand_over_store(project: Project, spec: StoreSpec, url: str) -> list[str]:
    # Compare without following links: a link may lead to a shared directory.
    path = Path(address(spec))
    is_default = path in project.local_stores and not await in_thread(path.is_symlink)
    is_private = is_default and project.is_private_store(str(path))
    if is_default and not await in_thread(path.exists):
        return []
    open_folder = cache(partial(open_store, outage=STORE_OUTAGE))
    await in_thread(lambda: probe(open_folder(spec)))
    folder = await folder_for_backup(spec, open_folder, url, may_start=is_private, has_data=True)
    store = open_folder(folder)
    if folder == spec or await in_thread(lambda: any(store.list("manifests"))):
        return []
    return [f"Backups continue in {store.address}. The older ones stay until you delete them."]
