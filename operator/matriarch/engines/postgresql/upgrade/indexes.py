"""Rebuild the indexes that would give wrong results after pg_upgrade, which copies index files as they are."""

from __future__ import annotations

import logging

import asyncpg

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.engines.postgresql.server import Server
from matriarch.engines.postgresql.upgrade.contents import CLIENT_NAME, read_databases

log = logging.getLogger(__name__)

# The two versions come with different builds of ICU, whose sort order may differ. $1: PostgreSQL 18 folds case for
# trigrams and full-text search with the database's locale provider, where earlier versions always used libc.
_STATEMENTS = """
    WITH here AS (SELECT * FROM pg_database WHERE datname = current_database()),
    icu AS (
        SELECT c.* FROM pg_collation c, here
        WHERE c.collprovider = 'i' OR c.collprovider = 'd' AND here.datlocprovider = 'i'
    )
    SELECT 1, format('REINDEX INDEX %s', i.indexrelid::regclass)
    FROM pg_index i JOIN pg_class r ON r.oid = i.indexrelid, here
    WHERE r.relkind = 'i' AND r.oid >= 16384 AND i.indisvalid AND (
        EXISTS (SELECT FROM icu WHERE icu.oid = ANY (i.indcollation))
        OR EXISTS (SELECT FROM pg_depend d JOIN icu ON icu.oid = d.refobjid
                   WHERE d.classid = 'pg_class'::regclass AND d.objid = r.oid
                     AND d.refclassid = 'pg_collation'::regclass)
        OR $1 AND here.datlocprovider <> 'c' AND pg_get_indexdef(r.oid) ~ '_trgm_ops|to_tsvector\\('
    )
    UNION ALL
    SELECT 2, format('ALTER COLLATION %s REFRESH VERSION', oid::regcollation) FROM icu
    WHERE collprovider = 'i' AND oid >= 16384
    UNION ALL
    SELECT 2, format('ALTER DATABASE %I REFRESH COLLATION VERSION', datname) FROM here WHERE datlocprovider = 'i'
    ORDER BY 1, 2
"""


async def rebuild_affected_indexes(server: Server, source: int, target: int) -> None:
    """Rebuild them in every database, and record the new collation versions. Raises Refused."""
    for database in await read_databases(server):
        async with server.session(database, name=CLIENT_NAME) as session:
            for _, statement in await session.fetch(_STATEMENTS, source < 18 <= target):
                log.info("%s: %s", database, statement)
                try:
                    await session.execute(statement)
                except asyncpg.PostgresError as error:  # The error's detail may quote a row.
                    raise Refused(
                        f"{statement} failed in database {database} on PostgreSQL {target}: {error.args[0]}",
                        reason=Reason.UPGRADE_FAILED,
                    ) from None
