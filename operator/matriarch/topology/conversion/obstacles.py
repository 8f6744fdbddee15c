"""Find everything in an ordinary database that prevents its conversion. This only reads the catalog.

`matriarch topology plan` checks the live database, and a Restore checks its copy. Each engine has the rules for tables.
"""

from __future__ import annotations

from matriarch.jobs.topology_spec import EngineName, Topology
from matriarch.postgres.config.preload import EXTENSION_LIBRARIES
from matriarch.postgres.managed_objects import AUDIT_OWNER, ROW_SECURITY_SCHEMA
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Obstacle, load_conversion
from matriarch.topology.missing_tables import read_missing_tables

BLOCKED = "ConversionBlocked"

_ENGINE_SCHEMAS = ("matriarch", "matriarch_fdw", "pglogical", "citus")
_SAME_TABLES_EVERYWHERE = ("postgis",)  # CREATE EXTENSION fills spatial_ref_sys

_SCHEMAS = "SELECT nspname, pg_get_userbyid(nspowner) FROM pg_namespace ORDER BY 1"
_EXTENSIONS = """
SELECT extname, EXISTS (SELECT FROM pg_depend JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
                         WHERE (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e') AND relkind IN ('r', 'p'))
  FROM pg_extension e ORDER BY 1
"""
_OTHER_DATABASES = """
SELECT datname FROM pg_database WHERE NOT datistemplate AND datname NOT IN ('postgres', current_database()) ORDER BY 1
"""
_SUBSCRIPTIONS = """
SELECT subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database() ORDER BY 1
"""


async def read_obstacles(session: Connection, topology: Topology, *, whole_server: bool = True) -> list[Obstacle]:
    """Return all obstacles. Without `whole_server`, the backup will have only the session's database."""
    async with session.transaction(readonly=True):
        await session.execute("SET LOCAL search_path = pg_catalog, pg_temp")
        owners: dict[str, str] = {row[0]: row[1] for row in await session.fetch(_SCHEMAS)}
        if taken := [name for name in _ENGINE_SCHEMAS if name in owners]:
            fix = "If it is from a multi-primary or sharded cluster, export it to an ordinary cluster first."
            return [Obstacle(f"The database has the reserved schema {taken[0]}. {fix} Otherwise rename or drop it.")]
        messages = [*_managed_schemas(owners), *await _extensions(session, topology.engine)]
        messages += [
            f"Database {name} would exist on one member only. Move it to another cluster, and drop it here."
            for (name,) in (await session.fetch(_OTHER_DATABASES) if whole_server else ())
        ]
        messages += [
            f"The changes from subscription {name} would not reach all members. Drop the subscription."
            for (name,) in await session.fetch(_SUBSCRIPTIONS)
        ]
        if topology.engine == "pglogical" and await session.fetchval("SELECT 1 FROM pg_largeobject_metadata LIMIT 1"):
            messages.append("Large objects are not replicated. Move them to bytea columns, and lo_unlink() them.")
        messages += [problem.message for problem in await read_missing_tables(session, topology.tables)]
        return [*map(Obstacle, messages), *await load_conversion(topology.engine).find_obstacles(session, topology)]


def _managed_schemas(owners: dict[str, str]) -> list[str]:
    messages = [
        f"Schema {name} holds an audit trail, which a cluster with members cannot keep. Remove `audit` from the "
        "Database resource, save the log, and drop the schema with CASCADE as the superuser."
        for name, owner in owners.items()
        if owner == AUDIT_OWNER
    ]
    if ROW_SECURITY_SCHEMA in owners:
        messages.append(
            "A cluster with members cannot maintain the row security of a Database resource. Remove `rowSecurity` from "
            f"it, and drop the schema {ROW_SECURITY_SCHEMA} with CASCADE as the superuser. The existing policies stay; "
            "new partitions then need theirs from a migration."
        )
    return messages


async def _extensions(session: Connection, engine: EngineName) -> list[str]:
    messages = []
    for name, has_tables in await session.fetch(_EXTENSIONS):
        if name in EXTENSION_LIBRARIES:
            cause = "needs a library that members do not preload"
        elif has_tables and engine == "pglogical" and name not in _SAME_TABLES_EVERYWHERE:
            cause = "has tables of its own, which are not replicated"
        else:
            continue
        messages.append(f"Extension {name} {cause}. Move any data of it to ordinary tables, and drop the extension.")
    return messages
