"""Replace the outdated copies of reference tables on a shard that was restored alone.

Its archive can lack the last commits, which the other shards have. Citus never compares copies.
"""

from __future__ import annotations

import contextlib

import asyncpg

from matriarch.jobs.topology_spec import Member
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.rows import text_hash
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members

_PAGE_BYTES = 1 << 20  # The controller limits the size of a response.
_COPIES = """
    SELECT DISTINCT ON (shardid) logicalrelid::text, shard_name(logicalrelid, shardid, false), n.nodename, n.nodeport
    FROM pg_dist_partition JOIN pg_dist_shard USING (logicalrelid) JOIN pg_dist_shard_placement own USING (shardid)
    JOIN pg_dist_shard_placement n USING (shardid)
    WHERE repmodel = 't' AND (own.nodename, own.nodeport) = ($1, $2) AND n.placementid <> own.placementid
    ORDER BY shardid, n.placementid
"""
_SETTINGS = """
    SET citus.override_table_visibility = off; SET citus.enable_manual_changes_to_shards = on; SET row_security = off;
    SET TimeZone = 'UTC'; SET DateStyle = 'ISO, YMD'; SET IntervalStyle = postgres; SET extra_float_digits = 3
"""
_ROW = "format('%s', t.*)"  # A cast to text could be a function of the table's owner.
_DIGEST = f"""
    SELECT count(*), sum({text_hash("r")}), max(octet_length(r)) FROM (SELECT {_ROW} r FROM {{}} t OFFSET 0) s
"""  # noqa: S608
_COLUMNS = """
    SELECT attrelid, string_agg(quote_ident(attname), ', ') FROM pg_attribute
    WHERE attrelid = $1::text::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = '' GROUP BY 1
"""
_FOREIGN_KEYS = """
    SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname),
           format('ALTER TABLE %s ADD CONSTRAINT %I %s %s', conrelid::regclass, conname, pg_get_constraintdef(k.oid),
                  CASE WHEN convalidated AND relkind = 'r' THEN 'NOT VALID' END)
    FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid
    WHERE contype = 'f' AND conparentid = 0 AND $1 IN (conrelid, confrelid)
"""


async def repair_copies(coordinator: Connection, members: Members, shard: Member) -> None:
    """Compare each copy with another shard's, while writes to that table wait."""
    by_address = {(member.host, member.port): member for member in members.topology.members}
    async with contextlib.AsyncExitStack() as stack:
        copies = await coordinator.fetch(_COPIES, shard.host, shard.port)
        needed = {shard, *(by_address[host, port] for _, _, host, port in copies)}
        sessions = {member: await stack.enter_async_context(members.connect(member)) for member in needed}
        # The owner writes, because that can run functions that the owner wrote.
        target = await stack.enter_async_context(members.connect(shard, as_owner=True))
        for table, copy, host, port in copies:
            source = sessions[by_address[host, port]]
            async with coordinator.transaction():
                await coordinator.execute(f"SET LOCAL citus.enable_ddl_propagation = off; LOCK {table} IN SHARE MODE")
                expected = await _digest(source, copy)
                if expected != await _digest(sessions[shard], copy):
                    async with target.transaction(), source.transaction():
                        await _replace(source, target, copy, page_rows=1 + _PAGE_BYTES // (expected["max"] or 1))


async def _digest(session: Connection, copy: str) -> asyncpg.Record:
    await session.execute(_SETTINGS)
    async with session.transaction():
        await session.execute(f"LOCK {copy} IN SHARE MODE")  # waits for prepared transactions
        return (await session.fetch(_DIGEST.format(copy)))[0]


async def _replace(source: Connection, target: Connection, copy: str, *, page_rows: int) -> None:
    """Foreign keys are lifted meanwhile, so that no delete cascades to sharded rows."""
    await target.execute(_SETTINGS)
    ((oid, columns),) = await target.fetch(_COLUMNS, copy)
    foreign_keys = await target.fetch(_FOREIGN_KEYS, oid)
    for drop, _ in foreign_keys:
        await target.execute(drop)
    rows = f"SELECT {columns} FROM unnest($1::text[]::{copy}[])"  # noqa: S608
    async with all_rows_visible(target, [oid]):
        await target.execute(f"DELETE FROM {copy}")  # noqa: S608
        cursor = await source.cursor(f"SELECT {_ROW} FROM {copy} t")  # noqa: S608
        while page := await cursor.fetch(page_rows):
            await target.execute(f"INSERT INTO {copy} ({columns}) OVERRIDING SYSTEM VALUE {rows}", [r[0] for r in page])
    for _, add in foreign_keys:
        await target.execute(add)
