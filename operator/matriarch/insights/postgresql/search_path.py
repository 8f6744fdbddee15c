"""Plan a statement with the search path that its session had.

`pg_stat_statements` does not record `SET search_path`. A name that only one schema has needs no path. Among tables of
the same name, the statement can only have read one that has its columns and was scanned often enough.
"""

from __future__ import annotations

from collections import Counter

from matriarch.insights.postgresql.planner import Failure, Planner
from matriarch.insights.postgresql.plans import Plan
from matriarch.insights.postgresql.relations import read_namesakes
from matriarch.insights.postgresql.statements import Statement, repair, table_names
from matriarch.postgres.sql import quote

MAX_SCHEMAS = 5


async def plan_statement(planner: Planner, statement: Statement) -> Plan | Failure:
    text = repair(statement.text)
    default, is_explicit = await planner.search_path(statement.role)
    names = {table.name for table in table_names(text) if not table.schema}
    scans = await read_namesakes(planner.connection, names) if names else {}
    counts = Counter(table.name for table in scans)
    twins = [table for table in scans if counts[table.name] > 1]
    path = ", ".join([default or '""', *sorted({quote(table.schema) for table in scans if counts[table.name] == 1})])
    if not twins:
        return await planner.explain(text, path) or planner.failure

    # The counters prove nothing if no twin has the scans, as when the statement ran on another instance.
    scanned = {table for table in twins if scans[table] >= statement.day.calls * 0.9}
    counted_names = {table.name for table in scanned}
    idle = {table for table in twins if table not in scanned and table.name in counted_names}
    if is_explicit and (plan := await planner.explain(text, path)) and not plan.tables() & idle:
        return plan

    schemas = list(dict.fromkeys(table.schema for table in twins if table not in idle))
    plans = []
    for schema in schemas[:MAX_SCHEMAS]:
        if plan := await planner.explain(text, ", ".join([*map(quote, [schema, *schemas[:MAX_SCHEMAS]]), path])):
            plans.append(plan)  # noqa: PERF401
    if not plans:
        return planner.failure
    possible = {frozenset(plan.tables()): plan for plan in plans if not plan.tables() & idle}
    if len(possible) == 1 and len(schemas) <= MAX_SCHEMAS:
        return possible.popitem()[1]
    return Failure(
        f"the table name is ambiguous between {', '.join(sorted(map(str, twins))[:MAX_SCHEMAS])}",
        "Qualify the name, set search_path for the role, or choose one with ?schema= in the URL.",
    )
