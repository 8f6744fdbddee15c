"""Set up, adopt and empty the database of one writer. Every function is idempotent."""

from __future__ import annotations

from collections.abc import Iterable
from importlib.resources import files

from matriarch.common.digests import short_digest
from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import literal, quote
from matriarch.sql.replication import drop_slot
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_RELATION, USER_SCHEMA, outside_extensions
from matriarch.topology.pglogical import links
from matriarch.topology.pglogical.facts import Writer
from matriarch.topology.pglogical.pause import ORIGIN
from matriarch.topology.pglogical.table_rules import RELATIONS, RULES, TableSettings

_FOLDER = files("matriarch.topology.pglogical") / "sql"
_SCRIPTS = "".join((_FOLDER / f"{name}.sql").read_text() for name in ("writer", "tables", "sequences", "migration"))
SCHEMA = _SCRIPTS.replace("{RELATIONS}", RELATIONS).replace("{RULES}", RULES)
SCHEMA_DIGEST = short_digest(SCHEMA)

# Every DROP looks into the schema, also that of a temporary table. Most of its functions check no privileges.
_CREATE_EXTENSION = f"""
CREATE EXTENSION IF NOT EXISTS pglogical;
GRANT USAGE ON SCHEMA pglogical TO PUBLIC;
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA pglogical FROM PUBLIC;
SELECT pg_replication_origin_create('{ORIGIN}') WHERE pg_replication_origin_oid('{ORIGIN}') IS NULL;
SELECT pglogical.drop_node(node_name) FROM pglogical.node;
"""  # noqa: S608 - a constant
_SAVE_ROW = """
INSERT INTO matriarch.writer (name, state) VALUES ($1, $2)
ON CONFLICT (one) DO UPDATE SET name = $1, state = $2, required_version = 0, migration_pid = NULL
"""
_REPLICATE_OWN = (
    "SELECT matriarch.replicate('matriarch.schema_version'), matriarch.replicate('matriarch.sequence_moves')"
)
_HAS_DATA = f"""
SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE relkind = 'r' AND nspname <> 'matriarch' AND {USER_RELATION})
"""  # noqa: S608 - made of constants
# Everything that the copy of the schema creates, and would fail on.
_DROP_ALL = f"""
SELECT format('DROP EVENT TRIGGER IF EXISTS %I', evtname) FROM pg_event_trigger e WHERE {outside_extensions("e")}
UNION ALL SELECT format('DROP PUBLICATION %I', pubname) FROM pg_publication
UNION ALL SELECT format('DROP EXTENSION IF EXISTS %I CASCADE', extname) FROM pg_extension
 WHERE extname NOT IN ('plpgsql', 'pglogical')
UNION ALL SELECT format('DROP SCHEMA IF EXISTS %I CASCADE', nspname) FROM pg_namespace n
 WHERE {USER_SCHEMA} AND nspname <> 'pglogical'
UNION ALL VALUES ('CREATE SCHEMA public AUTHORIZATION pg_database_owner'), ('GRANT USAGE ON SCHEMA public TO PUBLIC')
"""  # noqa: S608 - made of constants
_DISCONNECT = """
SELECT pg_terminate_backend(pid, 1000) FROM pg_stat_activity
 WHERE datname = current_database() AND backend_type = 'client backend' AND application_name <> 'matriarch'
   AND usename !~ '^matriarch_' AND pid <> pg_backend_pid()
"""


async def create_node(session: Connection, name: str, topology: Topology, facts: Writer) -> None:
    """Make the database a pglogical node without links, whatever it was before."""
    for link in facts.subscriptions:
        await links.unsubscribe(session, link)
    for link in facts.slots:
        await drop_slot(session, link)
    async with session.transaction():
        await session.execute(_CREATE_EXTENSION)
        await session.execute("SELECT pglogical.create_node($1, $2)", name, await links.local_conninfo(session))
        # pglogical would log the whole row whenever another writer changed it last, even long ago.
        await session.execute(f"ALTER DATABASE {quote(topology.database)} SET pglogical.conflict_log_level = debug1")


async def install(session: Connection) -> None:
    """Create the schema `matriarch`, or upgrade it. This locks none of the application's tables."""
    if await session.fetchval("SELECT obj_description(to_regnamespace('matriarch'), 'pg_namespace')") == SCHEMA_DIGEST:
        return
    await _run_scripts(session)


async def _run_scripts(session: Connection) -> None:
    align = "SELECT matriarch.align_sequence(id) FROM matriarch.relations WHERE kind = 'S'"
    await session.execute(
        f"{SCHEMA}; {_REPLICATE_OWN}; {align}; COMMENT ON SCHEMA matriarch IS {literal(SCHEMA_DIGEST)}"
    )


async def prepare(session: Connection, name: str, settings: TableSettings, state: str) -> None:
    """Name the writer, and replicate its tables from now on. Call this in a transaction."""
    await _run_scripts(session)  # A copy of the schema lacks what they change in pg_catalog.
    await session.execute(_SAVE_ROW, name, state)
    await session.execute("DELETE FROM matriarch.homes WHERE NOT held")  # A restored copy has those of its original.
    await session.execute("SELECT matriarch.save_settings($1, $2)", *settings.arguments)
    await session.execute("SELECT matriarch.prepare_tables()")


async def adopt(session: Connection, name: str, topology: Topology, facts: Writer) -> None:
    """Make an empty or restored database the first writer."""
    await create_node(session, name, topology, facts)
    async with session.transaction():
        await prepare(session, name, TableSettings.of(topology), "active")
        await session.execute("INSERT INTO matriarch.schema_version DEFAULT VALUES ON CONFLICT DO NOTHING")
        await advance_sequences(session, await read_sequences(session))


async def read_sequences(session: Connection) -> list[tuple[str, int | None]]:
    """Return each sequence with the last value that is in use."""
    query = "SELECT id::text, matriarch.last_used(id) FROM matriarch.relations WHERE kind = 'S'"
    return [(name, used) for name, used in await session.fetch(query)]


async def advance_sequences(session: Connection, used: Iterable[tuple[str, int | None]]) -> None:
    query = "SELECT matriarch.align_sequence(id, $2) FROM matriarch.relations WHERE id = to_regclass($1)"
    for name, value in used:
        await session.execute(query, name, value)


async def has_data(session: Connection) -> bool:
    return bool(await session.fetchval(_HAS_DATA))


async def disconnect_clients(session: Connection) -> None:
    await session.execute(_DISCONNECT)


async def erase(session: Connection) -> None:
    await session.execute(";".join(statement for (statement,) in await session.fetch(_DROP_ALL)))
