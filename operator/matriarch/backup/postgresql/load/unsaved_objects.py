"""Find data in replaced databases that no logical backup contains. An in-place restore keeps those databases.

The safety backup runs without a superuser. It warns about what it cannot save but still completes, so after the switch
the replaced database holds the only copy. The check can run here instead of in the backup, because the connection gate
is closed and both see the same data.
"""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.backup.postgresql import databases
from matriarch.backup.postgresql.logical import extensions
from matriarch.common.errors import MatriarchError
from matriarch.sql.server import Server, Session
from matriarch.sql.sessions import DRIVER_ERRORS

_MAX_LISTED = 3  # Maximum number of databases, or of objects of one kind, that a message names.


async def find(session: Session, server: Server, names: Sequence[str]) -> dict[str, str]:
    """Map each existing database in `names` that a logical backup cannot fully save to what the backup lacks."""
    existing = await session.fetch(
        "SELECT datname::text FROM pg_catalog.pg_database WHERE datname = ANY ($1) ORDER BY 1", list(names)
    )
    unsaved = {}
    for (name,) in existing:
        try:
            async with server.session(name, name="matriarch restore") as inside:
                lacks = await _find_unsaved(inside)
        except (*DRIVER_ERRORS, MatriarchError):
            lacks = ["could not be inspected"]  # Assume that it has unsaved data.
        if lacks:
            unsaved[name] = ", ".join(lacks)
    return unsaved


async def _find_unsaved(session: Session) -> list[str]:
    lacks = [f"rows of {_abbreviate(tables)}"] if (tables := await extensions.find_skipped_tables(session)) else []
    if views := await databases.find_foreign_matviews(session):
        lacks.append(f"rows of {_abbreviate(views)}")
    if mappings := await session.fetchval(
        "SELECT count(*) FROM pg_catalog.pg_user_mapping WHERE umoptions IS NOT NULL"
    ):
        lacks.append(f"options of user mappings ({mappings})")
    return lacks


def format_unsaved(found: dict[str, str]) -> str:
    """Format the result of `find` as a short list for a message."""
    return _abbreviate([f"{name} ({lacks})" for name, lacks in found.items()])


def warnings(names: str) -> tuple[str, ...]:
    """Return the warning about kept databases and what to do with them. `names` comes from `format_unsaved`."""
    if not names:
        return ()
    warning = (
        f"Replaced databases were kept because a logical backup does not include all their content: {names}. "
        "Copy what is missing as a superuser, then run DROP DATABASE: they use space on every volume."
    )
    return (warning,)


def _abbreviate(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
    return ", ".join(names[:_MAX_LISTED]) + more
