"""Produce the index advice for one database: gather the facts, try hypothetical indexes, and add unchecked advice."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace

from matriarch.common.errors import MatriarchError, Refused
from matriarch.insights.postgresql.advice import unchecked
from matriarch.insights.postgresql.advice.advisor import MIN_COST_SAVED, Advisor
from matriarch.insights.postgresql.advice.candidates import Candidate
from matriarch.insights.postgresql.advice.long_values import ValueWidths, measure_widths
from matriarch.insights.postgresql.advice.probes import (
    Probe,
    is_significant,
    needs_advice,
    prepare_probes,
    widest_probes,
)
from matriarch.insights.postgresql.advice.results import Advice
from matriarch.insights.postgresql.advice.writes import WriteLoad
from matriarch.insights.postgresql.catalog import Catalog
from matriarch.insights.postgresql.planner import Planner, open_planner
from matriarch.insights.postgresql.plans import Column, Scan, Table
from matriarch.insights.postgresql.relations import read_columns
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.statements import Statement, name_queries
from matriarch.reports.insights import SkippedCheck

MAX_STATEMENTS = 40
MAX_CANDIDATES = 200
MAX_HYPOTHETICAL_INDEXES = 1500  # hypopg takes their OIDs from a small reserved range.


@dataclass(frozen=True, slots=True)
class _Facts:
    probes: list[Probe]
    bystanders: list[Probe]
    tables: dict[Table, Scan]
    columns: dict[Table, dict[str, Column]]
    widths: ValueWidths


async def advise(
    server: Server, database: str, statements: Sequence[Statement], catalog: Catalog, deadline: float
) -> tuple[list[Advice], list[SkippedCheck]]:
    """Raise MatriarchError if the statements cannot be planned at all."""
    planned = sorted((one for one in statements if one.plan and one.plan.scans), key=lambda one: -one.day.total_ms)
    costly = list(filter(needs_advice, planned))
    if not costly:
        return [], []
    async with open_planner(server, database, deadline) as planner:
        facts = await _gather(planner, costly[:MAX_STATEMENTS], planned, catalog)
    writes = WriteLoad(statements, catalog.indexes)
    skipped = []

    def skip(probes: Sequence[Statement], cause: str, fix: str | None = None) -> None:
        if probes:
            skipped.append(SkippedCheck("indexes", f"index estimates for {name_queries(probes)}", cause, fix, database))

    testable = [probe for probe in facts.probes if probe.cost >= MIN_COST_SAVED and not probe.plan.needs_session]
    untested = [probe for probe in facts.probes if probe.plan.needs_session]
    skip([probe.statement for probe in untested], "a policy or a view depends on a setting of the session")
    candidates, tested = _choose_candidates(testable, facts, catalog)
    surplus = [probe for probe in testable if probe not in tested]
    skip([*(probe.statement for probe in surplus), *costly[MAX_STATEMENTS:]], "too many queries or partitions")
    advice: list[Advice] = []
    try:
        if candidates:
            bystanders = [probe for probe in (*facts.probes, *facts.bystanders) if probe not in tested]
            async with open_planner(server, database, deadline, hypothetical=True) as planner:
                advice = await Advisor(planner, tested, bystanders, facts.tables, writes).advise(candidates)
    except MatriarchError as error:
        fix = "Ask the primary, or install hypopg and run CREATE EXTENSION hypopg."
        skip([probe.statement for probe in tested], str(error), fix if isinstance(error, Refused) else None)
        untested += tested

    guesses = _unchecked_advice([*untested, *surplus], advice, facts, catalog)
    advice += [one if one.objection else writes.weigh(one) for one in guesses]
    return [
        replace(
            one, table_kind=facts.tables[one.index.table].kind, caveats=one.caveats + facts.widths.caveats(one.index)
        )
        for one in advice
    ], skipped


async def _gather(planner: Planner, chosen: list[Statement], planned: list[Statement], catalog: Catalog) -> _Facts:
    probes = await prepare_probes(planner, chosen, catalog)
    names = {table for probe in probes for table in probe.plan.tables()}
    chosen_ids = {one.id for one in chosen}
    others = [
        one
        for one in planned
        if one.id not in chosen_ids and is_significant(one) and one.plan and one.plan.tables() & names
        if one.plan.has("Limit", "Aggregate")
    ]
    bystanders = await prepare_probes(planner, others, catalog)
    bystanders += await widest_probes(planner, [*probes, *bystanders])
    tables: dict[Table, Scan] = {}
    for scan in (scan for probe in (*probes, *bystanders) for scan in probe.plan.scans.values() if scan.table in names):
        tables.setdefault(scan.table, Scan(scan.table)).relations.update(scan.relations)
    columns = {table: await read_columns(planner.connection, table) for table in tables}
    new = (one for probe in probes for one in probe.candidates if not one.is_covered(catalog.indexes))
    return _Facts(probes, bystanders, tables, columns, await measure_widths(planner, new, tables, columns))


def _choose_candidates(probes: Sequence[Probe], facts: _Facts, catalog: Catalog) -> tuple[list[Candidate], list[Probe]]:
    """Return the candidates, wide before narrow and rare before common, and the probes that fit in the limits."""
    proposals: Counter[Candidate] = Counter()
    included = []
    for probe in probes:
        fitting = filter(None, map(facts.widths.fitting, probe.candidates))
        more = proposals + Counter(one for one in fitting if not one.is_covered(catalog.indexes))
        parts = sum(len(facts.tables[one.table].relations) for one in more)
        if len(more) <= MAX_CANDIDATES and parts <= MAX_HYPOTHETICAL_INDEXES:
            proposals = more
            included.append(probe)
    return sorted(proposals, key=lambda one: (-len(one.keys), not one.predicate, proposals[one])), included


def _unchecked_advice(
    untested: Sequence[Probe], estimated: Sequence[Advice], facts: _Facts, catalog: Catalog
) -> list[Advice]:
    advice = [
        replace(one, index=index)
        for probe in untested
        for one in unchecked.filter_advice(probe, catalog)
        if (index := facts.widths.fitting(one.index)) and not index.is_covered(catalog.indexes)
        if all(index != other.index for other in estimated)
    ]
    # A search needs no index of its own if a B-tree already removes most of the statement's work.
    solved = {gain.statement.id for one in estimated if not one.objection for gain in one.gains if gain.share >= 0.8}
    for probe in facts.probes:
        if probe.statement.id not in solved:
            advice += unchecked.search_advice(probe, catalog, facts.columns)
    return unchecked.merge(advice)
