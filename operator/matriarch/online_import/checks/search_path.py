"""Find the expressions that fail with an empty search path, which PostgreSQL's apply worker has."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import asyncpg

from matriarch.online_import.catalog import STORES_ROWS, kept, names
from matriarch.online_import.model import Finding, about
from matriarch.online_import.roles import read_roles
from matriarch.online_import.side import UNRESOLVED, Side
from matriarch.postgres.sql import quote_list
from matriarch.sql.application import application_settings
from matriarch.sql.catalog import resolve_table

_SAMPLE_ROWS = 20
# Checks, indexes, generated columns and domains that call a user's function. Its OID has at least five digits.
_EXPRESSIONS = f"""
    SELECT c.oid::regclass::text, coalesce(printed, pg_get_expr(expression, c.oid)),
           ARRAY(SELECT p.oid::regprocedure::text FROM regexp_matches(expression::text, 'funcid ([0-9]{{5,}})', 'g') id
                 JOIN pg_proc p ON p.oid = id[1]::oid WHERE probin IS NULL)
    FROM (SELECT conrelid, conbin, NULL FROM pg_constraint
          UNION ALL SELECT indrelid, tree, NULL FROM pg_index JOIN pg_class i ON i.oid = indexrelid,
                    LATERAL (VALUES (indexprs), (indpred)) trees (tree) WHERE {kept("i")}
          UNION ALL SELECT adrelid, adbin, NULL FROM pg_attrdef
                    JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) AND attgenerated <> ''
          UNION ALL SELECT attrelid, conbin, format('%I::text::%s', attname, atttypid::regtype)
                    FROM pg_constraint JOIN pg_attribute ON atttypid = contypid AND contypid <> 0
    ) e (relation, expression, printed) JOIN pg_class c ON c.oid = relation
    WHERE {STORES_ROWS} AND expression::text ~ 'funcid [0-9]{{5}}'
"""
_AS_OWNER = """
    SELECT set_config('transaction_read_only', 'on', true),
           CASE WHEN pg_has_role(relowner, 'USAGE') THEN set_config('role', pg_get_userbyid(relowner), true) END
    FROM pg_class WHERE oid = $1::text::regclass
"""


class TableExpression(NamedTuple):
    table: str
    sql: str
    functions: list[str]

    def __str__(self) -> str:
        return f"{self.sql} on {self.table}"


async def failing_on_source(source: Side) -> list[TableExpression]:
    expressions = [TableExpression(*row) for row in await source.session.fetch(_EXPRESSIONS)]
    return [
        expression
        for expression in expressions
        if await _fails(source, expression, f"ONLY {expression.table} LIMIT {_SAMPLE_ROWS}")
    ]


async def fails_on_target(source: Side, target: Side, expression: TableExpression) -> bool:
    """Evaluate it for some rows of the source. A newer version of an extension may need no search path."""
    table = await resolve_table(target.session, expression.table)
    columns = quote_list(column.name for column in table.columns)
    rows = await names(source.session, f"SELECT ROW({columns})::text FROM {table.own_rows} LIMIT {_SAMPLE_ROWS}")
    rows_as_table = f"unnest($1::text[]::{table.identifier}[]) {quote_list([table.name])}"
    return await _fails(target, expression, rows_as_table, rows)


async def search_path_findings(source: Side, failing: Sequence[TableExpression]) -> list[Finding]:
    if not failing:
        return []
    roles = [role for role in (await read_roles(source)).values() if role.referenced and not role.of_provider]
    users = [role.name for role in sorted(roles, key=lambda role: role.owns)]
    settings = await application_settings(source.session, [source.login, *users])
    async with source.rolled_back():
        await source.session.execute("SELECT set_config('search_path', $1, true)", settings.for_rows()["search_path"])
        query = "SELECT pg_catalog.quote_ident(pg_catalog.unnest(pg_catalog.current_schemas(false)))"
        schemas = await names(source.session, query)
    path = ", ".join(schemas[1:])  # The first is pg_catalog.
    functions = sorted({name for expression in failing for name in expression.functions})
    fix = "Run on the source: " + " ".join(f"ALTER FUNCTION {name} SET search_path = {path};" for name in functions)
    message = "Indexes, checks or generated columns call functions that fail with the import's empty search path"
    return about(Finding("obstacle", "FunctionSearchPath", message, fix), failing)


async def _fails(side: Side, expression: TableExpression, rows: str, *arguments: object) -> bool:
    try:
        async with side.rolled_back():
            await side.session.execute(_AS_OWNER, expression.table)
            await side.session.execute(f"SELECT ROW({expression.sql})::text FROM {rows}", *arguments)
    except UNRESOLVED:
        return True
    except (asyncpg.InsufficientPrivilegeError, asyncpg.DataError, asyncpg.RaiseError, asyncpg.CheckViolationError):
        pass  # Privileges have their own finding, and a partial index or an unvalidated check does not cover every row.
    return False
