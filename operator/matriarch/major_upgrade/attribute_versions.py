"""Upgrade from a minor release that versions the columns of row types to one that does not yet.

Since the releases of November 2026 (17.12), every column has a version in `pg_attribute.attoptions`, and every stored
value of a composite type records the version that it was made with. Earlier releases of a higher major version (18.6)
reject that option, so pg_upgrade fails on any table.

Without the option, a column looks as if it were older than the feature. That is safe unless a stored value has its
version, because a later minor update would then refuse to read the value. Such data is not upgraded.
"""

from __future__ import annotations

from matriarch.sql.server import Session

SETTING = "composite_type_mismatch"  # exists in exactly the releases that have attribute versions

_STORED_COLUMNS = """
    WITH RECURSIVE versioned(oid) AS (
        SELECT c.reltype FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
        WHERE c.reltype <> 0 AND a.attoptions::text LIKE '%pg_attver=%'
        UNION
        SELECT wrapper.oid FROM versioned JOIN (
            SELECT oid, typelem FROM pg_type
            UNION ALL SELECT oid, typbasetype FROM pg_type
            UNION ALL SELECT unnest(ARRAY[rngtypid, rngmultitypid]), rngsubtype FROM pg_range
            UNION ALL SELECT c.reltype, a.atttypid FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
                      WHERE c.reltype <> 0
        ) wrapper (oid, part) ON wrapper.part = versioned.oid
    )
    SELECT format('%s.%I', c.oid::regclass, a.attname) FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
    WHERE c.oid >= 16384 AND c.relkind IN ('r', 'm', 'i') AND c.relpersistence <> 't'
      AND a.atttypid IN (SELECT oid FROM versioned)
    ORDER BY 1 LIMIT 10
"""

_REMOVE = """
    UPDATE pg_attribute
    SET attoptions = nullif(ARRAY(SELECT o FROM unnest(attoptions) o WHERE NOT starts_with(o, 'pg_attver=')), '{}')
    WHERE attrelid >= 16384 AND attoptions::text LIKE '%pg_attver=%'
"""


async def are_supported(session: Session) -> bool:
    return await session.fetchval("SELECT current_setting($1, true)", SETTING) is not None


async def find_dependent_columns(session: Session) -> list[str]:
    """Return up to ten columns of the session's database whose stored values can have a version."""
    return [row[0] for row in await session.fetch(_STORED_COLUMNS)]


async def remove(session: Session) -> None:
    await session.execute(_REMOVE)
