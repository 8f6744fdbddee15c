"""Extensions in a logical backup: pg_dump writes CREATE EXTENSION, and of their tables the rows that they ask for."""

from __future__ import annotations

from collections.abc import Collection

from matriarch.engines.postgresql.server import Session

BY_NAME = "pg_cron"
"""Can be made in one database only, the one that cron.database_name has, and a restore fills one of another name."""

HINDERING = ("timescaledb", BY_NAME)  # the first has to be told before and after its tables are loaded


def hindering(database: str, installed: Collection[str]) -> list[str]:
    """A sentence on each extension with which no restore may succeed."""
    return [
        f"{database} has the extension {name}, with which a logical backup may not be restorable: take physical ones."
        for name in HINDERING
        if name in installed
    ]


async def own_rows(session: Session) -> list[str]:
    """Tables with content that a backup has nothing of, such as the queues of older versions of pgmq."""
    rows = await session.fetch("""
        SELECT format('%s.%s', n.nspname, c.relname) FROM pg_catalog.pg_class c
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_catalog.pg_depend d ON d.classid = 'pg_catalog.pg_class'::regclass AND d.objid = c.oid
        JOIN pg_catalog.pg_extension e ON d.refclassid = 'pg_catalog.pg_extension'::regclass AND d.refobjid = e.oid
        WHERE d.deptype = 'e' AND c.relkind = 'r' AND c.oid <> ALL (coalesce(e.extconfig, '{}'))
          AND pg_catalog.pg_relation_size(c.oid) > 0
        ORDER BY 1
    """)
    return [row[0] for row in rows]


async def lacking(session: Session, database: str) -> str | None:
    """A sentence on them."""
    tables = await own_rows(session)
    if not tables:
        return None
    more = f" and {len(tables) - 5} more" if len(tables) > 5 else ""
    return (
        f"Tables of {database} that belong to extensions are not in the backup: {', '.join(tables[:5])}"
        f"{more}. After a restore they are as CREATE EXTENSION makes them; physical backups have their rows."
    )
