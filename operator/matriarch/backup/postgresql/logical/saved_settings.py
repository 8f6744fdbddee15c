"""Carry the application's settings and the extensions' versions from a backup's source to its restore.

The target's own may differ, above all on a temporary server. They are saved as a comment in the `create` section, which
psql ignores. Earlier releases ignore unknown keys there, but would refuse them in the manifest.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import asyncpg

from matriarch.repository.manifest_body import Properties
from matriarch.sql.application import ApplicationSettings, application_settings
from matriarch.sql.server import Session

_MARK = b"-- Application settings: "


async def settings_comment(session: Session, extension_versions: Mapping[str, str]) -> bytes:
    """Return the last line of the `create` section."""
    try:
        async with session.transaction():
            settings = await application_settings(session)
    except asyncpg.DataError:  # Roles are shared, so their settings need not be valid in this database's encoding.
        settings = ApplicationSettings()
    saved = {"owners": settings.owners, "entries": settings.entries, "extensions": extension_versions}
    return _MARK + json.dumps(saved).encode() + b"\n"


def saved_extension_versions(create_section: bytes) -> dict[str, str]:
    """Return the version of each extension. Backups before release 0.8 have none."""
    return dict(_read_comment(create_section).get("extensions", {}))


def settings_for_load(
    target: ApplicationSettings, properties: Properties, create_section: bytes
) -> ApplicationSettings:
    """Return the source's settings, over those of the target. Older backups have only those of the database."""
    entries = [*target.entries, *((setting.role, setting.name, setting.value) for setting in properties.settings)]
    entries.sort(key=lambda entry: entry[0] is not None)
    saved = _read_comment(create_section)
    return ApplicationSettings([*target.owners, *saved.get("owners", ())], [*entries, *saved.get("entries", ())])


def _read_comment(create_section: bytes) -> dict[str, Any]:
    line = create_section.rstrip().rpartition(b"\n")[2]
    return dict(json.loads(line.removeprefix(_MARK))) if line.startswith(_MARK) else {}
