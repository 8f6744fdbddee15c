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
from dataclasses import dataclass, field

from matriarch.migrations.drivers.base import StepError
from matriarch.migrations.guards.policies import has_rows_outside, read_policies, was_set
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.statements import Statement
from matriarch.postgres.managed_objects import AUDIT_WRITER
from matriarch.sql.row_security import FilteredTable, filtered_tables, force_statement
from matriarch.sql.server import Session

_READS_NO_ROWS = (
    r"(BEGIN|START|SET(?! CONSTRAINTS)|RESET|LOCK|SAVEPOINT|RELEASE|ROLLBACK|COMMENT|GRANT|REVOKE|DROP|ANALYZE|VACUUM"
    r"|REINDEX|CLUSTER|REPACK|ALTER (?!TABLE|DOMAIN|EXTENSION)\w+|CREATE TABLE(?!.*\bAS\b)"
    r"|CREATE (OR REPLACE )?(UNIQUE INDEX|INDEX|TYPE|DOMAIN|SEQUENCE|SCHEMA|VIEW|POLICY|TRIGGER)"
    r"|CREATE (OR REPLACE )?(FUNCTION|PROCEDURE) .*\bLANGUAGE (?!sql)\S+)(?!\w)"
)
_HAS_BODY = r"(DO|CREATE (OR REPLACE )?(FUNCTION|PROCEDURE))\b"
_DYNAMIC = r"\b(EXECUTE(?!\s+(FUNCTION|PROCEDURE|ON)\b)|\w+_to_xml\w*|crosstab\d?|ts_stat)\b"
_INSPECTS_FORCE = r"\bNO\s+FORCE\b|\brelforcerowsecurity\b"
_SETS_FORCE = r"(?<!NO )\bFORCE\s+ROW\b"
_ENABLES_POLICIES = r"\brow_security\W+(TO\W+)?(on|true|default)\b|\bRESET\s+(ALL|row_security)\b"
_QUERIES = r"\b(FROM|UPDATE|MERGE|TABLE)\b"
_SETS_TENANT = r"""(?:\bset_config\s*\(|\bSET\s+(?:LOCAL|SESSION)?)[\s'"]*{}\b(?!\W+(?:TO\W+)?(?:on|true)\b)"""
_NOT_EXECUTED = re.compile(r"^\s*--.*|\b((CREATE|ALTER)\s+POLICY|REVOKE|RAISE)\b[^;]*", re.IGNORECASE | re.MULTILINE)
_BYPASSES = "SELECT rolsuper OR rolbypassrls FROM pg_roles WHERE rolname = current_user"
_CATCHES_THE_ERROR = (
    r"\b(WHEN|OR)\s+(others|insufficient_privilege|syntax_error_or_access_rule_violation|SQLSTATE\W+42(501|000))\b"
)
_USES_ROWS = r"\b(FROM(?!\s+(pg_|information_schema))|UPDATE\s[^;]*\bSET|(INSERT|MERGE)\s+INTO|REFERENCES|VALIDATE)\b"

