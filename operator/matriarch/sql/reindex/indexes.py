"""Rebuild every index that is not known to be safe after pg_upgrade, which copies index files as they are."""

from __future__ import annotations

import logging

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql.reindex.databases import CLIENT_NAME, read_databases
from matriarch.sql.reindex.stability import read_stable_objects
from matriarch.sql.server import Server, Session

log = logging.getLogger(__name__)

_INDEXES = """
    SELECT r.oid::regclass::text, concat(i.indexprs, i.indpred),
           ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = i.indrelid AND attnum = ANY (i.indkey)),
           i.indclass::oid[], i.indcollation::oid[]
    FROM pg_index i JOIN pg_class r ON r.oid = i.indexrelid
    WHERE r.relkind = 'i' AND r.oid >= 16384 AND r.relpersistence <> 't' AND i.indisvalid ORDER BY 1
"""
_REFRESH_VERSIONS = """
    SELECT format('ALTER COLLATION %s REFRESH VERSION', oid::regcollation) FROM pg_collation
    WHERE collprovider = 'i' AND oid >= 16384
    UNION ALL
    SELECT format('ALTER DATABASE %I REFRESH COLLATION VERSION', datname) FROM pg_database
    WHERE datname = current_database() AND datlocprovider = 'i'
"""
# Builds a query for the rows that collide in a unique index. That query runs as a superuser, so there is none if the
# index or its table's other indexes and statistics, which the planner evaluates, could call a user's function.
_DUPLICATES_QUERY = """
    SELECT i.indrelid::regclass::text, format(
        'SELECT (array_agg(ctid::text ORDER BY ctid))[:3] FROM ONLY %s WHERE (%s) AND (%L OR num_nulls(%4$s) = 0) '
        'GROUP BY %4$s HAVING count(*) > 1 LIMIT 5',
        i.indrelid::regclass, coalesce(pg_get_expr(i.indpred, i.indrelid), 'true'), i.indnullsnotdistinct,
        (SELECT string_agg(concat('(', pg_get_indexdef(i.indexrelid, n, false), ')',
                                  ' COLLATE ' || nullif(i.indcollation[n - 1], 0)::regcollation), ', ')
         FROM generate_series(1, i.indnkeyatts) n))
    FROM pg_index i WHERE i.indexrelid = $1::text::regclass AND NOT EXISTS (
        SELECT FROM pg_depend d
        WHERE d.objid IN (SELECT indexrelid FROM pg_index WHERE indrelid = i.indrelid
                          UNION SELECT oid FROM pg_statistic_ext WHERE stxrelid = i.indrelid)
          AND d.refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass))
"""


async def rebuild_affected_indexes(server: Server) -> None:
    """Rebuild them in every database, and record the new collation versions. Raises Refused."""
    for database in await read_databases(server):
        async with server.session(database, name=CLIENT_NAME) as session:
            indexes = await find_unstable_indexes(session)
            for number, index in enumerate(indexes, 1):
                log.info("%s: rebuilding index %d of %d, %s", database, number, len(indexes), index)
                await rebuild_index(session, database, index)
            for (statement,) in await session.fetch(_REFRESH_VERSIONS):
                await session.execute(statement)


async def find_unstable_indexes(session: Session) -> list[str]:
    """Return the quoted names of the database's indexes that are not known to be safe."""
    stable = await read_stable_objects(session)
    return [name for name, *parts in await session.fetch(_INDEXES) if not stable.covers(*parts)]


async def rebuild_index(session: Session, database: str, index: str) -> None:
    """Rebuild one index. Raises Refused, with a message that shows no stored value."""
    await session.execute("SET timescaledb.restoring = on")  # TimescaleDB would reject REINDEX INDEX on a hypertable.
    try:
        await session.execute(f"REINDEX INDEX {index}")
    except asyncpg.UniqueViolationError:
        raise Refused(
            f"The unique index {index} in database {database} cannot be rebuilt, because the new version treats some "
            f"of its keys as equal.{await _locate_duplicates(session, index)} Change those rows, or drop the index "
            "and create it again after the upgrade.",
            reason=Reason.UPGRADE_FAILED,
        ) from None
    except asyncpg.PostgresError as error:
        raise Refused(
            f"The index {index} in database {database} cannot be rebuilt on the new version: {safe_error_text(error)}. "
            "Fix that, or drop the index and create it again after the upgrade.",
            reason=Reason.UPGRADE_FAILED,
        ) from None


async def _locate_duplicates(session: Session, index: str) -> str:
    """Name some colliding rows by ctid, which is the same in the old data and reveals no value. May return ""."""
    try:
        await session.execute(  # The stale index must not answer the query.
            "SET enable_seqscan = on; SET enable_indexscan = off; SET enable_indexonlyscan = off; "
            "SET enable_bitmapscan = off; SET constraint_exclusion = off"
        )
        for table, query in await session.fetch(_DUPLICATES_QUERY, index):
            if groups := [" and ".join(ctids) for (ctids,) in await session.fetch(query)]:
                return f" Examples in {table}, by ctid: {'; '.join(groups)}."
    except asyncpg.PostgresError as error:
        log.warning("cannot locate the duplicates in %s: %s", index, safe_error_text(error))
    return ""
