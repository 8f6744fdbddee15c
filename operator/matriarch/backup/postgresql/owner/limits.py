"""Find out in advance what an owner's restore of this database would refuse or leave out."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.backup.postgresql.owner.plan import NEED_SUPERUSER
from matriarch.backup.postgresql.owner.replaced import read_dependents, read_objects
from matriarch.backup.postgresql.owner.schemas import read_schemas
from matriarch.sql.server import Session

_NAMED = 20  # objects per message


@dataclass(frozen=True, slots=True)
class RestoreLimits:
    obstacle: str | None = None  # a clause that follows "because"
    outside_triggers: tuple[str, ...] = ()


async def read_restore_limits(session: Session) -> RestoreLimits:
    """A superuser has no limits. Nor has a role that owns nothing, because it is not the one that restores."""
    if await session.fetchval("SHOW is_superuser") == "on":
        return RestoreLimits()
    schemas = [schema.name for schema in await read_schemas(session) if schema.own]
    objects = [item for item in await read_objects(session, schemas) if item.own]
    if not objects:
        return RestoreLimits()
    if (encoding := await session.fetchval("SHOW server_encoding")) != "UTF8":
        return RestoreLimits(f"the encoding {encoding} needs a superuser")
    if name := await session.fetchval("SELECT extname FROM pg_extension WHERE extname = ANY ($1)", NEED_SUPERUSER):
        return RestoreLimits(f"the extension {name} needs a superuser")
    dependents, triggers = await read_dependents(session, objects)
    obstacle = f"outside objects depend on the role's own: {'; '.join(dependents[:_NAMED])}" if dependents else None
    return RestoreLimits(obstacle, tuple(triggers)[:_NAMED])
