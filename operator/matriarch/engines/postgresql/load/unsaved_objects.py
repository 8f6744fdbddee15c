"""What replaced databases have and no logical backup: a restore in place keeps those that have any of it.

The safety backup is one without a superuser. It warns of what it lacks and is complete all the same, and after the
switch nothing else has it. Looked for here and not there: the door is closed, so both see the same data.
"""

from __future__ import annotations

from collections.abc import Sequence

import asyncpg

from matriarch.common.errors import MatriarchError
from matriarch.engines.postgresql import databases
from matriarch.engines.postgresql.logical import extensions
from matriarch.engines.postgresql.server import Server, Session

_NAMED = 3  # things of a kind, and databases, in a sentence


async def find(session: Session, server: Server, names: Sequence[str]) -> dict[str, str]:
    """Those of the databases `names` that are there and that no logical backup has whole, each with what it lacks."""
    there = await session.fetch(
        "SELECT datname::text FROM pg_catalog.pg_database WHERE datname = ANY ($1) ORDER BY 1", list(names)
    )
    found = {}
    for (name,) in there:
        try:
            async with server.session(name, name="matriarch restore") as inside:
                lacks = await _lacks(inside)
        except (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, MatriarchError, OSError):
            lacks = ["nobody could look into it"]  # so it may have some
        if lacks:
            found[name] = ", ".join(lacks)
    return found


async def _lacks(session: Session) -> list[str]:
    lacks = [f"rows of {_some(tables)}"] if (tables := await extensions.own_rows(session)) else []
    if views := await databases.of_foreign_tables(session):
        lacks.append(f"rows of {_some(views)}")
    if mappings := await session.fetchval(
        "SELECT count(*) FROM pg_catalog.pg_user_mapping WHERE umoptions IS NOT NULL"
    ):
        lacks.append(f"options of user mappings ({mappings})")
    installed = [row[0] for row in await session.fetch("SELECT extname::text FROM pg_catalog.pg_extension ORDER BY 1")]
    return lacks + [f"the extension {name}" for name in installed if name in extensions.HINDERING]


def listed(found: dict[str, str]) -> str:
    """For a sentence."""
    return _some([f"{name} ({lacks})" for name, lacks in found.items()])


def warnings(names: str) -> tuple[str, ...]:
    """What a person has to know and do; `names` as `listed` gives them."""
    if not names:
        return ()
    kept = (
        f"Replaced databases are kept, for no logical backup has all of them: {names}. Take from there as a superuser "
        "what is missing, then DROP DATABASE: they take room on every volume."
    )
    return (kept,)


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return ", ".join(names[:_NAMED]) + more
