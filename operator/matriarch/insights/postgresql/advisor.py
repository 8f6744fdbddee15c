"""Find a small set of indexes that makes the workload cheaper.

The advisor creates all candidates as hypothetical indexes, and then removes each one that no statement misses, widest
first. Unlike adding one index at a time, this finds indexes that only pay off together, and leaves no redundant ones.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from matriarch.insights.postgresql.candidates import Candidate, candidates, comparisons, unquote
from matriarch.insights.postgresql.catalog import Catalog, Index
from matriarch.insights.postgresql.planner import Distribution, HypotheticalIndex, Planner
from matriarch.insights.postgresql.plans import Plan, Table
from matriarch.insights.postgresql.statements import Statement, is_select, repair, with_observed_limit, with_values

MAX_STATEMENTS = 40
MAX_CANDIDATES = 150
MIN_CALLS = 5
MIN_TOTAL_MS = 1000
MIN_BLOCKS_PER_CALL = 20
MIN_COST_SAVED = 50
MIN_SHARE_SAVED = 0.15
UNVERIFIED_SELECTIVITY = 0.05

_PARAMETER = re.compile(r"\(*(\$\d+)(?:\)?::[^$()]+)*")


@dataclass(frozen=True, slots=True, eq=False)
class Probe:
    """The SQL that is planned on behalf of a statement, and its plan without new indexes."""

    statement: Statement
    text: str
    plan: Plan


@dataclass(frozen=True, slots=True)
class Gain:
    statement: Statement
    cost_before: float
    cost_after: float | None = None
    """With all advised indexes. None means that the advice is unverified."""

    @property
    def saved_ms(self) -> float:
        return 0 if self.cost_after is None else self.statement.day.total_ms * (1 - self.cost_after / self.cost_before)


@dataclass(frozen=True, slots=True)
class Advice:
    index: Candidate
    gains: Sequence[Gain]
    size_bytes: int | None = None


def is_worthwhile(before: float, after: float) -> bool:
    return before - after >= max(MIN_COST_SAVED, before * MIN_SHARE_SAVED)


def needs_advice(statement: Statement) -> bool:
    """The measured blocks matter because the real parameters may already get a better plan than the generic one."""
    day = statement.day
    return (day.calls >= MIN_CALLS or day.total_ms >= MIN_TOTAL_MS) and day.blocks >= MIN_BLOCKS_PER_CALL * day.calls


def is_covered(candidate: Candidate, indexes: Iterable[Index]) -> bool:
    """Return whether an existing index starts with the candidate's plain columns."""
    columns = tuple(key.sql for key in candidate.keys)
    return any(
        index.table == candidate.table
        and index.method == "btree"
        and not index.predicate
        and index.columns[: len(index.keys)][: len(columns)] == columns
        for index in indexes
    )


def typical_value(distribution: Distribution, operator: str, scale: float) -> str | None:
    """Return a value for which a comparison selects `scale` times the rows that a generic plan assumes."""
    if operator == "=" and distribution.frequencies and 0 < distribution.distinct <= 50:
        frequencies, target = distribution.frequencies, scale / distribution.distinct
        return min(frequencies, key=lambda value: abs(math.log(frequencies[value] / target)))
    if operator in ("<", "<=", ">", ">=") and distribution.bounds:
        position = round(scale / 3 * (len(distribution.bounds) - 1))  # The generic estimate is a third of the rows.
        return distribution.bounds[position if operator.startswith("<") else -1 - position]
    return None


async def prepare_probes(planner: Planner, statements: Sequence[Statement], catalog: Catalog) -> list[Probe]:
    """Plan the costliest statements as closely to their real executions as the statistics allow."""
    probes = []
    chosen = sorted((s for s in statements if s.plan and needs_advice(s)), key=lambda s: -s.day.total_ms)
    for statement in chosen[:MAX_STATEMENTS]:
        for text in (repair(statement.text), *_foreign_key_checks(statement, catalog)):
            planner.check_time()
            limited = with_observed_limit(text, statement.day.rows_per_call)
            if plan := await planner.explain(limited, statement.role):
                probes.append(await _with_observed_rows(planner, Probe(statement, limited, plan)))
    return [probe for probe in probes if probe.plan.cost >= MIN_COST_SAVED]


def _foreign_key_checks(statement: Statement, catalog: Catalog) -> Iterator[str]:
    """Yield the lookups that a DELETE causes in referencing tables. Its plan does not show them."""
    root = statement.plan.root if statement.plan else {}
    if root.get("Operation") == "Delete" and statement.day.rows:
        for key in catalog.foreign_keys:
            if key.referenced == Table(root.get("Schema", ""), root.get("Relation Name", "")):
                conditions = " AND ".join(f"{column} = ${number}" for number, column in enumerate(key.columns, 1))
                yield f"SELECT FROM ONLY {key.table.sql} WHERE {conditions} FOR KEY SHARE"


