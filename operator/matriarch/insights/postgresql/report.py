"""Gather the facts of a report, and apply the rules to them. A part that cannot be checked is listed as skipped."""

from __future__ import annotations

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import get_args

from matriarch.common.errors import MatriarchError
from matriarch.insights.history import DAY, HistoryStore, IndexUsage
from matriarch.insights.postgresql import index_findings
from matriarch.insights.postgresql.advice.probes import is_significant, needs_advice
from matriarch.insights.postgresql.advice.results import Advice
from matriarch.insights.postgresql.advice.run import advise
from matriarch.insights.postgresql.catalog import Catalog, read_catalog, read_standbys
from matriarch.insights.postgresql.health import health_findings
from matriarch.insights.postgresql.own_work import is_ddl
from matriarch.insights.postgresql.planner import Failure, Planner, open_planner
from matriarch.insights.postgresql.plans import Plan
from matriarch.insights.postgresql.query_findings import SLOW_MS, query_findings
from matriarch.insights.postgresql.search_path import plan_statement
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.statements import Statement, keywords, name_queries
from matriarch.insights.postgresql.statistics import MAX_DATABASES, list_databases, transaction
from matriarch.insights.postgresql.workload import Workload, read_workload
from matriarch.insights.redact import is_query
from matriarch.insights.shorten import shorten_all
from matriarch.reports.activity import ListedQuery, QueryList
from matriarch.reports.insights import CheckArea, Finding, QueryStats, Report, SkippedCheck

PLANNING_SECONDS = 15
MAX_QUERIES = 50
MAX_FINDINGS_PER_KIND = 20
_OUT_OF_TIME = Failure("the analysis ran out of time", "Ask again when the server is less busy.")
_SEVERITIES = ("critical", "warning", "info")


async def build_report(server: Server, store: HistoryStore, now: float) -> Report:
    report_deadline = time.monotonic() + server.report_seconds
    async with transaction(server.connect, server.statistics_database) as connection:
        workload = await read_workload(connection, server, store, now)
        databases = await list_databases(connection, server)
        standbys = await read_standbys(connection)
    analysis = _Analysis(server, [*workload.notes], [*workload.skipped])
    health = await analysis.check_health()
    deadline = min(time.monotonic() + PLANNING_SECONDS, report_deadline)

    usage = await asyncio.to_thread(store.index_usage)
    current = None if standbys is None else index_findings.current_usage(server.instance, standbys, usage, now)
    analysis.note_missing_usage(usage, current, now)
    others = None
    if current or standbys == []:
        others = [sample for sample in usage if sample.instance != server.instance]

    findings: list[Finding] = []
    for database in analysis.choose_databases(workload, databases):
        statements = [statement for statement in workload.statements if statement.database == database]
        if time.monotonic() > report_deadline:
            analysis.skipped.append(SkippedCheck("indexes", "indexes", _OUT_OF_TIME.cause, _OUT_OF_TIME.fix, database))
            findings += query_findings(statements, [])
            continue
        catalog = await analysis.read_catalog(database)
        statements = await analysis.plan(database, statements, deadline)
        if catalog is None:
            findings += query_findings(statements, [])
            continue
        findings += index_findings.missing_indexes(await analysis.advise(database, statements, catalog, deadline))
        findings += query_findings(statements, catalog.foreign_keys)
        findings += index_findings.duplicate_indexes(database, catalog.indexes, others)
        if current:
            findings += index_findings.unused_indexes(database, catalog.indexes, current, usage, now)

    findings = _worst_first([*health, *_limit_findings(_worst_first(findings), analysis.notes)])
    return Report(
        now, "postgresql", workload.window_seconds, tuple(findings), query_stats(workload), tuple(analysis.notes)
    ).with_skipped(analysis.skipped)


