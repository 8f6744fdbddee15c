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
SOLVED_SHARE = 0.8  # of a statement's cost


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
    planned = [statement for statement in statements if statement.plan and statement.plan.scans]
    planned.sort(key=lambda statement: -statement.day.total_ms)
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
    advice += [guess if guess.objection else writes.weigh(guess) for guess in guesses]
    return [_with_table_facts(proposal, facts) for proposal in advice], skipped


def _with_table_facts(advice: Advice, facts: _Facts) -> Advice:
    table_kind = facts.tables[advice.index.table].kind
    caveats = advice.caveats + facts.widths.caveats(advice.index)
    return replace(advice, table_kind=table_kind, caveats=caveats)


async def _gather(planner: Planner, chosen: list[Statement], planned: list[Statement], catalog: Catalog) -> _Facts:
    probes = await prepare_probes(planner, chosen, catalog)
    names = {table for probe in probes for table in probe.plan.tables()}
    chosen_ids = {statement.id for statement in chosen}
    at_risk = [statement for statement in planned if statement.id not in chosen_ids and _is_at_risk(statement, names)]
    bystanders = await prepare_probes(planner, at_risk, catalog)
    bystanders += await widest_probes(planner, [*probes, *bystanders])

    tables: dict[Table, Scan] = {}
    for probe in (*probes, *bystanders):
        for scan in probe.plan.scans.values():
            if scan.table in names:
                tables.setdefault(scan.table, Scan(scan.table)).relations.update(scan.relations)
    columns = {table: await read_columns(planner.connection, table) for table in tables}

    candidates = (candidate for probe in probes for candidate in probe.candidates)
    uncovered = (candidate for candidate in candidates if not candidate.is_covered(catalog.indexes))
    widths = await measure_widths(planner, uncovered, tables, columns)
    return _Facts(probes, bystanders, tables, columns, widths)


def _is_at_risk(statement: Statement, tables: set[Table]) -> bool:
    """Return whether a new index on one of `tables` could slow a significant statement down."""
    if not is_significant(statement) or not statement.plan:
        return False
    return bool(statement.plan.tables() & tables) and statement.plan.has("Limit", "Aggregate")


def _choose_candidates(probes: Sequence[Probe], facts: _Facts, catalog: Catalog) -> tuple[list[Candidate], list[Probe]]:
    """Return the candidates, wide before narrow and rare before common, and the probes that fit in the limits."""
    proposals: Counter[Candidate] = Counter()
    included = []
    for probe in probes:
        fitting = filter(None, map(facts.widths.fitting, probe.candidates))
        extended = proposals + Counter(index for index in fitting if not index.is_covered(catalog.indexes))
        index_count = sum(len(facts.tables[index.table].relations) for index in extended)
        if len(extended) <= MAX_CANDIDATES and index_count <= MAX_HYPOTHETICAL_INDEXES:
            proposals = extended
            included.append(probe)
    return sorted(proposals, key=lambda index: (-len(index.keys), not index.predicate, proposals[index])), included


def _unchecked_advice(
    untested: Sequence[Probe], estimated: Sequence[Advice], facts: _Facts, catalog: Catalog
) -> list[Advice]:
    estimated_indexes = [estimate.index for estimate in estimated]
    advice: list[Advice] = []
    for probe in untested:
        for guess in unchecked.filter_advice(probe, catalog):
            index = facts.widths.fitting(guess.index)
            if index and not index.is_covered(catalog.indexes) and index not in estimated_indexes:
                advice.append(replace(guess, index=index))

    # A search needs no index of its own if a B-tree already removes most of the statement's work.
    solved: set[str] = set()
    for estimate in estimated:
        if not estimate.objection:
            solved.update(gain.statement.id for gain in estimate.gains if gain.share >= SOLVED_SHARE)
    for probe in facts.probes:
        if probe.statement.id not in solved:
            advice += unchecked.search_advice(probe, catalog, facts.columns)
    return unchecked.merge(advice)
