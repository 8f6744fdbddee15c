"""Let a superuser query a table without running its owner's code as a superuser.

Planning any query on a table evaluates the constant parts of its index expressions, index predicates and extended
statistics, which may call the owner's functions. A catalog check beforehand would race with `CREATE INDEX`, and a
function can undo `SET ROLE`, but not inside a SECURITY DEFINER function.

The query therefore becomes a temporary view, which a temporary SECURITY DEFINER function of the table's owner reads.
Functions run as that owner. Privileges and row security are checked for the view's owner, so every row is visible.
"""

from __future__ import annotations

import asyncpg

from matriarch.sql.sessions import Connection

_TIMEOUT = 20.0  # seconds
# Creating the view has locked the table. The dependency shows that its name still meant the expected table.
_OWNER = """
    SELECT c.relowner::regrole::text FROM pg_rewrite r
    JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = ('pg_rewrite'::regclass, r.oid, 'pg_class'::regclass)
    JOIN pg_class c ON c.oid = d.refobjid
    WHERE r.ev_class = to_regclass('pg_temp.matriarch_check') AND c.oid = $1
"""
_CREATE_FUNCTION = """
    SELECT set_config('restrict_nonsystem_relation_kind', 'foreign-table', true)
    WHERE current_setting('restrict_nonsystem_relation_kind', true) IS NOT NULL;
    GRANT SELECT ON pg_temp.matriarch_check TO {owner};
    CREATE FUNCTION pg_temp.matriarch_check() RETURNS bigint[] SECURITY DEFINER LANGUAGE sql
    AS 'TABLE pg_temp.matriarch_check';
    ALTER FUNCTION pg_temp.matriarch_check() OWNER TO {owner};
    SET LOCAL transaction_read_only = on
"""


async def fetch_as_owner(connection: Connection, table_oid: int, query: str, seconds: float) -> list[int]:
    """Return the array of counts that `query` selects from one table. Raises asyncpg's errors.

    The caller begins a read-write transaction with a safe search path. It is rolled back here.
    """
    try:
        await connection.execute(f"CREATE TEMPORARY VIEW matriarch_check AS {query}", timeout=_TIMEOUT)
        if (owner := await connection.fetchval(_OWNER, table_oid, timeout=_TIMEOUT)) is None:
            raise asyncpg.UndefinedTableError("the table was renamed during the check")
        await connection.execute(_CREATE_FUNCTION.format(owner=owner), timeout=_TIMEOUT)
        counts: list[int] = await connection.fetchval("SELECT pg_temp.matriarch_check()", timeout=seconds)
        return counts
    finally:
        # PREPARE survives a rollback, so the owner's code could have replaced a statement that asyncpg has cached.
        await connection.reload_schema_state()
        await connection.execute("ROLLBACK; DEALLOCATE ALL", timeout=_TIMEOUT)
