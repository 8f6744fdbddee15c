"""Choose the files that the temporary server does not need: those of tables that undo does not read.

They are restored as zeros. Replay does not read these, because the first change to a page after the backup's checkpoint
carries the whole page. A wrong choice cannot change the result: catalogs and written files are always restored, and
PostgreSQL raises an error for a missing TOAST value or a change to an empty page. Undo then restores everything.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

import asyncpg

from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.sql.server import Session
from matriarch.undo.live import CONNECTION_ERRORS

T = TypeVar("T")

_UNRELATED = """
    WITH files AS (
        SELECT c.oid, c.relfilenode, c.relam, coalesce(toasted.oid, indrelid, c.oid) AS main
        FROM pg_class c LEFT JOIN pg_index ON indexrelid = c.oid
        LEFT JOIN pg_class toasted ON toasted.reltoastrelid = coalesce(indrelid, c.oid)
        WHERE c.relpersistence = 'p' AND c.relfilenode <> 0)
    SELECT pg_relation_filepath(oid) FROM files
    WHERE main >= 16384 AND main NOT IN (SELECT main FROM files WHERE relfilenode = ANY ($1))
      AND main NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e')
      AND relam IN (SELECT oid FROM pg_am WHERE amname IN ('heap', 'btree', 'gin'))
      AND current_setting('full_page_writes') = 'on'
      AND 'on' IN (current_setting('data_checksums'), current_setting('wal_log_hints'))
"""


async def unrelated_files(session: Session, needed: list[int]) -> frozenset[str]:
    """Return paths in the session's database. Other databases stay whole, because replay may copy a template."""
    rows = await session.fetch(_UNRELATED, needed)
    return frozenset(path for (path,) in rows if path)


async def try_without(omitted: frozenset[str], restore_and_read: Callable[[frozenset[str]], Awaitable[T]]) -> T:
    """Leave the files out, and start again with all of them if that fails."""
    try:
        return await restore_and_read(omitted)
    except (Corrupt, asyncpg.PostgresError, *CONNECTION_ERRORS) as error:
        if not omitted or (isinstance(error, Corrupt) and error.reason != Reason.RESTORE_FAILED):
            raise
    return await restore_and_read(frozenset())
