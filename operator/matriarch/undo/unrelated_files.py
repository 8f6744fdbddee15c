"""Choose the files that the temporary server does not need: those of tables that the transaction did not write.

They are restored as zeros. Replay does not read these, because the first change to a page after the backup's checkpoint
carries the whole page. A wrong choice cannot change the result: catalogs and written files are always restored, and
PostgreSQL raises an error for a missing TOAST value or a change to an empty page. Undo then restores everything.
"""

from __future__ import annotations

from matriarch.sql.server import Session
from matriarch.undo.footprint import Footprint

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


async def unrelated_files(session: Session, footprint: Footprint) -> frozenset[str]:
    """Return paths in the transaction's database. Other databases stay whole, because replay may copy a template."""
    rows = await session.fetch(_UNRELATED, [file for _, file in footprint.blocks])
    return frozenset(path for (path,) in rows if path)