async def _with_observed_rows(planner: Planner, probe: Probe) -> Probe:
    """Correct a plan that expects far more rows than the statement returns.

    For `role = $1` with three roles, a generic plan assumes a third of the table, and no index would help. If the
    statement returns a hundredth of the table, it asks for a rare role, so the advisor plans it with such a value.
    """
    statement, plan = probe.statement, probe.plan
    scale = max(statement.day.rows_per_call, 1) / max(plan.rows, 1)
    if scale > 0.5 or not is_select(statement.text) or plan.has("Aggregate", "Limit", "Unique", "Group"):
        return probe
    for comparison in comparisons(plan):
        parameter = _PARAMETER.fullmatch(comparison.operand)
        if not parameter or comparison.kind != "filter" or comparison.key.function:
            continue
        distribution = await planner.distribution(plan.scans()[comparison.alias][0], unquote(comparison.key.column))
        value = typical_value(distribution, comparison.operator, scale) if distribution else None
        if value is not None:
            text = with_values(probe.text, {parameter[1]: value})
            if (better := await planner.explain(text, statement.role)) and better.rows < plan.rows:
                return Probe(statement, text, better)
    return probe


def choose_candidates(probes: Sequence[Probe], catalog: Catalog) -> list[Candidate]:
    """Return the candidates in the order of their removal: wide before narrow, and rare before common."""
    proposals = Counter(candidate for probe in probes for candidate in candidates(probe.plan))
    new = [candidate for candidate in proposals if not is_covered(candidate, catalog.indexes)][:MAX_CANDIDATES]
    return sorted(new, key=lambda candidate: (-len(candidate.keys), proposals[candidate]))


class _Outcome(NamedTuple):
    cost: float
    used: set[Candidate]


class _Experiment:
    """The hypothetical indexes that exist at the moment."""

    def __init__(self, planner: Planner) -> None:
        self.indexes: dict[Candidate, HypotheticalIndex] = {}
        self._planner = planner

    async def create(self, candidate: Candidate) -> bool:
        if index := await self._planner.create_index(candidate.target):
            self.indexes[candidate] = index
        return index is not None

    async def drop(self, candidate: Candidate) -> None:
        await self._planner.drop_index(self.indexes.pop(candidate))

    async def evaluate(self, probes: Iterable[Probe]) -> dict[Probe, _Outcome]:
        outcomes = {}
        for probe in probes:
            self._planner.check_time()
            plan = await self._planner.explain(probe.text, probe.statement.role) or probe.plan
            names = {node.get("Index Name") for node in plan.nodes()}
            outcomes[probe] = _Outcome(plan.cost, {key for key, index in self.indexes.items() if index.name in names})
        return outcomes


async def verified_advice(planner: Planner, probes: Sequence[Probe], ordered: Sequence[Candidate]) -> list[Advice]:
    experiment = _Experiment(planner)
    for candidate in ordered:
        await experiment.create(candidate)
    outcomes = await experiment.evaluate(probes)
    for candidate in list(experiment.indexes):
        await experiment.drop(candidate)
        without = await experiment.evaluate(probe for probe in probes if candidate in outcomes[probe].used)
        is_missed = any(_is_worse(outcome, outcomes[probe]) for probe, outcome in without.items())
        if is_missed and not any(map(candidate.is_prefix_of, experiment.indexes)):
            await experiment.create(candidate)
        else:
            outcomes |= without
    for probe in probes:
        await _widen(experiment, probe, outcomes[probe])

    outcomes = await experiment.evaluate(probes)
    helped = {probe: outcome for probe, outcome in outcomes.items() if is_worthwhile(probe.plan.cost, outcome.cost)}
    advice = []
    for candidate, index in experiment.indexes.items():
        gains = [Gain(p.statement, p.plan.cost, cost) for p, (cost, used) in helped.items() if candidate in used]
        if gains:
            advice.append(Advice(candidate, gains, index.size_bytes))
    return advice


async def _widen(experiment: _Experiment, probe: Probe, outcome: _Outcome) -> None:
    """Add columns to an index that is needed anyway, if they halve the cost. They would not justify another index."""
    for wider in candidates(probe.plan):
        prefix = next((used for used in outcome.used if used in experiment.indexes and used.is_prefix_of(wider)), None)
        if prefix and wider not in experiment.indexes and await experiment.create(wider):
            cost = (await experiment.evaluate([probe]))[probe].cost
            await experiment.drop(prefix if cost <= outcome.cost / 2 else wider)


def _is_worse(outcome: _Outcome, earlier: _Outcome) -> bool:
    """Two indexes in place of one are worse even at the same cost."""
    return is_worthwhile(outcome.cost, earlier.cost) or len(outcome.used) > len(earlier.used)


async def unverified_advice(planner: Planner, probes: Sequence[Probe], catalog: Catalog) -> list[Advice]:
    """Without hypopg, advise only on sequential scans whose filter keeps few rows."""
    gains: dict[Candidate, list[Gain]] = {}
    for probe in probes:
        filtered = {comparison.alias for comparison in comparisons(probe.plan) if comparison.kind == "filter"}
        for alias, (table, node) in probe.plan.scans().items():
            if node["Node Type"] != "Seq Scan" or alias not in filtered or node["Total Cost"] < MIN_COST_SAVED:
                continue
            candidate = next(candidate for candidate in candidates(probe.plan) if candidate.table == table)
            is_selective = node["Plan Rows"] <= await planner.table_rows(table) * UNVERIFIED_SELECTIVITY
            if is_selective and not is_covered(candidate, catalog.indexes):
                gains.setdefault(candidate, []).append(Gain(probe.statement, probe.plan.cost))
    return [Advice(index, found) for index, found in gains.items() if not any(map(index.is_prefix_of, gains))]
