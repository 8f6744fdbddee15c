"""Let a table's owner see all rows despite forced row security.

Under forced policies, a backfill or a row count by the owner would silently skip rows. The owner may lift FORCE
inside a transaction. Other sessions never notice, but they wait for the table until the transaction ends.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass

from matriarch.sql.sessions import Connection

_FILTERED = """
    SELECT c.oid, c.relname, pg_has_role(c.relowner, 'USAGE'), EXISTS (
        SELECT FROM pg_catalog.pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_roles r ON r.oid = c.relowner
    WHERE c.relrowsecurity AND ($2::oid[] IS NULL OR c.oid = ANY ($2))
      AND (row_security_active(c.oid) OR $1 AND c.relforcerowsecurity AND NOT (r.rolsuper OR r.rolbypassrls))
    ORDER BY 1
"""


@dataclass(frozen=True, slots=True)
class FilteredTable:
    oid: int
    name: str
    owned: bool  # by the current role, which can therefore lift FORCE
    of_extension: bool


async def filtered_tables(
    session: Connection, *, or_for_owner: bool = False, among: Collection[int] | None = None
) -> list[FilteredTable]:
    """Return the tables on which row security is active for the current role, with or without policies.

    `or_for_owner` adds those that are filtered inside their owner's views and SECURITY DEFINER functions.
    """
    return [
        FilteredTable(*row)
        for row in await session.fetch(_FILTERED, or_for_owner, None if among is None else list(among))
    ]


def force_statement(oids: Collection[int], *, forced: bool) -> str:
    """Return a statement that forces or lifts row-level security. The tables may have been renamed or dropped."""
    action = "FORCE" if forced else "NO FORCE"
    return f"""DO $$ DECLARE t regclass; BEGIN
        FOR t IN SELECT oid FROM pg_catalog.pg_class WHERE oid IN ({", ".join(map(str, oids))}) ORDER BY oid LOOP
            EXECUTE format('ALTER TABLE %s {action} ROW LEVEL SECURITY', t);
        END LOOP;
    END $$"""  # noqa: S608 - only numbers are interpolated


@asynccontextmanager
async def all_rows_visible(session: Connection, oids: Collection[int]) -> AsyncIterator[None]:
    """Lift FORCE on those of the tables that the role owns. After an error, the caller must not commit."""
    lifted = {table.oid for table in await filtered_tables(session, among=oids) if table.owned}
    if not lifted:
        yield
        return
    begin, commit = ("", "") if session.is_in_transaction() else ("BEGIN; ", "; COMMIT")
    await session.execute(begin + force_statement(lifted, forced=False))
    yield
    await session.execute(force_statement(lifted, forced=True) + commit)
