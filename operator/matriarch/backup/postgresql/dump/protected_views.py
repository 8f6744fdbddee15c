"""Save the rows of materialized views that read tables with row security.

pg_dump saves no rows of a materialized view, and a restore refreshes it. If policies apply to its owner, that cannot
reproduce it: they depend on the session that last refreshed it, and bypassing them could expose rows that it never had.
COPY does not write to a materialized view, so the SQL loads a temporary table. A restore redirects those rows to the
view (see load/search_path.py).
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from matriarch.common.cancellation import StopFlag
from matriarch.postgres.sql import quote
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION

# `reads` pairs each view with the relations in its SELECT rule. `filtered` has the views that read a table whose
# policies apply to the view's owner, and then the views that read those.
_VIEWS = f"""
    WITH RECURSIVE reads AS (
        SELECT r.ev_class AS reader, d.refobjid AS source
        FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_rewrite r ON r.oid = d.objid AND r.ev_type = '1'
        WHERE d.classid = 'pg_catalog.pg_rewrite'::regclass AND d.refclassid = 'pg_catalog.pg_class'::regclass),
    filtered(oid) AS (
        SELECT reader FROM reads
        JOIN pg_catalog.pg_class t ON t.oid = source JOIN pg_catalog.pg_class v ON v.oid = reader
        JOIN pg_catalog.pg_roles o ON o.oid = v.relowner
        WHERE t.relrowsecurity AND NOT o.rolsuper AND NOT o.rolbypassrls
          AND (t.relforcerowsecurity OR NOT pg_catalog.pg_has_role(o.oid, t.relowner, 'USAGE'))
        UNION
        SELECT reader FROM reads JOIN filtered ON filtered.oid = source)
    SELECT n.nspname, c.relname, pg_catalog.pg_get_userbyid(c.relowner)
    FROM filtered JOIN pg_catalog.pg_class c USING (oid) JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'm' AND c.relispopulated AND {USER_RELATION}
      AND pg_catalog.has_table_privilege(c.oid, 'SELECT') AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')
      AND pg_catalog.getdatabaseencoding() <> 'SQL_ASCII'  -- The rows are read as UTF-8.
    ORDER BY n.nspname, c.relname
"""  # noqa: S608 - made of constants
_TABLE = "matriarch_view_rows"  # part of the stored format


@dataclass(frozen=True, slots=True)
class ProtectedView:
    schema: str
    name: str
    owner: str

    @property
    def identifier(self) -> str:
        return quote(self.schema, self.name)


async def find_protected_views(session: Session) -> list[ProtectedView]:
    """Return the populated materialized views whose refresh a policy would filter, directly or through other views."""
    return [ProtectedView(*row) for row in await session.fetch(_VIEWS)]


async def copy_protected_views(
    session: Session,
    views: Sequence[ProtectedView],
    write: Callable[[bytes], None],
    stop: StopFlag,
    *,
    restricted: bool,
) -> int:
    """Write the views' rows as SQL for psql, and return the number of bytes."""
    size = 0

    async def output(text: bytes) -> None:
        nonlocal size
        stop.check()
        size += len(text)
        await asyncio.to_thread(write, text)

    key = secrets.token_hex(32)
    restrict, unrestrict = (f"\\restrict {key}\n", f"\\unrestrict {key}\n") if restricted else ("", "")
    for view in views:
        # An owner's restore reads this comment, which has pg_dump's format.
        header = f"-- Name: {view.name}; Type: MATERIALIZED VIEW DATA; Schema: {view.schema}; Owner: {view.owner}"
        header = re.sub(r"[\r\n]", " ", header)
        await output(f"{restrict}SET client_encoding = 'UTF8';\n{header}\n".encode())
        await output(f"CREATE TEMPORARY TABLE {_TABLE} (LIKE {view.identifier});\n".encode())
        await output(f"COPY pg_temp.{_TABLE} FROM stdin;\n".encode())
        await session.copy_from_query(f"TABLE {view.identifier}", output=output)
        await output(f"\\.\nDROP TABLE pg_temp.{_TABLE};\n{unrestrict}\n".encode())
    return size
