"""Tell users' objects from the operator's in the database `postgres`.

Many images and hosted services put the application's tables there. A backup includes that database when it has such
tables, but not the operator's objects, which every cluster creates for itself.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.backup.postgresql.logical.fingerprint import DUMPED_RELATION, RESTORE_RECORDS
from matriarch.postgres.config.pgbouncer import LOOKUP_SCHEMA
from matriarch.postgres.monitoring import MONITOR_SCHEMA
from matriarch.postgres.sql import quote
from matriarch.sql.server import Session

POSTGRES = "postgres"
RESTORED = "postgres_restored"
"""The default name after a restore. `postgres` itself is never replaced, because restores and agents work in it."""

_OPERATOR_SCHEMAS = ("matriarch", LOOKUP_SCHEMA, MONITOR_SCHEMA)

# Selects the operator's schemas, except those that contain a user's table or that a user's object depends on.
_UNUSED_SCHEMAS = f"""
    SELECT n.nspname AS name,
           array(SELECT extname::text FROM pg_catalog.pg_extension WHERE extnamespace = n.oid) AS extensions
    FROM pg_catalog.pg_namespace n
    WHERE n.nspname = ANY ($1)
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c
                      WHERE c.relnamespace = n.oid AND c.relkind IN ('r', 'p', 'S') AND {DUMPED_RELATION})
      AND NOT EXISTS (
          SELECT FROM pg_catalog.pg_depend member
          JOIN pg_catalog.pg_depend d ON (d.refclassid, d.refobjid) = (member.classid, member.objid),
          pg_catalog.pg_identify_object(d.classid, d.objid, 0) dependent
          WHERE member.refclassid = 'pg_catalog.pg_namespace'::regclass AND member.refobjid = n.oid
            AND d.deptype = 'n' AND strpos(dependent.identity, n.nspname || '.') = 0)
    ORDER BY 1
"""  # noqa: S608 - made of constants


@dataclass(frozen=True, slots=True)
class Exclusions:
    """What a dump leaves out."""

    pg_dump_options: tuple[str, ...] = ()
    extensions: tuple[str, ...] = ()


async def find_exclusions(session: Session) -> Exclusions:
    """Return the operator's objects. `session` is connected to `postgres`."""
    schemas = await session.fetch(_UNUSED_SCHEMAS, _OPERATOR_SCHEMAS)
    extensions = tuple(name for schema in schemas for name in schema["extensions"])
    options = (
        f"--exclude-table={RESTORE_RECORDS}",
        *(f"--exclude-schema={schema['name']}" for schema in schemas),
        *(f"--exclude-extension={quote(name)}" for name in extensions),
    )
    return Exclusions(options, extensions)


async def has_user_tables(session: Session) -> bool:
    """Return whether the session's database has a table that belongs to neither the operator nor an extension."""
    exists: bool = await session.fetchval(f"""
        SELECT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
                       WHERE c.relkind IN ('r', 'p') AND {DUMPED_RELATION})
    """)  # noqa: S608 - made of constants
    return exists
