"""Find out whether this machine could recover a server's base backups, by trying it with an empty temporary server."""

from __future__ import annotations

from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.drill.server import temporary_server
from matriarch.backup.postgresql.installed_tools import require_tool
from matriarch.common.errors import Refused
from matriarch.postgres.sql import literal
from matriarch.sql.server import Server, Session

_NAME = "matriarch serve"
_PROGRAMS = ("postgres", "pg_controldata", "pg_dump", "psql")
_LOCALES = """
SELECT DISTINCT locale FROM pg_catalog.pg_database, unnest(ARRAY[datcollate::text, datctype::text]) AS locale
 WHERE datallowconn
"""


@dataclass(frozen=True, slots=True)
class Needs:
    major: int
    locales: frozenset[str]
    extensions: frozenset[str]


async def read_needs(server: Server) -> Needs:
    """Read the extensions of the URL's database, and the locales of all, because a recovery opens each of them.

    Any role may do that. Raises MatriarchError or a driver's error.
    """
    async with server.session(server.database or "postgres", name=_NAME) as session:
        needs = Needs(
            major=session.get_server_version().major,
            locales=await _names(session, _LOCALES),
            extensions=await _names(session, "SELECT extname FROM pg_catalog.pg_extension"),
        )
        await session.close(timeout=5)  # Terminating it would log an error on the server.
    return needs


def find_missing_programs(major: int) -> list[str]:
    """Return a sentence for the first one. It names the package, which usually has the others too."""
    try:
        for program in _PROGRAMS:
            require_tool(program, major)
    except Refused as error:
        return [str(error)]
    return []


async def find_missing(needs: Needs) -> list[str]:
    """Return a sentence for each kind of thing that a temporary server on this machine lacks."""
    try:
        async with temporary_server() as temporary:
            await temporary.start_empty(needs.major, {})
            async with temporary.server.session("postgres", name=_NAME) as session:
                available = await _names(session, "SELECT name FROM pg_catalog.pg_available_extensions")
                locales = [name for name in sorted(needs.locales) if not await _has_locale(session, name)]
    except Refused as error:
        return [str(error)]
    missing = []
    if locales:
        missing.append(f"Install the locales {', '.join(locales)}.")
    if extensions := sorted(needs.extensions - available):
        missing.append(f"Install the extensions {', '.join(extensions)} for PostgreSQL {needs.major}.")
    return missing


async def _names(session: Session, query: str) -> frozenset[str]:
    return frozenset(name for (name,) in await session.fetch(query))


async def _has_locale(session: Session, name: str) -> bool:
    try:
        await session.execute(f"CREATE COLLATION public.trial (locale = {literal(name)}); DROP COLLATION public.trial")
    except asyncpg.InvalidParameterValueError:
        return False
    return True
