"""Find out whether a backup was taken of the database at a URL.

`backups.py` asks which backups may replace a database, and so also accepts those of its namesakes on other machines.
This is the stricter question: a developer's database must not be taken for production's because of its name.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from matriarch.backup.sqlite.identity_record import read_identity
from matriarch.common.database_url import is_sqlite_url, require_file, sqlite_path
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.local.ownership.backups import own_backups, subject_of
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Server, read_server_facts
from matriarch.sql.sessions import DRIVER_ERRORS

_TIMEOUT = 60  # seconds


async def is_source_of(url: str, store: Store, manifest: Manifest, keys: tuple[Kek, ...]) -> bool:
    """Raises MatriarchError if the database cannot be reached."""
    backup = manifest.body
    if is_sqlite_url(url) != (backup.sqlite is not None):
        return False
    if backup.sqlite is not None:
        return _is_same_file(sqlite_path(url), backup.sqlite.path, manifest.identity)

    if not await asyncio.to_thread(own_backups(subject_of(url), keys).includes, store, manifest):
        return False
    server = Server.from_url(url)
    async with server.session(server.database or "postgres", name="matriarch rehearsal") as session:
        try:
            facts = await asyncio.wait_for(read_server_facts(session), _TIMEOUT)
        except (*DRIVER_ERRORS, TimeoutError) as error:
            message = f"{server.address} did not report its identity: {safe_error_text(error)}"
            raise Unavailable(message, reason=Reason.SOURCE_UNAVAILABLE) from None
    # A staging server that was restored from a physical backup has the same identifier, but a timeline of its own.
    return (facts.system_identifier, facts.timeline) == (backup.origin.system_identifier, backup.origin.timeline)


def _is_same_file(path: Path, backed_up_path: str, backed_up_identity: str | None) -> bool:
    require_file(path)
    if backed_up_identity is None:  # as in a backup of 0.7
        return os.path.realpath(backed_up_path) == os.path.realpath(path)
    return backed_up_identity == read_identity(path)
