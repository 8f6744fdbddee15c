"""Let each statement of a PostgreSQL migration see all rows, whatever the row policies are.

The session has `row_security = off`, so PostgreSQL raises an error where a policy would hide rows. To avoid that error,
FORCE is lifted before a statement runs, and restored before the commit. Lifting locks a table exclusively, so it is
limited to the tables that the statement can reach through names, views, functions and triggers. Dynamic SQL can
reach every table.

A migration that sets a tenant relies on the policies: with FORCE lifted, it would change other tenants' rows. A loop
over tenants therefore keeps the policies. Any other such statement is refused, unless the file sets `matriarch.rows`.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from matriarch.migrations.drivers.base import StepError
from matriarch.migrations.guards.postgresql.names import DYNAMIC_SQL, find_relations, fold, possible_names
from matriarch.migrations.guards.postgresql.policies import has_rows_outside, read_policies, was_set
from matriarch.migrations.guards.postgresql.reach import Reach, read_reach
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.statements import Statement
from matriarch.sql.row_security import FilteredTable, filtered_tables, force_statement
from matriarch.sql.server import Session

_READS_NO_ROWS = (
    r"(BEGIN|START|SET(?! CONSTRAINTS)|RESET|LOCK|SAVEPOINT|RELEASE|ROLLBACK|COMMENT|GRANT|REVOKE|DROP|ANALYZE|VACUUM"
    r"|REINDEX|CLUSTER|REPACK|ALTER (?!TABLE|DOMAIN|EXTENSION)\w+|CREATE TABLE(?!.*\bAS\b)"
    r"|CREATE (OR REPLACE )?(UNIQUE INDEX|INDEX|TYPE|DOMAIN|SEQUENCE|SCHEMA|VIEW|POLICY|TRIGGER)"
    r"|CREATE (OR REPLACE )?(FUNCTION|PROCEDURE) .*\bLANGUAGE (?!sql)\S+)(?!\w)"
)
_CHANGES_SETTING = r"SET\b|SELECT (pg_catalog\.)?set_config\b(?!.*\bFROM\b)"
_COMPARED_COLUMN = re.compile(r'(\w+)"?\s*=')
_MAY_WIDEN_FILTER = re.compile(r"(?i)\b(OR|SELECT)\b")
_INSPECTS_FORCE = r"\bNO\s+FORCE\b|\brelforcerowsecurity\b"
_SETS_FORCE = r"(?<!NO )\bFORCE\s+ROW\b"
_ENABLES_POLICIES = r"\brow_security\W+(TO\W+)?(on|true|default)\b|\bRESET\s+(ALL|row_security)\b"
_QUERIES = r"\b(FROM|UPDATE|MERGE|TABLE)\b"
_SETS_TENANT = r"""(?:\bset_config\s*\(|\bSET\s+(?:LOCAL|SESSION)?)[\s'"]*{}\b(?!\W+(?:TO\W+)?(?:on|true)\b)"""
_BYPASSES = "SELECT rolsuper OR rolbypassrls FROM pg_roles WHERE rolname = current_user"
_CATCHES_THE_ERROR = (
    r"\b(WHEN|OR)\s+(others|insufficient_privilege|syntax_error_or_access_rule_violation|SQLSTATE\W+42(501|000))\b"
)
_USES_ROWS = r"\b(FROM(?!\s+(pg_|information_schema))|UPDATE\s[^;]*\bSET|(INSERT|MERGE)\s+INTO|REFERENCES|VALIDATE)\b"
_ANY_PROTECTED = "SELECT FROM pg_catalog.pg_class WHERE relrowsecurity LIMIT 1"
_LOCKED_AND_PROTECTED = """
    SELECT FROM pg_catalog.pg_class WHERE relrowsecurity AND oid = ANY (ARRAY(
        SELECT relation FROM pg_catalog.pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'))
"""


class RowVisibility:
    """Lifts row security for one step. Methods raise StepError or asyncpg's errors."""

    def __init__(self, session: Session, warnings: list[str]) -> None:
        self._session = session
        self._warnings = warnings
        self._settings = ""  # the step's own SET statements and calls of set_config, outside blocks
        self._has_row_security: bool | None = None  # None until the catalog is read
        self.lifted: set[int] = set()  # the tables to force again

    @asynccontextmanager
    async def around(self, statements: Sequence[Statement]) -> AsyncIterator[str]:
        """Prepare for one statement, or for a run of INSERTs and UPDATEs, which the block executes.

        The block receives the code of the functions that DO, CALL or SELECT can reach.
        """
        session = self._session
        first = statements[0]
        if first.match(_CHANGES_SETTING):
            self._settings += first.text.lower()
        # A block or a function may protect the database's first table, and then use it.
        if first.match(_READS_NO_ROWS) or not (first.match(r"(DO|CALL|SELECT)\b") or await self.has_row_security()):
            yield ""
            return
        reach = await read_reach(session, statements)
        restored = await self._restore_inspected(reach, first)
        await self._show_rows(reach, first)
        yield reach.bodies
        if restored:
            query = "SELECT oid FROM pg_class WHERE oid = ANY($1) AND NOT relforcerowsecurity"
            self.lifted -= {row[0] for row in await session.fetch(query, restored)}

    async def has_row_security(self) -> bool:
        """The whole catalog is read once. A table that the step protects later is one that it has locked."""
        if not self._has_row_security:
            query = _ANY_PROTECTED if self._has_row_security is None else _LOCKED_AND_PROTECTED
            self._has_row_security = await self._session.execute(query) != "SELECT 0"
        return self._has_row_security

    async def _restore_inspected(self, reach: Reach, statement: Statement) -> set[int]:
        """Code that ends or inspects FORCE must find it as the application has it. Return the tables concerned."""
        if not reach.has(_INSPECTS_FORCE):
            return set()
        tables = set(self.lifted)
        if statement.match(r"ALTER\b"):
            tables &= await find_relations(self._session, reach.code, any_search_path=True)
        await self._force(tables)
        return tables

    async def _show_rows(self, reach: Reach, first: Statement) -> None:
        """Lift FORCE where that is possible and meant, and let PostgreSQL raise an error where rows stay hidden."""
        session = self._session
        among = None if reach.is_dynamic else reach.relations
        tables = await filtered_tables(session, or_for_owner=reach.has("SECURITY DEFINER"), among=among)
        by_tenant = await self._filtered_on_purpose(reach, tables)
        if by_tenant:
            await self._force(self.lifted & by_tenant)
        if session.is_in_transaction() and not reach.has(_INSPECTS_FORCE):
            await self._lift([table for table in tables if table.owned and table.oid not in by_tenant])
            tables = [table for table in tables if not table.owned]
            selected = await self._limited_to_tenant(reach, first, self.lifted - by_tenant)
            await self._force(selected)
            by_tenant |= selected

        hidden = [table.name for table in tables if table.oid not in by_tenant and await self._hides_rows(reach, table)]
        if reach.has(_SETS_FORCE) and not await session.fetchval(_BYPASSES):
            hidden.append("the table that it protects")
        swallows_errors = reach.has(_CATCHES_THE_ERROR) and reach.has(_USES_ROWS)
        if hidden and (swallows_errors or reach.has(_ENABLES_POLICIES)):
            raise StepError(
                MigrationReason.FAILED,
                f"The statement cannot see all rows of {hidden[0]}, and its EXCEPTION handler or row_security setting "
                "would hide that. Remove that, or deploy as a role with BYPASSRLS",
                first.line,
            )
        applies_policies = (tables or by_tenant) and not hidden
        await session.execute("SET row_security = on" if applies_policies else "SET row_security = off")

    async def restore(self) -> None:
        await self._force(self.lifted)

    async def _force(self, oids: set[int]) -> None:
        if oids:
            await self._session.execute(force_statement(oids, forced=True))

    async def _hides_rows(self, reach: Reach, table: FilteredTable) -> bool:
        # An extension's policies, such as pg_cron's on its jobs, are part of its interface.
        if table.of_extension:
            return False
        only_inserts = reach.has(r"^INSERT\b") and not reach.has(rf"{_QUERIES}|{DYNAMIC_SQL}|\bEXCEPTION\b")
        if only_inserts:
            return False
        return reach.has("SECURITY DEFINER") or not (await read_policies(self._session, table.oid)).allow_all

    async def _reached(self, reach: Reach, oids: set[int]) -> dict[int, str]:
        """Return the names of those tables that the statements can query under row security."""
        if not reach.is_dynamic:
            oids = oids & reach.relations
        if not oids:
            return {}
        query = "SELECT oid, relname FROM pg_class WHERE oid = ANY($1) AND relrowsecurity"
        rows = await self._session.fetch(query, oids)
        return {row["oid"]: row["relname"] for row in rows}

    async def _requested_rows(self) -> str | None:
        return await self._session.fetchval("SELECT current_setting('matriarch.rows', true)") or None

    async def _filtered_on_purpose(self, reach: Reach, tables: Sequence[FilteredTable]) -> set[int]:
        """Return the tables whose policies the file asks for, or that it uses only inside a loop over tenants."""
        reached = await self._reached(reach, self.lifted | {table.oid for table in tables})
        if not reached or reach.has(r"^ALTER\b"):
            return set()
        if requested := await self._requested_rows():
            return set(reached) if requested == "tenant" else set()
        if not reach.has(r"\bLOOP\b"):
            return set()
        filtered = set()
        for oid, name in reached.items():
            policies = await read_policies(self._session, oid)
            if any(_is_used_only_in_tenant_loop(name, setting, reach.code) for setting in policies.settings):
                filtered.add(oid)
        return filtered

    async def _limited_to_tenant(self, reach: Reach, statement: Statement, lifted: set[int]) -> set[int]:
        """Return the tables whose policies must apply, because the step has selected one of several tenants.

        Raises StepError if the tenant may just be left over from a loop or an earlier step.
        """
        session = self._session
        limited = set[int]()
        if not lifted or statement.match(r"ALTER\b|CREATE (OR REPLACE )?(FUNCTION|PROCEDURE)\b"):
            return limited
        if await self._requested_rows() == "all":
            return limited
        for oid, name in (await self._reached(reach, lifted)).items():
            policies = await read_policies(session, oid)
            if policies.allow_all or not _relies_on_policies(reach, name, policies.columns):
                continue
            for setting in sorted(policies.settings):
                sets_tenant = reach.has(_SETS_TENANT.format(re.escape(setting)))
                if not (sets_tenant or await was_set(session, setting)):
                    continue
                await session.execute("SET row_security = on")  # The policy may query other protected tables.
                if not await has_rows_outside(session, oid, "false" if sets_tenant else policies.condition):
                    continue
                is_ambiguous = reach.has(r"\bLOOP\b") if sets_tenant else setting.lower() not in self._settings
                if is_ambiguous:
                    raise StepError(
                        MigrationReason.FAILED,
                        f"The migration sets {setting}, but the statement would see all tenants' rows of {name}. Put "
                        "SET matriarch.rows = 'tenant' before it to apply the policies, or SET matriarch.rows = 'all'",
                        statement.line,
                    )
                limited.add(oid)
                self._warnings.append(
                    f"Line {statement.line}: {setting} is set, so the statement saw only that tenant's rows of {name}. "
                    "State what is meant with SET matriarch.rows = 'tenant' or 'all'."
                )
        return limited

    async def _lift(self, tables: Sequence[FilteredTable]) -> None:
        if oids := {table.oid for table in tables}:
            await self._session.execute(force_statement(oids, forced=False))
            self.lifted |= oids


def _is_used_only_in_tenant_loop(table: str, setting: str, code: str) -> bool:
    sets_tenant = _SETS_TENANT.format(re.escape(setting))
    tenant_loop = rf"(?is)\bLOOP\b[^;]*{sets_tenant}.*?\bEND\s+LOOP\b"
    outside_loops, loop_count = re.subn(tenant_loop, "", code)
    return loop_count > 0 and fold(table) not in possible_names(outside_loops)


def _relies_on_policies(reach: Reach, table: str, columns: frozenset[str]) -> bool:
    """Return False if the code only inserts values into the table, or itself filters by the policies' columns."""
    if reach.is_dynamic or fold(table) in possible_names(reach.bodies):
        return True
    for code in reach.code.split(";"):
        if fold(table) not in possible_names(code):
            continue
        _, _, condition = fold(code).partition("where")
        compared = set(_COMPARED_COLUMN.findall(condition))
        is_filtered = columns and columns <= compared and not _MAY_WIDEN_FILTER.search(code)
        if re.search(_QUERIES, code, re.IGNORECASE) and not is_filtered:
            return True
    return False
