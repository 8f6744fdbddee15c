"""Carry the application's settings from a backup's source to its restore.

The target's own may differ, above all on a temporary server. They are saved as a comment in the `create` section, which
psql and earlier releases ignore.
"""

from __future__ import annotations

import json

import asyncpg

from matriarch.repository.manifest_body import Properties
from matriarch.sql.application import ApplicationSettings, application_settings
from matriarch.sql.server import Session

_MARK = b"-- Application settings: "


async def settings_comment(session: Session) -> bytes:
    """Return the last line of the `create` section."""
    try:
        async with session.transaction():
            settings = await application_settings(session)
    except asyncpg.DataError:  # Roles are shared, so their settings need not be valid in this database's encoding.
        return b""
    return _MARK + json.dumps({"owners": settings.owners, "entries": settings.entries}).encode() + b"\n"


def settings_for_load(
    target: ApplicationSettings, properties: Properties, create_section: bytes
) -> ApplicationSettings:
    """Return the source's settings, over those of the target. Older backups have only those of the database."""
    entries = [*target.entries, *((setting.role, setting.name, setting.value) for setting in properties.settings)]
    entries.sort(key=lambda entry: entry[0] is not None)
    line = create_section.rstrip().rpartition(b"\n")[2]
    if not line.startswith(_MARK):
        return ApplicationSettings(target.owners, entries)
    saved = json.loads(line.removeprefix(_MARK))
    return ApplicationSettings([*target.owners, *saved["owners"]], entries + saved["entries"])
