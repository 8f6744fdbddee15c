"""Read PostgreSQL's cumulative statistics. The resident monitor imports this module, so it stays small."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.insights.history import Counters, Key, Limits, Snapshot, StatementText, Usage
from matriarch.insights.postgresql.locked import LOCKED_SEQUENCES
from matriarch.insights.postgresql.server import Connect, Server
from matriarch.sql.running_sessions import CLIENT_SESSION, OWN_SESSION

if TYPE_CHECKING:
    Connection = asyncpg.Connection[Any]

MAX_DATABASES = 20
MAX_STATEMENTS = 2000
MAX_INDEXES = 2000
SESSION_SECONDS = 30

# Everything is local to the transaction, because the connection may lead through a pooler.
_BEGIN = """BEGIN ISOLATION LEVEL READ COMMITTED {mode};
SET LOCAL statement_timeout = '5s'; SET LOCAL lock_timeout = '1s';
SET LOCAL idle_in_transaction_session_timeout = '30s'; SET LOCAL jit = off;
SET LOCAL standard_conforming_strings = on; SET LOCAL search_path = pg_catalog, pg_temp"""

_METRICS = f"""
SELECT (SELECT count(*)::int FROM pg_stat_activity
         WHERE {CLIENT_SESSION} AND NOT {OWN_SESSION} AND pid <> pg_backend_pid()) AS connections,
       current_setting('max_connections')::int AS max_connections,
       (SELECT max(age(datfrozenxid)) FROM pg_database) AS transaction_id_age,
       (SELECT coalesce(max(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END
                            - restart_lsn), 0)::bigint
          FROM pg_replication_slots WHERE NOT active) AS inactive_slot_bytes,
       CASE WHEN NOT pg_is_in_recovery() THEN NULL
            WHEN pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn()
                 AND EXISTS (SELECT FROM pg_stat_wal_receiver) THEN 0
            WHEN pg_last_xact_replay_timestamp() IS NOT NULL
            THEN greatest(extract(epoch FROM now() - pg_last_xact_replay_timestamp()), 0) END::float8 AS lag_seconds
"""  # noqa: S608 - constants only

_DATABASES = """
SELECT datname FROM pg_database
 WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 AND has_database_privilege(oid, 'CONNECT')
 ORDER BY datname"""

_SIZE = """
SELECT sum(pg_database_size(oid))::bigint FROM pg_database
 WHERE NOT datistemplate AND ($1::text[] IS NULL OR datname = ANY ($1))
   AND (has_database_privilege(oid, 'CONNECT') OR pg_has_role('pg_read_all_stats', 'USAGE'))"""

# Matriarch's other sessions switch tracking off.
_STATEMENTS = r"""
  FROM {schema}.pg_stat_statements({with_text}) s
  JOIN pg_database d ON d.oid = s.dbid LEFT JOIN pg_roles r ON r.oid = s.userid
 WHERE s.toplevel AND s.queryid IS NOT NULL AND s.calls > 0 AND coalesce(r.rolname, '') NOT LIKE 'matriarch\_%'
   AND ($1::text[] IS NULL OR d.datname = ANY ($1))"""

# An index that enforces something is needed even if no query reads it. An extension may look up the indexes of its
# tables by name. A hypertable's index is never scanned itself, but dropping it drops those of all chunks.
DROPPABLE = """i.indisvalid AND NOT (i.indisunique OR i.indisexclusion OR i.indisreplident OR i.indisclustered)
   AND NOT EXISTS (SELECT FROM pg_depend
                    WHERE classid = 'pg_class'::regclass AND objid = i.indexrelid AND deptype IN ('P', 'e'))
   AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = i.indrelid AND deptype = 'e')
   AND i.indrelid NOT IN (SELECT unnest(ARRAY[inhparent, inhrelid])
                            FROM pg_inherits JOIN pg_class child ON child.oid = inhrelid, pg_extension
                           WHERE extname = 'timescaledb' AND NOT child.relispartition)"""

_INDEX_SCANS = f"""
SELECT i.indexrelid::text, pg_stat_get_numscans(i.indexrelid) FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
 WHERE i.indexrelid >= 16384 AND c.relkind = 'i' AND c.relpersistence <> 't' AND {DROPPABLE}
 ORDER BY c.relpages DESC, c.oid LIMIT $1"""  # noqa: S608 - constants only

_LIMITS = """
SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
       - coalesce(current_setting('reserved_connections', true)::int, 0),
       current_setting('autovacuum_freeze_max_age')::int"""

_WAL = """
SELECT (SELECT coalesce(sum(size), 0)::bigint FROM pg_ls_waldir()),
       pg_size_bytes(current_setting('max_wal_size')) + pg_size_bytes(current_setting('wal_keep_size'))"""

# `ranges` has each sequence's bounds, capped by its column if that is a smallint (type 21) or an integer (type 23).
# `uses` reads how much of each range is used.
# Each read takes an entry in the shared lock table, which is why only the 500 smallest ranges are read.
FULLEST_SEQUENCES = f"""
WITH ranges AS MATERIALIZED (
    SELECT seqrelid, seqmin::numeric,
           least(seqmax, min(CASE atttypid WHEN 21 THEN 32767 WHEN 23 THEN 2147483647 END)) AS maximum
      FROM pg_catalog.pg_sequence JOIN pg_catalog.pg_class c ON c.oid = seqrelid
      LEFT JOIN pg_catalog.pg_depend d ON classid = c.tableoid AND objid = seqrelid AND deptype IN ('a', 'i')
      LEFT JOIN pg_catalog.pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
     WHERE NOT seqcycle AND seqincrement > 0 AND relpersistence = 'p'
       AND pg_catalog.has_sequence_privilege(seqrelid, 'SELECT') AND seqrelid NOT IN ({LOCKED_SEQUENCES})
     GROUP BY seqrelid, seqmin, seqmax ORDER BY maximum, seqrelid LIMIT 500),