# The code that can run when the functions $1 and the relations $2 are used. Other objects appear as quoted names.
# A function in another procedural language counts as dynamic SQL that catches errors. A view runs as its owner.
_REACHED_CODE = """
    WITH RECURSIVE used(oid) AS (
        SELECT oid FROM pg_class WHERE lower(relname) = ANY($2)
        UNION SELECT child FROM used JOIN (
            SELECT inhparent, inhrelid FROM pg_inherits
            UNION ALL SELECT confrelid, conrelid FROM pg_constraint WHERE contype = 'f'
        ) link(parent, child) ON parent = used.oid
    ), functions AS (
        SELECT p.oid, prosrc, prosecdef, proconfig, lanname FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE p.oid >= 16384 AND (lanname NOT IN ('c', 'internal') OR prokind = 'a')
          AND pg_get_userbyid(proowner) <> $3 AND lower(proname) = ANY($1)
    ), parts(classid, objid) AS (
        SELECT classid, objid FROM pg_depend JOIN used ON refobjid = used.oid
        WHERE refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i') AND classid <> 'pg_policy'::regclass
        UNION SELECT 'pg_proc'::regclass::oid, oid FROM functions
        UNION SELECT tableoid, oid FROM pg_constraint WHERE contypid <> 0
        UNION SELECT tableoid, oid FROM pg_type WHERE typdefaultbin IS NOT NULL
        UNION SELECT tableoid, oid FROM pg_operator WHERE oid >= 16384 AND strpos($4, oprname) > 0
    )
    SELECT CASE WHEN lanname IN ('sql', 'plpgsql', 'internal') THEN prosrc ELSE 'EXECUTE FROM WHEN others' END
        FROM functions
    UNION SELECT unnest(proconfig) FROM functions
    UNION SELECT 'SECURITY DEFINER' FROM functions WHERE prosecdef
    UNION SELECT 'SECURITY DEFINER' FROM parts WHERE classid = 'pg_rewrite'::regclass
    UNION SELECT quote_ident(proname) FROM parts JOIN pg_depend USING (classid, objid)
        JOIN pg_proc p ON (p.tableoid, p.oid) = (refclassid, refobjid)
    UNION SELECT quote_ident(relname) FROM parts JOIN pg_depend USING (classid, objid)
        JOIN pg_class c ON (c.tableoid, c.oid) = (refclassid, refobjid)
        WHERE classid IN ('pg_rewrite'::regclass, 'pg_proc'::regclass)
"""
# Both tables of the foreign keys that have one of these names, or that include such a column of such a table.
_KEY_TABLES = """
    SELECT lower(relname) FROM pg_constraint JOIN pg_class c ON c.oid IN (conrelid, confrelid)
    WHERE contype = 'f' AND (lower(conname) = ANY($1) OR EXISTS (
        SELECT FROM pg_class t JOIN pg_attribute ON attrelid = t.oid
        WHERE t.oid IN (conrelid, confrelid) AND lower(t.relname) = ANY($1) AND ($2 OR lower(attname) = ANY($1))
          AND (t.oid = conrelid AND attnum = ANY(conkey) OR t.oid = confrelid AND attnum = ANY(confkey))))
"""


@dataclass(slots=True)
class Reach:
    """The code that statements can run, and the names of the tables that they can query, in lower case."""

    code: str
    names: set[str] = field(default_factory=set)
    bodies: str = ""  # the part of the code that comes from the catalog

    def has(self, pattern: str) -> bool:
        return re.search(pattern, _NOT_EXECUTED.sub("", self.code), re.IGNORECASE) is not None

    def relies_on_policies(self, table: str, columns: frozenset[str]) -> bool:
        """Return False if the code only inserts values into the table, or itself filters by the policies' columns."""
        if self.has(_DYNAMIC) or _lower(table) in _names(self.bodies):
            return True
        for code in (code for code in self.code.split(";") if _lower(table) in _names(code)):
            where = _lower(code).partition("where")[2]
            compared = set(re.findall(r'(\w+)"?\s*=', where))
            is_filtered = columns and columns <= compared and not re.search(r"(?i)\b(OR|SELECT)\b", code)
            if re.search(_QUERIES, code, re.IGNORECASE) and not is_filtered:
                return True
        return False

    @property
    def swallows_errors(self) -> bool:
        return self.has(_CATCHES_THE_ERROR) and self.has(_USES_ROWS)


