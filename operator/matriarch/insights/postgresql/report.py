"""Gather the facts of a report, and apply the rules to them. A part that cannot be checked becomes a note."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.insights import Finding, QueryStats, Report, SkippedCheck
from matriarch.insights.history import DAY, HistoryStore
from matriarch.insights.postgresql import advisor, index_findings
from matriarch.insights.postgresql.catalog import Catalog, read_catalog, read_standbys
from matriarch.insights.postgresql.health import health_findings
from matriarch.insights.postgresql.planner import Planner, open_planner
from matriarch.insights.postgresql.query_findings import query_findings
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.statements import Statement, repair
from matriarch.insights.postgresql.statistics import MAX_DATABASES, list_databases, transaction
from matriarch.insights.postgresql.workload import Workload, read_workload
from matriarch.insights.redact import is_query

PLANNING_SECONDS = 15
MAX_QUERIES = 50
MAX_FINDINGS_PER_KIND = 20
_SEVERITIES = ("critical", "warning", "info")


async def build_report(server: Server, store: HistoryStore, now: float) -> Report:
    async with transaction(server.connect, server.statistics_database) as connection:
        workload = await read_workload(connection, server, store, now)
        databases = await list_databases(connection, server)
        standbys = await read_standbys(connection)
    health, health_notes = await health_findings(server)
    skipped = [note for note in health_notes if isinstance(note, SkippedCheck)]
    health_notes = [note for note in health_notes if isinstance(note, str)]
    analysis = _Analysis(server, time.monotonic() + PLANNING_SECONDS, [*workload.notes, *health_notes])

    usage = await asyncio.to_thread(store.index_usage)
    current = None if standbys is None else index_findings.current_usage(server.instance, standbys, usage, now)
    first_seen = min((use.first_seen for one in usage for use in one.indexes.values()), default=None)
    if not usage or (first_seen and now - first_seen < index_findings.UNUSED_SECONDS):
        analysis.notes.append(
            f"Unused indexes are reported after {index_findings.UNUSED_SECONDS // DAY} days of history."
        )
    elif current is None:
        analysis.notes.append("Unused indexes are reported only by a primary that has the history of all its standbys.")

    busiest = dict.fromkeys([*(one.database for one in workload.statements if one.database in databases), *databases])
    if len(busiest) > MAX_DATABASES:
        analysis.notes.append(f"Only the {MAX_DATABASES} busiest of {len(busiest)} databases were analyzed.")
    findings: list[Finding] = []
    for database in list(busiest)[:MAX_DATABASES]:
        catalog = await analysis.read_catalog(database)
        statements = [one for one in workload.statements if one.database == database]
        statements, advice = await analysis.plan(database, statements, catalog)
        findings += index_findings.missing_indexes(advice)
        findings += query_findings(statements, catalog.foreign_keys)
        findings += index_findings.duplicate_indexes(database, catalog.indexes)
        findings += index_findings.unused_indexes(database, catalog.indexes, current, usage, now) if current else []

    findings = _worst_first([*health, *_limit_findings(_worst_first(findings), analysis.notes)])
    return Report(
        now, "postgresql", workload.window_seconds, tuple(findings), query_stats(workload), tuple(analysis.notes)
    ).with_skipped(skipped)


@dataclass(slots=True)
class _Analysis:
    server: Server
    deadline: float
    notes: list[str] = field(default_factory=list)

    async def read_catalog(self, database: str) -> Catalog:
        try:
            async with transaction(self.server.connect, database) as connection:
                return await read_catalog(connection)
        except MatriarchError as error:
            self.notes.append(f"The indexes in {database} were not checked: {error}.")
            return Catalog([], [])

    async def plan(
        self, database: str, statements: list[Statement], catalog: Catalog
    ) -> tuple[list[Statement], list[advisor.Advice]]:
        """Return the statements with their plans, and the index advice."""
        if not any(is_query(statement.text) for statement in statements):
            return statements, []
        try:
            async with open_planner(self.server, database, self.deadline) as planner:
                statements = await self._explain(planner, database, statements)
                probes = await advisor.prepare_probes(planner, statements, catalog)
                guesses = await advisor.unverified_advice(planner, probes, catalog)
        except MatriarchError as error:
            self.notes.append(f"Plans or index advice are missing for {database}: {error}.")
            return statements, []
        candidates = advisor.choose_candidates(probes, catalog)
        if not candidates:
            return statements, []
        try:
            async with open_planner(self.server, database, self.deadline, hypothetical=True) as planner:
                return statements, await advisor.verified_advice(planner, probes, candidates)
        except MatriarchError as error:
            fix = (
                " Ask the primary, or install hypopg and run CREATE EXTENSION hypopg."
                if isinstance(error, Refused)
                else ""
            )
            self.notes.append(f"Index advice for {database} is unverified and may be incomplete: {error}.{fix}")
            return statements, guesses

    async def _explain(self, planner: Planner, database: str, statements: Sequence[Statement]) -> list[Statement]:
        planned = []
        failures: Counter[str] = Counter()
        for statement in statements:
            plan = None
            if is_query(statement.text) and not planner.out_of_time:
                plan = await planner.explain(repair(statement.text), statement.role)
                failures.update([] if plan else [planner.failure])
            planned.append(replace(statement, plan=plan))
        if planner.out_of_time:
            self.notes.append(f"There was no time to plan all queries in {database}.")
        for cause, count in failures.most_common():
            self.notes.append(f"{count} of the queries in {database} could not be planned: {cause}.")
        return planned


def _worst_first(findings: Sequence[Finding]) -> list[Finding]:
    return sorted(findings, key=lambda finding: _SEVERITIES.index(finding.severity))


def _limit_findings(findings: Sequence[Finding], notes: list[str]) -> list[Finding]:
    counts: Counter[str] = Counter()
    kept = []
    for finding in findings:
        counts[finding.id] += 1
        if counts[finding.id] <= MAX_FINDINGS_PER_KIND:
            kept.append(finding)
    notes += [
        f"Only {MAX_FINDINGS_PER_KIND} of {count} {kind} findings are shown."
        for kind, count in counts.items()
        if count > MAX_FINDINGS_PER_KIND
    ]
    return kept


def query_stats(workload: Workload) -> tuple[QueryStats, ...]:
    return tuple(
        QueryStats(
            one.id,
            one.database,
            one.recent.calls,
            round(one.recent.total_ms, 3),
            round(one.recent.mean_ms, 3),
            round(one.recent.rows_per_call, 1),
            min(round(one.recent.total_ms / max(workload.total_ms, 0.001), 4), 1),
            round(one.previous.mean_ms, 3) if one.previous else None,
            one.shown_text,
        )
        for one in workload.statements[:MAX_QUERIES]
        if one.recent.calls
    )
