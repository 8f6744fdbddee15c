"""Find out in advance what an owner's restore of this database would refuse or leave out."""

from __future__ import annotations

import math
from dataclasses import dataclass

from matriarch.backup.postgresql.owner.plan import NEED_SUPERUSER
from matriarch.backup.postgresql.owner.replaced import estimate_locks, read_dependents, read_objects
from matriarch.backup.postgresql.owner.schemas import read_schemas
from matriarch.sql.server import Session

_MAX_LISTED = 20  # objects per message
_LOCK_HEADROOM = 1.25  # for other sessions, and for more tables
# The server's lock table has max_locks_per_transaction entries for each of these, and one transaction may use them all.
_LOCK_TABLE = """
    SELECT current_setting('max_locks_per_transaction')::int, sum(setting::int) FROM pg_settings
    WHERE name IN ('max_connections', 'max_prepared_transactions', 'max_worker_processes', 'max_wal_senders',
                   'autovacuum_max_workers')
"""


@dataclass(frozen=True, slots=True)
class RestoreLimits:
    obstacle: str | None = None  # a clause that follows "because"
    outside_triggers: tuple[str, ...] = ()
    lock_warning: str | None = None


def lock_warning(locks: int, per_transaction: int, processes: int) -> str | None:
    """The lock table can grow into spare shared memory, so a restore beyond its size may still succeed."""
    capacity = per_transaction * processes
    if locks <= capacity:
        return None
    needed = math.ceil(locks * _LOCK_HEADROOM / processes)
    return (
        f"This role's restore in place may fail: it needs about {locks} locks, and the server reserves {capacity}. "
        f"Raise max_locks_per_transaction from {per_transaction} to {needed}, which needs a restart."
    )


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
    obstacle = (
        f"outside objects depend on the role's own: {'; '.join(dependents[:_MAX_LISTED])}" if dependents else None
    )
    ((per_transaction, processes),) = await session.fetch(_LOCK_TABLE)
    locks = await estimate_locks(session, objects)
    return RestoreLimits(obstacle, tuple(triggers)[:_MAX_LISTED], lock_warning(locks, per_transaction, processes))
