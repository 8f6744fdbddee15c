"""Make data that was written with another version of ICU safe to use with the image's version.

This happens when an image brings another ICU for the same PostgreSQL version, and when an older physical backup is
restored. In a database that uses ICU, every index that is not known to be safe is rebuilt, as after a major upgrade.

`ICU_CHANGED` stays true until the last transaction, and an interrupted run starts over. It cannot resume, because a
primary with the other image may have written to the rebuilt indexes in between.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from matriarch.postgres.config.locale import ICU_CHANGED
from matriarch.postgres.sql import quote
from matriarch.postgres.version import MAJOR_VERSIONS
from matriarch.sql.reindex.databases import CLIENT_NAME, read_databases
from matriarch.sql.reindex.indexes import find_unstable_indexes, rebuild_index
from matriarch.sql.reindex.stored_results import stored_result_warnings
from matriarch.sql.server import Server, Session, restore_parameters

# Whether ICU is the database's provider, or an ICU collation was created, is used, or is named in a function. `trees`
# has the stored expressions as pg_node_tree text, in which `:collOid` is a COLLATE clause.
# pg_depend omits the collation `unicode`, and whatever a function's source text refers to.
_USES_ICU = r"""
    WITH icu AS (SELECT oid FROM pg_collation WHERE collprovider = 'i'),
    trees AS (
        SELECT concat(indexprs, indpred) AS tree FROM pg_index
        UNION ALL SELECT concat(partexprs) FROM pg_partitioned_table
        UNION ALL SELECT concat(conbin) FROM pg_constraint
        UNION ALL SELECT concat(adbin) FROM pg_attrdef
        UNION ALL SELECT concat(prosqlbody) FROM pg_proc WHERE oid >= 16384
    )
    SELECT EXISTS (SELECT FROM pg_database WHERE datname = current_database() AND datlocprovider = 'i')
        OR EXISTS (SELECT FROM icu WHERE oid >= 16384 OR oid IN (
            SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass
            UNION ALL SELECT attcollation FROM pg_attribute
            UNION ALL SELECT typcollation FROM pg_type
            UNION ALL SELECT rngcollation FROM pg_range
            UNION ALL SELECT unnest(partcollation) FROM pg_partitioned_table
            UNION ALL SELECT (regexp_matches(tree, ':collOid (\d+)', 'g'))[1]::oid FROM trees))
        OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384 AND prosrc ~* 'collate' AND prosrc ~* 'x-icu|unicode')
"""
_RECORD_COLLATIONS = """
    UPDATE pg_collation SET collversion = pg_collation_actual_version(oid)
    WHERE collprovider = 'i' AND collversion IS NOT NULL
"""
_RECORD_DATABASES = """
    UPDATE pg_database SET datcollversion = pg_database_collation_actual_version(oid)
    WHERE datlocprovider = 'i' AND datcollversion IS NOT NULL
"""
_OPENED = "matriarch.opened"  # a setting that marks the databases to close again, so that it survives a crash


def local_server(socket_dir: Path, port: int) -> Server:
    """Return the connection settings for an instance's own server. No setting of a database affects its sessions."""
    parameters = restore_parameters(MAJOR_VERSIONS[0].number * 10_000) | {
        "synchronous_commit": "local",
        "local_preload_libraries": "",
        "session_preload_libraries": "",
    }
    return Server({"host": str(socket_dir), "port": str(port), "user": "postgres"}, parameters=parameters)


async def has_affected_indexes(server: Server) -> bool:
    """Return whether a change of ICU can affect an index in a database that allows connections. Works on a standby."""
    for database in await read_databases(server):
        async with server.session(database, name=CLIENT_NAME) as session:
            if await session.fetchval(_USES_ICU) and await find_unstable_indexes(session):
                return True
    return False


async def adopt_icu_version(server: Server, before_index: Callable[[str], Awaitable[None]] | None = None) -> list[str]:
    """Rebuild the affected indexes if ICU has changed, and return warnings about stored results. Raises Refused.

    No client may be connected. `before_index` receives a description of each index that is about to be rebuilt.
    """
    async with server.session("postgres", name=CLIENT_NAME) as session:
        if not await session.fetchval(ICU_CHANGED):
            return []

    affected = []
    async with _all_databases_open(server):
        for database in ["template0", *await read_databases(server)]:  # New databases copy template0's versions.
            async with server.session(database, name=CLIENT_NAME) as session:
                if await session.fetchval(_USES_ICU):
                    affected.append(database)
                    indexes = await find_unstable_indexes(session)
                    for number, index in enumerate(indexes, 1):
                        if before_index is not None:
                            await before_index(f"index {number} of {len(indexes)} in database {database}")
                        await rebuild_index(session, database, index)
                if database != "postgres":
                    await session.execute(_RECORD_COLLATIONS)
        warnings = await stored_result_warnings(server, affected)

    # Only this transaction clears ICU_CHANGED.
    async with server.session("postgres", name=CLIENT_NAME) as session, session.transaction():
        await session.execute(_RECORD_DATABASES)
        await session.execute(_RECORD_COLLATIONS)
    return warnings


@contextlib.asynccontextmanager
async def _all_databases_open(server: Server) -> AsyncIterator[None]:
    """Allow connections to every database. After a failure they stay allowed, until a later run succeeds."""
    async with server.session("postgres", name=CLIENT_NAME) as session, session.transaction():
        for (name,) in await session.fetch("SELECT datname FROM pg_database WHERE NOT datallowconn"):
            await session.execute(f"ALTER DATABASE {quote(name)} SET {_OPENED} = on")
            await session.execute(f"ALTER DATABASE {quote(name)} ALLOW_CONNECTIONS true")
    yield
    async with server.session("postgres", name=CLIENT_NAME) as session, session.transaction():
        for name in await _opened_databases(session):
            await session.execute(f"ALTER DATABASE {quote(name)} ALLOW_CONNECTIONS false")
            await session.execute(f"ALTER DATABASE {quote(name)} RESET {_OPENED}")


async def _opened_databases(session: Session) -> list[str]:
    query = """
        SELECT datname FROM pg_database d JOIN pg_db_role_setting s ON s.setdatabase = d.oid
        WHERE s.setrole = 0 AND $1 = ANY (s.setconfig)
    """
    return [row[0] for row in await session.fetch(query, f"{_OPENED}=on")]
