# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Run statements on the application's tables with their owners' privileges, and without their triggers and policies."""

from __future__ import annotations

from matriarch.postgres.managed_objects import AUDIT_WRITER
from matriarch.postgres.session_settings import TEXT_OUTPUT
from matriarch.postgres.sql import literal
from matriarch.sql.server import Session
from matriarch.undo.catalog import Relation, read_row_settings
from matriarch.undo.live import SEARCH_PATH

_IS_AUDIT = f"tgfoid IN (SELECT oid FROM pg_proc WHERE proowner = to_regrole('{AUDIT_WRITER}'))"
_MUST_FIRE = f"({_IS_AUDIT} OR tgfoid = 'unique_key_recheck'::regproc)"  # The latter checks deferrable constraints.
# Even the primary message of an error can quote a value, and the server would log it.
_EXECUTE = """
    DECLARE failed_table text; failed_constraint text;
    BEGIN
        EXECUTE $1;
        GET DIAGNOSTICS count = ROW_COUNT;
        SET CONSTRAINTS ALL IMMEDIATE;
    EXCEPTION WHEN lock_not_available OR deadlock_detected OR disk_full OR out_of_memory THEN
        RAISE;
    WHEN OTHERS OR assert_failure THEN
        GET STACKED DIAGNOSTICS failed_table = TABLE_NAME, failed_constraint = CONSTRAINT_NAME;
        RAISE 'undo failed with SQLSTATE %', SQLSTATE
        USING ERRCODE = SQLSTATE, TABLE = coalesce(nullif(failed_table, ''), $2), CONSTRAINT = failed_constraint;
    END
"""


async def run_as_owner(session: Session, table: Relation, statement: str) -> int:
    """Run a statement and return its row count.

    Checks, domains and index expressions call the application's functions. These could leave a SET ROLE, but not a
    SECURITY DEFINER function. The function is defined again each time, because its owner could have altered it.
    """
    # The other settings hold for the whole transaction. These would change the text of the values in the report.
    settings = await read_row_settings(session)
    formats = " ".join(f"SET {name} = {literal(settings[name])}" for name in TEXT_OUTPUT if name in settings)
    await session.execute(f"""
        CREATE OR REPLACE FUNCTION pg_temp.as_owner(text, text, OUT count bigint) LANGUAGE plpgsql SECURITY DEFINER
        SET search_path = {", ".join(("pg_catalog", *table.search_path, "pg_temp"))} {formats}
        AS $${_EXECUTE}$$;
        ALTER FUNCTION pg_temp.as_owner(text, text) OWNER TO {table.owner}
    """)
    count: int = await session.fetchval("SELECT pg_temp.as_owner($1::text, $2::text)", statement, table.name)
    await session.execute(f"SET search_path = {SEARCH_PATH}; CLOSE ALL")
    return count


class CatalogOverrides:
    """Catalog changes that only this transaction ever sees, because `restore` reverses them before the commit.

    ALTER TABLE would make the same changes, but its lock would block all writes to the table.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._reversals: list[str] = []

    async def lift_forced_row_security(self, tables: list[int]) -> None:
        await self._set("pg_class", "relforcerowsecurity", "false", "oid", "relforcerowsecurity", tables)

    async def suspend_triggers(self, tables: list[int], audit_user: str) -> None:
        """Suspend rules, foreign keys and all triggers but those of the audit trail and of deferrable constraints."""
        await self._session.execute("SET LOCAL session_replication_role = replica")
        await self._set("pg_rewrite", "ev_enabled", "D", "ev_class", "ev_enabled IN ('A', 'R')", tables)
        await self._set(
            "pg_trigger", "tgenabled", "D", "tgrelid", f"tgenabled IN ('A', 'R') AND NOT {_MUST_FIRE}", tables
        )
        await self._set("pg_trigger", "tgenabled", "A", "tgrelid", f"tgenabled = 'O' AND {_MUST_FIRE}", tables)
        # The audit trigger's second argument names the application's setting with the user.
        await self._session.execute(
            rf"""SELECT set_config(setting, $2, true)
                 FROM pg_trigger, split_part(encode(tgargs, 'escape'), '\000', 2) setting
                 WHERE tgrelid = ANY ($1) AND {_IS_AUDIT} AND setting ~ '^\w+(\.\w+)+$'
                   AND lower(setting) NOT IN (SELECT lower(name) FROM pg_settings)""",
            tables,
            audit_user,
        )

    async def restore(self) -> None:
        for statement in self._reversals:
            await self._session.execute(statement)

    async def _set(self, catalog: str, column: str, value: str, table: str, condition: str, tables: list[int]) -> None:
        query = f"SELECT oid, {table}, {column}::text FROM {catalog} WHERE {table} = ANY ($1) AND {condition}"
        for oid, relation, original in await self._session.fetch(query, tables):
            # An update of pg_attribute makes the session reload its cached description of the table.
            statement = f"""UPDATE {catalog} SET {column} = '{{}}' WHERE oid = {oid};
                            UPDATE pg_attribute SET attnum = attnum WHERE attrelid = {relation} AND attname = 'cmin'"""
            await self._session.execute(statement.format(value))
            self._reversals.append(statement.format(original))