class RowVisibility:
    """Lifts row security for one step. Methods raise StepError or asyncpg's errors."""

    def __init__(self, session: Session, warnings: list[str]) -> None:
        self._session = session
        self._warnings = warnings
        self._settings = ""  # the step's own SET statements and calls of set_config, outside blocks
        self.lifted: set[int] = set()  # the tables to force again

    @asynccontextmanager
    async def around(self, statements: Sequence[Statement]) -> AsyncIterator[str]:
        """Prepare for one statement, or for a run of INSERTs and UPDATEs, which the block executes.

        The block receives the code of the functions that DO, CALL or SELECT can reach.
        """
        session = self._session
        first = statements[0]
        if first.match(r"SET\b|SELECT (pg_catalog\.)?set_config\b(?!.*\bFROM\b)"):
            self._settings += first.text.lower()
        # A block or a function may protect the database's first table, and then use it.
        if first.match(_READS_NO_ROWS) or not (first.match(r"(DO|CALL|SELECT)\b") or await self._has_row_security()):
            yield ""
            return
        reach = await self.read_reach(statements)
        # Code that ends or inspects FORCE must find it as the application has it.
        restored: set[int] = set()
        if manages_force := reach.has(_INSPECTS_FORCE):
            query = "SELECT oid FROM pg_class WHERE oid = ANY($1) AND ($2 OR lower(relname) = ANY($3))"
            rows = await session.fetch(query, self.lifted, not first.match(r"ALTER\b"), _names(reach.code))
            restored = {row[0] for row in rows}
            await self._force(restored)
        tables = await filtered_tables(session, or_for_owner=reach.has("SECURITY DEFINER"))
        if not reach.has(_DYNAMIC):
            tables = [table for table in tables if _lower(table.name) in reach.names]
        by_tenant = await self._filtered_on_purpose(reach, tables)
        if by_tenant:
            await self._force(self.lifted & by_tenant)
        if session.is_in_transaction() and not manages_force:
            await self._lift([table for table in tables if table.owned and table.oid not in by_tenant])
            tables = [table for table in tables if not table.owned]
            selected = await self._limited_to_tenant(reach, first, self.lifted - by_tenant)
            await self._force(selected)
            by_tenant |= selected
        hidden = [table.name for table in tables if table.oid not in by_tenant and await self._hides_rows(reach, table)]
        if reach.has(_SETS_FORCE) and not await session.fetchval(_BYPASSES):
            hidden.append("the table that it protects")
        if hidden and (reach.swallows_errors or reach.has(_ENABLES_POLICIES)):
            raise StepError(
                MigrationReason.FAILED,
                f"The statement cannot see all rows of {hidden[0]}, and its EXCEPTION handler or row_security setting "
                "would hide that. Remove that, or deploy as a role with BYPASSRLS",
                first.line,
            )
        await session.execute(f"SET row_security = {'on' if (tables or by_tenant) and not hidden else 'off'}")
        yield reach.bodies
        if restored:
            query = "SELECT oid FROM pg_class WHERE oid = ANY($1) AND NOT relforcerowsecurity"
            self.lifted -= {row[0] for row in await session.fetch(query, restored)}

    async def restore(self) -> None:
        await self._force(self.lifted)

    async def _force(self, oids: set[int]) -> None:
        if oids:
            await self._session.execute(force_statement(oids, forced=True))

    async def _hides_rows(self, reach: Reach, table: FilteredTable) -> bool:
        # An extension's policies, such as pg_cron's on its jobs, are part of its interface.
        if table.of_extension or (reach.has(r"^INSERT\b") and not reach.has(f"{_QUERIES}|{_DYNAMIC}|\\bEXCEPTION\\b")):
            return False
        return reach.has("SECURITY DEFINER") or not (await read_policies(self._session, table.oid)).allow_all

    async def _reached(self, reach: Reach, oids: set[int]) -> dict[int, str]:
        """Return the names of those tables that the statements can query under row security."""
        if not oids:
            return {}
        query = "SELECT oid, relname FROM pg_class WHERE oid = ANY($1) AND relrowsecurity"
        rows = await self._session.fetch(query, oids)
        return {oid: name for oid, name in rows if _lower(name) in reach.names or reach.has(_DYNAMIC)}

    async def _requested_rows(self) -> str | None:
        return await self._session.fetchval("SELECT current_setting('matriarch.rows', true)") or None

    async def _filtered_on_purpose(self, reach: Reach, tables: Sequence[FilteredTable]) -> set[int]:
        """Return the tables whose policies the file asks for, or that it uses only inside a loop over tenants."""
        reached = await self._reached(reach, self.lifted | {table.oid for table in tables})
        if not reached or reach.has(r"^ALTER\b"):
            return set()
        if requested := await self._requested_rows():
            return set(reached) if requested == "tenant" else set()
        found = set()
        for oid, name in reached.items() if reach.has(r"\bLOOP\b") else ():
            for setting in (await read_policies(self._session, oid)).settings:
                loop = rf"(?is)\bLOOP\b[^;]*{_SETS_TENANT.format(re.escape(setting))}.*?\bEND\s+LOOP\b"
                outside, count = re.subn(loop, "", reach.code)
                if count and _lower(name) not in _names(outside):
                    found.add(oid)
        return found

    async def _limited_to_tenant(self, reach: Reach, statement: Statement, lifted: set[int]) -> set[int]:
        """Return the tables whose policies must apply, because the step has selected one of several tenants.

        Raises StepError if the tenant may just be left over from a loop or an earlier step.
        """
        session = self._session
        found = set[int]()
        if not lifted or statement.match(r"ALTER\b|CREATE (OR REPLACE )?(FUNCTION|PROCEDURE)\b"):
            return found
        if await self._requested_rows() == "all":
            return found
        for oid, name in (await self._reached(reach, lifted)).items():
            policies = await read_policies(session, oid)
            if policies.allow_all or not reach.relies_on_policies(name, policies.columns):
                continue
            for setting in sorted(policies.settings):
                sets_it = reach.has(_SETS_TENANT.format(re.escape(setting)))
                if not (sets_it or await was_set(session, setting)):
                    continue
                await session.execute("SET row_security = on")  # The policy may query other protected tables.
                if not await has_rows_outside(session, oid, "false" if sets_it else policies.condition):
                    continue
                if reach.has(r"\bLOOP\b") if sets_it else setting.lower() not in self._settings:
                    raise StepError(
                        MigrationReason.FAILED,
                        f"The migration sets {setting}, but the statement would see all tenants' rows of {name}. Put "
                        "SET matriarch.rows = 'tenant' before it to apply the policies, or SET matriarch.rows = 'all'",
                        statement.line,
                    )
                found.add(oid)
                self._warnings.append(
                    f"Line {statement.line}: {setting} is set, so the statement saw only that tenant's rows of {name}. "
                    "State what is meant with SET matriarch.rows = 'tenant' or 'all'."
                )
        return found

    async def _lift(self, tables: Sequence[FilteredTable]) -> None:
        if oids := {table.oid for table in tables}:
            await self._session.execute(force_statement(oids, forced=False))
            self.lifted |= oids

    async def _has_row_security(self) -> bool:
        return await self._session.execute("SELECT FROM pg_catalog.pg_class WHERE relrowsecurity LIMIT 1") != "SELECT 0"

    async def read_reach(self, statements: Sequence[Statement]) -> Reach:
        first = statements[0]
        reach = Reach(";".join(each.text if each.match(_HAS_BODY) else each.code for each in statements))
        functions = relations = _names(reach.code)
        if first.match(r"ALTER TABLE\b"):  # It fires no triggers, and policies affect only its foreign key checks.
            relations = set()
            if first.match(r".*\bREFERENCES\b(?![^,]*\bNOT VALID$)"):
                reach.names |= functions
            if first.match(r".*\b(VALIDATE|TYPE|ATTACH|DETACH)\b"):
                keys = await self._session.fetch(_KEY_TABLES, functions, reach.has(r"\bPARTITION\b"))
                reach.names |= {row[0] for row in keys}
        followed: set[str] = set()
        while functions:
            followed |= relations
            operators = " ".join(set(re.findall(r"[-+*/<>=~!@#%^&|`?]+", reach.code)))
            rows = await self._session.fetch(_REACHED_CODE, functions, relations, AUDIT_WRITER, operators)
            code = "".join(f"\n;{row[0]}" for row in rows)
            reach.code += code
            reach.bodies += code
            functions = relations = _names(code) - followed
        reach.names |= followed
        return reach


def _lower(text: str) -> str:
    """PostgreSQL changes the case of ASCII letters only, in names."""
    return text.encode().lower().decode()


def _names(code: str) -> set[str]:
    """Return everything that could be a name, also inside strings and comments."""
    code = _lower(code)
    quoted = (name.replace('""', '"') for name in re.findall(r'(?="((?:[^"]|""){1,63})")', code))
    return {*re.findall(r"[^\W\d]\w{0,62}", code), *re.findall(r"[^\W\d][\w$]{0,62}", code), *quoted}
