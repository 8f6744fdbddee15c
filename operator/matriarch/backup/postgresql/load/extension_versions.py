"""Create each extension in the version that the source had, if the target can install it.

pg_dump names no version, so a restore would get the target's default. PostgreSQL cannot downgrade an extension
afterwards, and the application may depend on the older one.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from matriarch.postgres.sql import literal
from matriarch.sql.server import Session

# Their SQL must match the loaded library, although PostgreSQL also lists the versions of their other scripts.
_ONLY_DEFAULT_VERSION = {"citus", "timescaledb"}
_CREATE = re.compile(r'(CREATE EXTENSION IF NOT EXISTS ("(?:[^"]|"")+"|\S+) WITH SCHEMA .*);(\s*)', re.DOTALL)
_INSTALLABLE = "SELECT name::text, version FROM pg_catalog.pg_available_extension_versions"
_DEFAULTS = "SELECT name::text, default_version FROM pg_catalog.pg_available_extensions"
_INSTALLED = "SELECT extname::text, extversion FROM pg_catalog.pg_extension"


async def choose_versions(session: Session, saved: Mapping[str, str]) -> dict[str, str]:
    """Return the version in which the session's server creates each of the `saved` extensions that it has."""
    if not saved:
        return {}
    defaults = dict(map(tuple, await session.fetch(_DEFAULTS)))
    chosen = {name: defaults[name] for name in saved if name in defaults}
    if chosen.items() <= saved.items():
        return chosen  # The next query reads the scripts' folder once for every extension.
    installable = set(map(tuple, await session.fetch(_INSTALLABLE)))
    for name in chosen.keys() - _ONLY_DEFAULT_VERSION:
        if (name, saved[name]) in installable:
            chosen[name] = saved[name]
    return chosen


async def installed_versions(session: Session) -> dict[str, str]:
    return dict(map(tuple, await session.fetch(_INSTALLED)))


def with_version(sql: str, versions: Mapping[str, str]) -> str:
    """Add the version to a dump's CREATE EXTENSION. Return any other statement as it is."""
    if (match := _CREATE.fullmatch(sql)) is None:
        return sql
    statement, identifier, line_end = match.groups()
    name = identifier[1:-1].replace('""', '"') if identifier.startswith('"') else identifier
    return f"{statement} VERSION {literal(versions[name])};{line_end}" if name in versions else sql


def change_warnings(
    database: str, restored: Collection[str], saved: Mapping[str, str], actual: Mapping[str, str]
) -> list[str]:
    """Name each of the `restored` extensions whose version on the target is not the saved one."""
    changed = [name for name in sorted(restored) if name in saved and name in actual and saved[name] != actual[name]]
    return [
        f"The extension {name} of {database} has version {saved[name]} in the backup, but gets {actual[name]} here."
        for name in changed
    ]