@dataclass(slots=True)
class _Analysis:
    server: Server
    notes: list[str]
    skipped: list[SkippedCheck]

    async def check_health(self) -> list[Finding]:
        try:
            findings, notes = await health_findings(self.server)
        except MatriarchError as error:
            self.skipped += [SkippedCheck(area, f"the state of {area}", str(error)) for area in get_args(CheckArea)]
            return []
        self.notes += [note for note in notes if isinstance(note, str)]
        self.skipped += [note for note in notes if isinstance(note, SkippedCheck)]
        return findings

    def note_missing_usage(self, usage: list[IndexUsage], current: list[IndexUsage] | None, now: float) -> None:
        """Explain why unused indexes cannot be reported, if the history is too short or lacks an instance."""
        first_seen = min((use.first_seen for sample in usage for use in sample.indexes.values()), default=None)
        if not usage or (first_seen and now - first_seen < index_findings.UNUSED_SECONDS):
            days = index_findings.UNUSED_SECONDS // DAY
            self.notes.append(f"Unused indexes are reported after {days} days of history.")
        elif current is None:
            cause = "only a primary with the history of all its standbys knows them"
            self.skipped.append(SkippedCheck("indexes", "unused indexes", cause))

    def choose_databases(self, workload: Workload, databases: Sequence[str]) -> list[str]:
        """Return the busiest databases, and list the rest as skipped."""
        active = [statement.database for statement in workload.statements if statement.database in databases]
        busiest = list(dict.fromkeys([*active, *databases]))
        if len(busiest) > MAX_DATABASES:
            rest = f"{len(busiest) - MAX_DATABASES} databases"
            cause = f"a report covers the {MAX_DATABASES} busiest"
            self.skipped += [
                SkippedCheck("queries", f"the queries of {rest}", cause),
                SkippedCheck("indexes", f"the indexes of {rest}", cause),
            ]
        return busiest[:MAX_DATABASES]

    async def read_catalog(self, database: str) -> Catalog | None:
        try:
            async with transaction(self.server.connect, database) as connection:
                return await read_catalog(connection)
        except MatriarchError as error:
            self.skipped.append(SkippedCheck("indexes", "indexes", str(error), database=database))
            return None

    async def plan(self, database: str, statements: list[Statement], deadline: float) -> list[Statement]:
        """Return the statements with their plans."""
        if not any(is_query(statement.text) for statement in statements):
            return statements
        try:
            async with open_planner(self.server, database, deadline) as planner:
                return await self._explain(planner, database, statements)
        except MatriarchError as error:
            self.skipped.append(SkippedCheck("indexes", "plans and index advice", str(error), database=database))
            return statements

    async def advise(
        self, database: str, statements: list[Statement], catalog: Catalog, deadline: float
    ) -> list[Advice]:
        try:
            advice, skipped = await advise(self.server, database, statements, catalog, deadline)
        except MatriarchError as error:
            advice = []
            skipped = [SkippedCheck("indexes", "index advice", str(error), database=database)]
        except (LookupError, ValueError, RecursionError) as error:  # An extension can add any node to a plan.
            cause = f"a plan has an unknown form: {type(error).__name__}"
            advice = []
            skipped = [SkippedCheck("indexes", "index advice", cause, database=database)]
        self.skipped += skipped
        return advice

    async def _explain(self, planner: Planner, database: str, statements: Sequence[Statement]) -> list[Statement]:
        plans: dict[str, Plan] = {}
        failures: dict[Failure, list[Statement]] = defaultdict(list)
        for statement in statements:
            if not is_query(statement.text):
                continue
            result = _OUT_OF_TIME if planner.out_of_time else await plan_statement(planner, statement)
            if isinstance(result, Plan):
                plans[statement.id] = result
            failure = _blind_spot(result) if isinstance(result, Plan) else result
            if failure:
                failures[failure].append(statement)
        for failure, failed in failures.items():
            if costly := list(filter(_could_need_an_index, failed)):
                check = f"index advice for {name_queries(costly)}"
                self.skipped.append(SkippedCheck("indexes", check, failure.cause, failure.fix, database))
            elif unplanned := [query for query in failed if query.id not in plans]:
                self.notes.append(f"There is no plan for {name_queries(unplanned)} in {database}: {failure.cause}.")
        return [replace(statement, plan=plans.get(statement.id)) for statement in statements]


def _could_need_an_index(statement: Statement) -> bool:
    is_costly = needs_advice(statement) or (is_significant(statement) and statement.day.mean_ms >= SLOW_MS)
    return is_costly and bool(keywords(statement.text) & {"from", "where", "using"})


def _blind_spot(plan: Plan) -> Failure | None:
    """Return why the plan does not show the scans that the application causes."""
    for node in plan.nodes():
        if node["Node Type"] == "Foreign Scan" or node.get("Custom Plan Provider", "").startswith("Citus"):
            return Failure("the tables are on other servers", "Ask for the insights of those servers.")
        if node.get("One-Time Filter") == "false" and not plan.scans:
            return Failure(
                "the planning role sees no rows, as under a policy for other roles", "Connect as such a role."
            )
    return None


def _worst_first(findings: Sequence[Finding]) -> list[Finding]:
    return sorted(findings, key=lambda finding: _SEVERITIES.index(finding.severity))


def _limit_findings(findings: Sequence[Finding], notes: list[str]) -> list[Finding]:
    counts: Counter[str] = Counter()
    shown = []
    for finding in findings:
        counts[finding.id] += 1
        if counts[finding.id] <= MAX_FINDINGS_PER_KIND:
            shown.append(finding)
    notes += [
        f"Only {MAX_FINDINGS_PER_KIND} of {count} {kind} findings are shown."
        for kind, count in counts.items()
        if count > MAX_FINDINGS_PER_KIND
    ]
    return shown


def query_stats(workload: Workload, *, ddl: bool = False) -> tuple[QueryStats, ...]:
    """Rank either the application's statements or the DDL, of which one deploy would fill the list."""
    statements = [statement for statement in workload.statements if is_ddl(statement.text) == ddl]
    return tuple(
        QueryStats(
            statement.id,
            statement.database,
            statement.recent.calls,
            round(statement.recent.total_ms, 3),
            round(statement.recent.mean_ms, 3),
            round(statement.recent.rows_per_call, 1),
            min(round(statement.recent.total_ms / max(workload.total_ms, 0.001), 4), 1),
            round(statement.previous.mean_ms, 3) if statement.previous else None,
            statement.shown_text,
        )
        for statement in statements[:MAX_QUERIES]
        if statement.recent.calls
    )


async def list_queries(server: Server, store: HistoryStore, now: float, seconds: int) -> QueryList:
    """List the most expensive statements of a period. Unlike a report, this plans nothing."""
    async with transaction(server.connect, server.statistics_database) as connection:
        workload = await read_workload(connection, server, store, now, seconds)
    ddl = query_stats(workload, ddl=True)
    stats = sorted([*query_stats(workload), *ddl], key=lambda query: -query.total_ms)
    whole_texts = {(statement.database, statement.id): statement.text for statement in workload.statements}
    summaries = shorten_all([whole_texts[query.database, query.id] for query in stats])
    queries = [
        ListedQuery(**asdict(query), summary=summary or None, is_ddl=query in ddl)
        for query, summary in zip(stats, summaries, strict=True)
    ]
    notes = (*workload.notes, *(check.note for check in workload.skipped if check.area == "queries"))
    return QueryList(now, workload.window_seconds, tuple(queries), notes)
