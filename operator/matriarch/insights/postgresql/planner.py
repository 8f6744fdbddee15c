"""Plan statements without running them, with and without hypothetical indexes.

All of it happens in one transaction that is read-only before the first statement is planned, and is rolled back.
"""

from __future__ import annotations

import json
import math
import re
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.insights.postgresql.plans import CONDITIONS, Plan, Relation, Scan, Table, table_of
from matriarch.insights.postgresql.relations import read_relations
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.statements import with_integer_parameters, with_shared_parameters
from matriarch.insights.postgresql.statistics import extension_schema, savepoint, transaction
from matriarch.postgres.monitoring import INSIGHTS_ROLE
from matriarch.postgres.sql import literal, quote

if TYPE_CHECKING:
    from matriarch.insights.postgresql.statistics import Connection

# The extended protocol would demand values for the parameters, and asyncpg returns no rows through the simple one.
# The loop opens a cursor, which PostgreSQL refuses for a text with several statements before it runs any of them.
# The handler keeps failures out of the server's log and error rate.
_EXPLAIN = """DO LANGUAGE "plpgsql" $$ DECLARE plan pg_catalog.text; BEGIN
    FOR plan IN EXECUTE pg_catalog.current_setting('matriarch_insights.statement') LOOP
        PERFORM pg_catalog.set_config('matriarch_insights.plan', plan, true);
    END LOOP;
EXCEPTION WHEN OTHERS THEN
    PERFORM pg_catalog.set_config('matriarch_insights.plan', pg_catalog.concat(SQLSTATE, SQLERRM), true);
END $$"""
_PREPARE = """SELECT pg_catalog.set_config('matriarch_insights.statement', $1, true),
    pg_catalog.set_config('search_path', $2, true), pg_catalog.set_config('lock_timeout', '100ms', true),
    (SELECT pg_catalog.count(pg_catalog.set_config(key, value, true)) FROM pg_catalog.json_each_text($3))"""

# Row policies read settings such as `app.tenant`, and planning fails without them. The first stand-in is a valid
# number and UUID, and the second is a valid Boolean and JSON.
_STAND_INS = ("0" * 32, "false")
_UNKNOWN_SETTING = re.compile(r"42704.*?(\w+(?:\.\w+)+)")
_MAX_ATTEMPTS = 8

_SQLSTATE_LENGTH = 5
_INVALID_TEXT_REPRESENTATION = "22P02"
_GROUPING_ERRORS = ("42803", "42P10")  # grouping_error and invalid_column_reference

# The planner evaluates immutable and stable functions. One that a role with fewer privileges wrote would run with ours.
_FOREIGN_FUNCTION = f"""
SELECT p.oid::regproc::text, o.rolname FROM pg_proc p JOIN pg_roles o ON o.oid = p.proowner
 WHERE p.provolatile <> 'v' AND NOT p.prosecdef AND NOT o.rolsuper AND NOT pg_is_other_temp_schema(p.pronamespace)
   AND NOT pg_has_role(o.oid, current_user, 'MEMBER')
   AND NOT EXISTS (SELECT FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
                    WHERE r.rolname = current_user AND r.rolname = '{INSIGHTS_ROLE}'
                      AND pg_has_role(o.oid, m.roleid, 'MEMBER'))
 LIMIT 1"""  # noqa: S608 - a constant

_SEARCH_PATH = """
SELECT
    (SELECT substr(setting, 13) FROM pg_db_role_setting s JOIN pg_roles r ON r.oid = s.setrole,
            unnest(s.setconfig) setting
      WHERE r.rolname = $1 AND starts_with(setting, 'search_path=')
        AND s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
      ORDER BY s.setdatabase DESC LIMIT 1),
    reset_val, reset_val <> boot_val FROM pg_settings WHERE name = 'search_path'"""

_DISTRIBUTION = """
SELECT s.n_distinct, s.most_common_vals::text::text[], s.most_common_freqs, s.histogram_bounds::text::text[]
  FROM pg_stats s JOIN pg_namespace n ON n.nspname = s.schemaname
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = s.tablename
  JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = s.attname
  JOIN pg_type t ON t.oid = a.atttypid AND t.typtype IN ('b', 'e') AND t.typcategory <> 'A'
 WHERE s.schemaname = $1 AND s.tablename = $2 AND s.attname = $3 LIMIT 1"""

