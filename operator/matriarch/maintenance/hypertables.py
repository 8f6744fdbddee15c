# ruff: noqa: S608 - the server quotes the names
"""Drop the chunks of a TimescaleDB hypertable that a clean-up has emptied.

An empty chunk keeps its files and indexes, and no new row ever uses them. `drop_chunks` would be faster than deleting
the rows first, but it ignores triggers, foreign keys and placeholder dates, and logical replication does not see it.
"""

from __future__ import annotations

from matriarch.decide.maintenance.report import TaskResult
from matriarch.maintenance.pace import Pace
from matriarch.maintenance.postgresql_cleanup import BATCH_TIMEOUT, set_timeouts
from matriarch.maintenance.postgresql_target import PostgresTarget
from matriarch.sql.server import Session

_HAS_TIMESCALEDB = "SELECT EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'timescaledb')"
# `range_end` is NULL if the table is partitioned by a number.
_PAST_CHUNKS = """
    SELECT pg_catalog.format('%I.%I', chunk_schema, chunk_name) FROM timescaledb_information.chunks
    WHERE pg_catalog.to_regclass(pg_catalog.format('%I.%I', hypertable_schema, hypertable_name)) = $1::oid
      AND (range_end IS NULL OR range_end < pg_catalog.now())
    ORDER BY range_end
"""


async def drop_empty_chunks(session: Session, target: PostgresTarget, pace: Pace, result: TaskResult) -> None:
    """Do nothing unless the table is a hypertable whose rows the session owns and sees. Raises asyncpg's errors."""
    if not target.is_owned or target.is_filtered:
        return
    async with session.transaction():
        if not await session.fetchval(_HAS_TIMESCALEDB, timeout=BATCH_TIMEOUT):
            return
        chunks = await session.fetch(_PAST_CHUNKS, target.oid, timeout=BATCH_TIMEOUT)
    dropped = 0
    try:
        for (chunk,) in chunks:
            async with pace.batch(f"Dropping the empty chunks of {target.table}"):
                dropped += await _drop_if_empty(session, chunk)
    finally:
        if dropped:
            result.log(f"Dropped {dropped:,} empty chunks of {target.table}.")


async def _drop_if_empty(session: Session, chunk: str) -> bool:
    has_rows = f"SELECT EXISTS (SELECT FROM {chunk})"
    async with session.transaction(isolation="read_committed"):
        await session.execute(set_timeouts(BATCH_TIMEOUT))
        if await session.fetchval(has_rows):  # A chunk in use is never locked.
            return False
        await session.execute(f"LOCK TABLE {chunk}")
        if await session.fetchval(has_rows):  # A late row has arrived meanwhile.
            return False
        await session.execute(f"DROP TABLE {chunk}")
    return True
