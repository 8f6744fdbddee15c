"""Findings about slow, regressed, repeated and unbounded queries. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product

from matriarch.insights.history import Counters
from matriarch.insights.postgresql.catalog import ForeignKey
from matriarch.insights.postgresql.conditions import comparisons
from matriarch.insights.postgresql.plans import Table
from matriarch.insights.postgresql.statements import Statement, is_select, keywords, table_names
from matriarch.insights.redact import command, is_query
from matriarch.reports.insights import Finding, Severity, Value

MAX_NAMED_COLUMNS = 4
SLOW_MS = 100
VERY_SLOW_MS = 1000
VERY_SLOW_CALLS = 3
REGRESSION_FACTOR = 2
REGRESSION_MS = 5
REGRESSION_CALLS = 20
MANY_ROWS = 1000
VERY_MANY_ROWS = 10_000
MANY_ROWS_CALLS = 5
LOOP_CALLS = 100
LOOP_LENGTH = 5
LOOP_TOLERANCE = 0.2
CLOSE_LOOP_TOLERANCE = 0.01  # a looser match can be a coincidence
_WRITE_NAMES = {"insert": "An INSERT", "update": "An UPDATE", "delete": "A DELETE"}


def query_findings(statements: Sequence[Statement], foreign_keys: Sequence[ForeignKey]) -> list[Finding]:
    """Apply all rules to the statements of one database."""
    queries = [statement for statement in statements if statement.recent.calls and is_query(statement.text)]
    rules = (slow_query, regression, unbounded_result)
    notable = [query for query in queries if any(rule(query, "") for rule in rules)]
    findings = []
    for query, name in zip(notable, _unique_names(notable), strict=True):
        findings += [rule(query, name) for rule in rules]
    return [*filter(None, findings), *n_plus_one(queries, foreign_keys)]


def _unique_names(statements: Sequence[Statement]) -> Iterator[str]:
    """Describe each statement, and add its ID if another has the same description."""
    names = [_describe(statement) for statement in statements]
    counts = Counter(names)
    for statement, name in zip(statements, names, strict=True):
        yield name if counts[name] == 1 else f"{name} (ID {statement.id})"


def slow_query(statement: Statement, name: str) -> Finding | None:
    recent = statement.recent
    if recent.mean_ms < SLOW_MS:
        return None
    return _finding(
        "slow-query",
        "warning" if recent.mean_ms >= VERY_SLOW_MS and recent.calls >= VERY_SLOW_CALLS else "info",
        statement,
        f"{name} takes {recent.mean_ms:,.0f} ms on average",
        "Apply the index advice for this query, if there is any. Otherwise start at the costliest step of its plan. "
        "A slow query that reads few blocks is usually waiting for a lock.",
    )


def regression(statement: Statement, name: str) -> Finding | None:
    recent = statement.recent
    previous = statement.previous
    if previous is None or min(recent.calls, previous.calls) < REGRESSION_CALLS:
        return None
    if recent.mean_ms < max(previous.mean_ms * REGRESSION_FACTOR, previous.mean_ms + REGRESSION_MS):
        return None
    # Load alone makes any query slower. More blocks show that the plan or the data has changed.
    reads_more = _blocks_per_call(recent) >= max(_blocks_per_call(previous), 1) * REGRESSION_FACTOR
    if reads_more:
        fix = (
            "It reads more blocks than before. "
            "Check whether a migration dropped an index, and run ANALYZE on its tables."
        )
    else:
        fix = "It reads about as many blocks as before. Check for lock waits, and for a lack of CPU or disk throughput."
    return _finding(
        "query-regression",
        "warning" if reads_more or recent.mean_ms >= VERY_SLOW_MS else "info",
        statement,
        f"{name} slowed down from {previous.mean_ms:,.1f} ms to {recent.mean_ms:,.1f} ms",
        fix,
        previousMeanMs=round(previous.mean_ms, 2),
        previousBlocksPerCall=_blocks_per_call(previous),
    )


def unbounded_result(statement: Statement, name: str) -> Finding | None:
    recent = statement.recent
    if recent.rows_per_call < MANY_ROWS or recent.calls < MANY_ROWS_CALLS:
        return None
    if not is_select(statement.text) or keywords(statement.text) & {"limit", "fetch"}:
        return None
    return _finding(
        "unbounded-result",
        "warning" if recent.rows_per_call >= VERY_MANY_ROWS else "info",
        statement,
        f"{name} without LIMIT returns {recent.rows_per_call:,.0f} rows per call",
        "Read the rows in pages, with ORDER BY and LIMIT (in Prisma, `take` and `cursor`), or aggregate them in SQL.",
    )


def n_plus_one(statements: Sequence[Statement], foreign_keys: Sequence[ForeignKey]) -> Iterator[Finding]:
    """Find the lookups that run once for each row of another query.

    Statistics do not show the order of calls. A lookup that is merely frequent has no query whose rows match its calls.
    """
    selects = [statement for statement in statements if is_select(statement.text)]
    list_queries = [statement for statement in selects if statement.recent.rows_per_call >= LOOP_LENGTH]
    links = {(key.table, key.referenced) for key in foreign_keys}
    links |= {(key.referenced, key.table) for key in foreign_keys}
    for lookup in selects:
        if lookup.recent.calls < LOOP_CALLS or not _is_lookup(lookup):
            continue
        matches = []
        for parent in list_queries:
            deviation = abs(lookup.recent.calls / parent.recent.rows - 1)
            if parent is not lookup and deviation <= LOOP_TOLERANCE:
                related = _are_related(parent, lookup, links)
                close = deviation <= CLOSE_LOOP_TOLERANCE
                if related or close:
                    matches.append((related and close, -deviation, parent))
        if matches:
            certain, _, parent = max(matches, key=lambda match: match[:2])
            length = lookup.recent.calls / parent.recent.calls
            place = ""
            if lookup.plan:
                place = " in " + ", ".join(sorted(map(str, lookup.plan.tables())))
            parent_name = _describe(parent).removeprefix("A ")
            finding = _finding(
                "n-plus-one",
                "warning" if certain else "info",
                lookup,
                f"A lookup{place} runs {length:,.0f} times per call of a {parent_name}",
                "Fetch all rows of the loop at once, with a join or `= ANY (...)` (in Prisma, `include` or `in`).",
                parentQueryId=parent.id,
                parentCalls=parent.recent.calls,
                parentRows=parent.recent.rows,
                callsPerParentCall=round(length, 1),
            )
            yield replace(finding, parent_query=parent.shown_text)


def _describe(statement: Statement) -> str:
    """Name the table that the statement writes, or else the one with the costliest scan, and the filtered columns."""
    if plan := statement.plan:
        written = [plan.relation(node).parent for node in plan.nodes() if node["Node Type"] == "ModifyTable"]
        scans = sorted(plan.scans.values(), key=lambda scan: -sum(node["Total Cost"] for node in scan.nodes))
        tables = [*written, *(scan.table for scan in scans)]
    if not plan or (not tables and plan.has("Foreign Scan", "Custom Scan")):
        tables = table_names(statement.text)
    filters = [comparison for comparison in comparisons(plan) if comparison.kind != "join"] if plan else []
    columns = list(dict.fromkeys(column for comparison in filters for column in comparison.key.columns))

    description = _WRITE_NAMES.get(command(statement.text), "A query")
    if tables:
        description += f" on {tables[0]}"
    if columns:
        description += " by " + ", ".join(columns[:MAX_NAMED_COLUMNS])
    return description


def _is_lookup(statement: Statement) -> bool:
    if statement.plan is None:
        return "where" in keywords(statement.text)
    return any(comparison.operator == "=" and "$" in comparison.operand for comparison in comparisons(statement.plan))


def _are_related(parent: Statement, lookup: Statement, links: set[tuple[Table, Table]]) -> bool:
    if parent.plan is None or lookup.plan is None:
        return False
    pairs = product(parent.plan.tables(), lookup.plan.tables())
    return any(outer == inner or (outer, inner) in links for outer, inner in pairs)


def _blocks_per_call(counters: Counters) -> float:
    return round(counters.blocks / counters.calls, 1)


def _finding(kind: str, severity: Severity, statement: Statement, title: str, fix: str, **more: Value) -> Finding:
    recent = statement.recent
    evidence = {
        "calls": recent.calls,
        "meanMs": round(recent.mean_ms, 2),
        "totalMs": round(recent.total_ms),
        "rowsPerCall": round(recent.rows_per_call, 1),
        "blocksPerCall": _blocks_per_call(recent),
        **more,
    }
    return Finding(kind, severity, statement.id, title, fix, evidence, **statement.reference())
