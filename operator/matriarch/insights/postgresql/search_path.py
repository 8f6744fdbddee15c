"""Plan a statement with the search path that its session had.

`pg_stat_statements` does not record `SET search_path`. A name that only one schema has needs no path. Among tables of
the same name, the statement can only have read one that has its columns and was scanned often enough.
"""

from __future__ import annotations

from collections import Counter

from matriarch.insights.postgresql.planner import Failure, Planner
from matriarch.insights.postgresql.plans import Plan, Table
from matriarch.insights.postgresql.relations import read_namesakes
from matriarch.insights.postgresql.statements import Statement, repair, table_names
from matriarch.postgres.sql import quote

MAX_SCHEMAS = 5


async def plan_statement(planner: Planner, statement: Statement) -> Plan | Failure:
    text = repair(statement.text)
    role_path, is_explicit = await planner.search_path(statement.role)
    names = {table.name for table in table_names(text) if not table.schema}
    scans = await read_namesakes(planner.connection, names) if names else {}

    name_counts = Counter(table.name for table in scans)
    unambiguous_schemas = {quote(table.schema) for table in scans if name_counts[table.name] == 1}
    path = ", ".join([role_path or '""', *sorted(unambiguous_schemas)])
    namesakes = {table: count for table, count in scans.items() if name_counts[table.name] > 1}
    if not namesakes:
        return await planner.explain(text, path) or planner.failure

    ruled_out = _scanned_too_rarely(namesakes, statement.day.calls)
    if is_explicit:
        plan = await planner.explain(text, path)
        if plan and not plan.tables() & ruled_out:
            return plan

    schemas = list(dict.fromkeys(table.schema for table in namesakes if table not in ruled_out))
    plans = await _plan_with_each_first(planner, text, schemas[:MAX_SCHEMAS], path)
    if not plans:
        return planner.failure
    possible = {frozenset(plan.tables()): plan for plan in plans if not plan.tables() & ruled_out}
    if len(possible) == 1 and len(schemas) <= MAX_SCHEMAS:
        (only_plan,) = possible.values()
        return only_plan

    examples = ", ".join(sorted(map(str, namesakes))[:MAX_SCHEMAS])
    return Failure(
        f"the table name is ambiguous between {examples}",
        "Qualify the name, set search_path for the role, or choose one with ?schema= in the URL.",
    )


def _scanned_too_rarely(scans: dict[Table, float], calls: float) -> set[Table]:
    """Return the tables that a statement with this many calls cannot have read.

    The counters prove nothing if no table of a name has the scans, as when the statement ran on another instance.
    """
    scanned = {table for table, count in scans.items() if count >= calls * 0.9}
    scanned_names = {table.name for table in scanned}
    return {table for table in scans if table not in scanned and table.name in scanned_names}


async def _plan_with_each_first(planner: Planner, text: str, schemas: list[str], rest_of_path: str) -> list[Plan]:
    """Plan the statement once with each schema at the start of the search path."""
    quoted = [quote(schema) for schema in schemas]
    plans = [await planner.explain(text, ", ".join([first, *quoted, rest_of_path])) for first in quoted]
    return [plan for plan in plans if plan]