uses AS MATERIALIZED (
    SELECT seqrelid, pg_catalog.pg_sequence_last_value(seqrelid) - seqmin AS used,
           nullif(maximum - seqmin, 0) AS capacity FROM ranges)
SELECT seqrelid::regclass::text AS sequence, used, capacity
  FROM uses ORDER BY used / capacity DESC NULLS LAST, seqrelid LIMIT 10"""  # noqa: S608 - constants only


@asynccontextmanager
async def transaction(connect: Connect, database: str, *, read_only: bool = True) -> AsyncIterator[Connection]:
    """Open a connection with timeouts and a transaction that is never committed. Raise Unavailable on any failure.

    Without `read_only`, the server decides: a standby, or a database that defaults to read-only, stays read-only.
    """
    try:
        async with asyncio.timeout(SESSION_SECONDS):
            connection = await connect(database)
            try:
                await connection.execute(_BEGIN.format(mode="READ ONLY" if read_only else ""))
                yield connection
                await connection.execute("ROLLBACK")
                await connection.close()
            finally:
                connection.terminate()
    except (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError) as error:
        message = f"cannot read the database {database}: {safe_error_text(error)}; check the server and the login"
        raise Unavailable(message) from error


@asynccontextmanager
async def savepoint(connection: Connection) -> AsyncIterator[None]:
    """Undo a step, so that neither its failure nor its locks affect the rest of the transaction."""
    await connection.execute("SAVEPOINT step")
    try:
        yield
    except asyncpg.PostgresError:
        await connection.execute("ROLLBACK TO step; RELEASE step")
        raise
    await connection.execute("ROLLBACK TO step; RELEASE step")


async def read_metrics(connection: Connection) -> dict[str, Any]:
    return dict((await connection.fetch(_METRICS))[0])


async def read_database_bytes(connection: Connection, server: Server) -> int | None:
    try:
        async with savepoint(connection):
            size: int | None = await connection.fetchval(_SIZE, server.databases)
    except asyncpg.QueryCanceledError:
        return None
    return size


async def list_databases(connection: Connection, server: Server) -> list[str]:
    return list(server.databases or [name for (name,) in await connection.fetch(_DATABASES)])


async def read_snapshot(connection: Connection, server: Server, now: float) -> Snapshot:
    """Read `pg_stat_statements` without its texts. Raise Refused, with the fix, if it is not available."""
    schema = await _statements_schema(connection, server)
    query = f"""SELECT d.datname, s.queryid::text, sum(s.calls)::bigint, sum(s.total_exec_time),
                       sum(s.rows)::bigint, sum(s.shared_blks_hit + s.shared_blks_read)::bigint
                {_STATEMENTS.format(schema=schema, with_text="false")}
                GROUP BY d.datname, s.queryid::text ORDER BY sum(s.total_exec_time) DESC LIMIT {MAX_STATEMENTS}"""
    try:
        async with savepoint(connection):
            rows = await connection.fetch(query, server.databases)
            reset = await connection.fetchval(f"SELECT stats_reset FROM {schema}.pg_stat_statements_info")  # noqa: S608
    except asyncpg.PostgresError as error:
        fixes = {
            "55000": "Add pg_stat_statements to shared_preload_libraries and restart PostgreSQL.",
            "42501": f"Grant this role pg_monitor, and USAGE on the schema {schema}.",
            "42703": "Use PostgreSQL 14 or later, and run ALTER EXTENSION pg_stat_statements UPDATE.",
        }
        message = f"{safe_error_text(error)}. {fixes.get(error.sqlstate or '', 'Try again.')}"
        raise Refused(message, reason="NoStatementStatistics") from error
    statements = {
        (database, id_): Counters(calls, round(ms, 3), count, blocks)
        for database, id_, calls, ms, count, blocks in rows
    }
    return Snapshot(now, reset.timestamp() if reset else 0, statements)


async def read_texts(connection: Connection, server: Server, keys: Collection[Key]) -> dict[Key, StatementText]:
    """Read the texts of some statements. They can still contain literal values."""
    source = _STATEMENTS.format(schema=await _statements_schema(connection, server), with_text="true")
    query = f"""SELECT DISTINCT ON (d.datname, s.queryid::text)
                       d.datname, s.queryid::text, coalesce(r.rolname, ''), left(s.query, 20000)
                {source} AND s.queryid::text = ANY ($2) AND s.query IS NOT NULL
                ORDER BY d.datname, s.queryid::text, s.total_exec_time DESC"""
    try:
        async with savepoint(connection):
            rows = await connection.fetch(query, server.databases, [id_ for _, id_ in keys])
    except asyncpg.DataError:  # a text from a database with another encoding; the report names the cause
        return {}
    return {(database, id_): StatementText(role, text) for database, id_, role, text in rows if (database, id_) in keys}


async def read_index_scans(connection: Connection, database: str, limit: int = MAX_INDEXES) -> dict[Key, int]:
    """Read the scans of the largest droppable indexes by OID, which all instances share and a rename keeps."""
    return {(database, oid): scans for oid, scans in await connection.fetch(_INDEX_SCANS, limit)}


async def read_limits(connection: Connection) -> Limits:
    return Limits(*(await connection.fetch(_LIMITS))[0])


async def read_bounded_wal_bytes(connection: Connection, free_bytes: int) -> int | None:
    """Read the size of the WAL, as far as PostgreSQL's settings explain it. More is retained by a slot or a fault."""
    try:
        async with savepoint(connection):
            ((size, bound),) = await connection.fetch(_WAL)
    except asyncpg.InsufficientPrivilegeError:
        return None
    fits = bound - size < free_bytes  # Otherwise the volume is full before the WAL stops growing.
    return int(min(size, bound)) if fits else None


async def read_sequences(connection: Connection, database: str) -> dict[Key, Usage]:
    """Read the ten ascending sequences that are closest to their limit. Needs SELECT on them."""
    return {
        (database, name): Usage(int(used), int(capacity))
        for name, used, capacity in await connection.fetch(FULLEST_SEQUENCES)
        if used is not None and 0 < (capacity or 0) < 2**63
    }


async def extension_schema(connection: Connection, name: str) -> str | None:
    """Return the quoted schema of an installed extension."""
    query = "SELECT extnamespace::pg_catalog.regnamespace::text FROM pg_catalog.pg_extension WHERE extname = $1"
    schema: str | None = await connection.fetchval(query, name)
    return schema


async def _statements_schema(connection: Connection, server: Server) -> str:
    if schema := await extension_schema(connection, "pg_stat_statements"):
        return schema
    message = (
        "pg_stat_statements is not installed. Add it to shared_preload_libraries "
        f"and run CREATE EXTENSION pg_stat_statements in the database {server.statistics_database}."
    )
    raise Refused(message, reason="NoStatementStatistics")