_HAS_HYPOPG = "SELECT true FROM pg_catalog.pg_available_extensions WHERE name = 'hypopg'"


class Failure(NamedTuple):
    """Why a statement has no plan. The server's message is left out, because it can quote a value."""

    cause: str
    fix: str | None = None


_FAILURES = {
    "42501": Failure("permission denied", "Give the planning role the privileges on the query's tables."),
    "42P01": Failure("a table does not exist, or is temporary"),
    "42703": Failure("a column does not exist"),
    "55P03": Failure("a table is locked", "Ask again when the lock is released."),
    "57014": Failure("planning timed out"),
}


class Distribution(NamedTuple):
    """A column's row of `pg_stats`. Its values are the user's data, and never leave the advisor."""

    distinct: float
    frequencies: dict[str, float]
    bounds: list[str]


class HypotheticalIndex(NamedTuple):
    oid: int
    name: str
    size_bytes: int


class Planner:
    def __init__(self, connection: Connection, deadline: float) -> None:
        self.failure = Failure("")
        """The last planning error."""
        self.connection = connection
        self._deadline = deadline
        self._search_paths: dict[str, tuple[str, bool]] = {}
        self._relations: dict[Table, Relation] = {}
        self._settings: dict[str, str] = {}
        self._hypopg = ""

    @property
    def out_of_time(self) -> bool:
        return time.monotonic() > self._deadline

    async def search_path(self, role: str) -> tuple[str, bool]:
        """Return the path with which a session of the role starts, and whether it differs from PostgreSQL's default."""
        if role not in self._search_paths:
            role_path, default_path, is_changed = (await self.connection.fetch(_SEARCH_PATH, role))[0]
            path = (role_path or default_path).replace('"$user"', quote(role or "$user"))
            self._search_paths[role] = (path, bool(role_path) or is_changed)
        return self._search_paths[role]

    async def explain(self, text: str, search_path: str) -> Plan | None:
        """Return the generic plan, or None if the statement cannot be planned."""
        setting = ""
        state = ""
        for _ in range(_MAX_ATTEMPTS):
            output = await self._run(f"EXPLAIN (GENERIC_PLAN, VERBOSE, FORMAT JSON) {text}", search_path)
            if output.startswith("["):
                if roots := [entry["Plan"] for entry in json.loads(output) if isinstance(entry, dict)]:
                    return await self._describe(Plan(roots[0], self._relations, search_path))
                self.failure = Failure("a rule replaces the statement")
                return None
            state = output[:_SQLSTATE_LENGTH]
            if (match := _UNKNOWN_SETTING.match(output)) and match[1] not in self._settings:
                setting = match[1]
                self._settings[setting] = _STAND_INS[0]
            elif state == _INVALID_TEXT_REPRESENTATION and self._settings.get(setting) == _STAND_INS[0]:
                self._settings[setting] = _STAND_INS[1]
            elif state in _FAILURES:
                break
            else:
                rewrite = with_shared_parameters if state in _GROUPING_ERRORS else with_integer_parameters
                rewritten = rewrite(text)
                if rewritten == text:
                    break
                text = rewritten
        cause = f"it cannot be planned without its values or its session's settings, SQLSTATE {state}"
        self.failure = _FAILURES.get(state, Failure(cause, "Run EXPLAIN on it from the application."))
        return None

    async def _describe(self, plan: Plan) -> Plan:
        tables = {table_of(node) for node in plan.nodes() if "Relation Name" in node}
        if unknown := tables - self._relations.keys():
            self._relations.update(await read_relations(self.connection, unknown))
        needs_session = any(
            (scan.row_security and self._settings)
            or any("current_setting('" in node.get(label, "") for node in scan.nodes for label in CONDITIONS)
            for scan in plan.scans.values()
        )
        return replace(plan, needs_session=needs_session)

    async def fetch_json(self, query: str, search_path: str = "pg_catalog") -> str | None:
        """Run a query of our own that returns one JSON array. Return None if it fails."""
        output = await self._run(query, search_path)
        return output if output.startswith("[") else None

    async def _run(self, statement: str, search_path: str) -> str:
        """Return the result, or the SQLSTATE and the message of the error."""
        try:
            async with savepoint(self.connection):
                await self.connection.execute(_PREPARE, statement, search_path, json.dumps(self._settings))
                await self.connection.execute(_EXPLAIN)
                return str(
                    await self.connection.fetchval("SELECT pg_catalog.current_setting('matriarch_insights.plan')")
                )
        except asyncpg.PostgresError as error:
            return error.sqlstate or ""

    async def distribution(self, scan: Scan, column: str) -> Distribution | None:
        """Autovacuum does not analyze a partitioned table, so its largest partition may have to stand in."""
        largest_partition = max(scan.relations, key=lambda part: scan.relations[part].pages)
        for table in dict.fromkeys((scan.table, largest_partition)):
            if row := await self.connection.fetchrow(_DISTRIBUTION, *table, column):
                distinct, common_values, common_frequencies, bounds = row
                frequencies = dict(zip(common_values or (), common_frequencies or (), strict=False))
                return Distribution(distinct, frequencies, bounds or [])
        return None

    async def load_hypopg(self) -> None:
        """Use the installed extension, or create it until the rollback. Raise Refused if neither is possible."""
        try:
            await self.connection.execute("SET LOCAL lock_timeout = '4s'")  # Another report may be creating it.
            schema = await extension_schema(self.connection, "hypopg")
            if not schema:
                if not await self.connection.fetchval(_HAS_HYPOPG):
                    major = self.connection.get_server_version().major
                    raise Refused(f"this installation of PostgreSQL {major} has no hypopg", reason="NoHypopg")
                schema = "matriarch_hypopg"
                await self.connection.execute(f"CREATE SCHEMA {schema}; CREATE EXTENSION hypopg SCHEMA {schema}")
            await self.connection.execute("SET TRANSACTION READ ONLY; SET LOCAL lock_timeout = '100ms'")
            self._hypopg = schema
            await self.reset_indexes()
        except asyncpg.PostgresError as error:
            raise Refused(safe_error_text(error), reason="NoHypopg") from error

    async def create_indexes(self, tables: Iterable[Table], definition: str, path: str) -> list[HypotheticalIndex]:
        """Create one index on each table. Return none if that is not possible, as on a type without an ordering."""
        statements = ";".join(f"CREATE INDEX ON {table.sql} {definition}" for table in tables)
        query = f"""SELECT pg_catalog.json_agg(i) FROM (
            SELECT indexrelid::bigint AS oid, indexname AS name,
                   {self._hypopg}.hypopg_relation_size(indexrelid) AS size_bytes
              FROM {self._hypopg}.hypopg_create_index({literal(statements)})) i"""  # noqa: S608 - all is quoted
        # Hypothetical indexes outlive the rollback to the savepoint.
        return [HypotheticalIndex(**row) for row in json.loads(await self.fetch_json(query, path) or "[]")]

    async def drop_indexes(self, indexes: Iterable[HypotheticalIndex]) -> None:
        query = f"SELECT {self._hypopg}.hypopg_drop_index(unnest($1::oid[]))"
        await self.connection.execute(query, [index.oid for index in indexes])

    async def reset_indexes(self) -> None:
        await self.connection.execute(f"SELECT {self._hypopg}.hypopg_reset()")

    def check_time(self) -> None:
        if self.out_of_time:
            raise Unavailable("the analysis ran out of time; ask again when the server is less busy")


@asynccontextmanager
async def open_planner(
    server: Server, database: str, deadline: float = math.inf, *, hypothetical: bool = False
) -> AsyncIterator[Planner]:
    """Raise Refused if statements cannot be planned safely, or if `hypothetical` is set and hypopg is not available."""
    async with transaction(server.connect_as_owner, database, read_only=not hypothetical) as connection:
        if connection.get_server_version().major < 16:
            raise Refused("generic plans need PostgreSQL 16 or later")
        if function := await connection.fetchrow(_FOREIGN_FUNCTION):
            message = (
                f"planning could run the function {function[0]} with more privileges than its owner {function[1]} has; "
                "connect as that role, or change the function's owner"
            )
            raise Refused(message)
        planner = Planner(connection, deadline)
        if hypothetical:
            await planner.load_hypopg()
        yield planner
        if hypothetical:
            await planner.reset_indexes()  # A pooler gives this backend to other clients.
