"""Detect extensions that a logical backup cannot fully save.

pg_dump writes CREATE EXTENSION, and dumps only those rows of an extension's tables that the extension has registered.
"""

from __future__ import annotations

from matriarch.sql.server import Session


async def find_skipped_tables(session: Session) -> list[str]:
    """Return the non-empty extension tables that pg_dump skips, such as the queues of older pgmq versions."""
    rows = await session.fetch("""
        SELECT format('%s.%s', n.nspname, c.relname) FROM pg_catalog.pg_class c
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_catalog.pg_depend d ON d.classid = 'pg_catalog.pg_class'::regclass AND d.objid = c.oid
        JOIN pg_catalog.pg_extension e ON d.refclassid = 'pg_catalog.pg_extension'::regclass AND d.refobjid = e.oid
        WHERE d.deptype = 'e' AND c.relkind = 'r' AND c.oid <> ALL (coalesce(e.extconfig, '{}'))
          AND e.extname <> 'timescaledb'  -- It skips only constants and the statistics of its jobs.
          AND pg_catalog.pg_relation_size(c.oid) > 0
        ORDER BY 1
    """)
    return [row[0] for row in rows]


async def skipped_tables_warning(session: Session, database: str) -> str | None:
    """Return a warning about the tables that `find_skipped_tables` finds, or None if there are none."""
    tables = await find_skipped_tables(session)
    if not tables:
        return None
    more = f" and {len(tables) - 5} more" if len(tables) > 5 else ""
    return (
        f"Tables in {database} that belong to extensions are not in the backup: "
        f"{', '.join(tables[:5])}{more}. A restore leaves them as CREATE EXTENSION creates them; physical "
        "backups include their rows."
    )
