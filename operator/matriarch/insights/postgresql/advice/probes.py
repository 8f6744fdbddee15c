"""Plan statements as closely to their real executions as the statistics allow."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from matriarch.insights.postgresql.advice.candidates import Candidate, candidates, filter_keys, is_btree_condition
from matriarch.insights.postgresql.advice.late_rows import cautious_cost
from matriarch.insights.postgresql.catalog import Catalog
from matriarch.insights.postgresql.conditions import RANGES, comparisons, orderings
from matriarch.insights.postgresql.planner import Distribution, Planner
from matriarch.insights.postgresql.plans import Plan, Table, unquote
from matriarch.insights.postgresql.statements import Statement, repair, with_observed_limit, with_values

MIN_CALLS = 5
MIN_TOTAL_MS = 1000
MIN_BLOCKS_PER_CALL = 20
DOMINANT_SHARE = 0.1

_EXCLUDED_LIST = re.compile(r"ALL \(+ARRAY\[")
_PARAMETER = re.compile(r"\(*(\$\d+)(?:\)?::[^$()]+)*")
_ANY_PARAMETER = re.compile(r"\$\d+")


@dataclass(frozen=True, eq=False)
class Probe:
    """The SQL that is planned on behalf of a statement, and its plan without new indexes."""

    statement: Statement
    text: str
    plan: Plan
    guessed_alias: str = ""
    """The scan for one of whose parameters `text` has a guessed value."""

    @cached_property
    def cost(self) -> float:
        return cautious_cost(self.plan, self.statement.blocks_per_call).cost

    @cached_property
    def candidates(self) -> list[Candidate]:
        plan_candidates = candidates(self.plan)
        if scan := self.plan.scans.get(self.guessed_alias):
            # Any of the scan's conditions may be the selective one, so the index must serve all that it can.
            equal, ranges = filter_keys([c for c in comparisons(self.plan) if c.alias == self.guessed_alias])
            width = min(len(equal) + bool(ranges), 3)
            return [index for index in plan_candidates if index.table != scan.table or len(index.keys) >= width]
        return plan_candidates


def is_significant(statement: Statement) -> bool:
    return statement.day.calls >= MIN_CALLS or statement.day.total_ms >= MIN_TOTAL_MS


def needs_advice(statement: Statement) -> bool:
    """The measured blocks matter because the real parameters may already get a better plan than the generic one."""
    return is_significant(statement) and statement.blocks_per_call >= MIN_BLOCKS_PER_CALL


def typical_value(distribution: Distribution, operator: str, scale: float) -> str | None:
    """Return a value for which a comparison selects `scale` times the rows that a generic plan assumes."""
    if operator == "=" and distribution.frequencies and 0 < distribution.distinct <= 50:
        frequencies = distribution.frequencies
        target = scale / distribution.distinct
        return min(frequencies, key=lambda value: abs(math.log(frequencies[value] / target)))
    if operator in RANGES and distribution.bounds:
        position = round(scale / 3 * (len(distribution.bounds) - 1))  # The generic estimate is a third of the rows.
        return distribution.bounds[position if operator.startswith("<") else -1 - position]
    return None


def widest_value(distribution: Distribution, operator: str) -> str | None:
    """Return a value for which a comparison selects far more rows than a generic plan assumes."""
    if operator == "<>":
        return next(reversed(distribution.frequencies), None)  # the rarest
    if operator == "=" and not 0 < distribution.distinct <= 10:
        return next((value for value, share in distribution.frequencies.items() if share >= DOMINANT_SHARE), None)
    if operator in RANGES and distribution.bounds:
        return distribution.bounds[-1 if operator.startswith("<") else 0]
    return None


async def widest_probes(planner: Planner, probes: Sequence[Probe]) -> list[Probe]:
    """Plan each statement that can stop early for its widest ranges and its dominant values.

    A generic plan expects BETWEEN to select 0.5% of the rows, and every customer to be of average size. Walking an
    index and filtering then looks harmless, although the real parameters can make it visit most of the table.
    """
    widest = []
    for probe in probes:
        if not probe.plan.has("Limit") and not any(orderings(probe.plan)):
            continue
        values = await _widest_values(planner, probe.plan)
        if not values:
            continue
        text = with_values(probe.text, values)
        if plan := await planner.explain(text, probe.plan.search_path):
            widest.append(Probe(probe.statement, text, plan))
    return widest


async def _widest_values(planner: Planner, plan: Plan) -> dict[str, str]:
    """Return the widest value for each parameter with which the plan filters a column."""
    values: dict[str, str] = {}
    for condition in comparisons(plan):
        is_replaceable = _PARAMETER.fullmatch(condition.operand) or _EXCLUDED_LIST.match(condition.operand)
        if not is_replaceable or condition.kind != "filter" or not condition.key.is_column:
            continue
        planner.check_time()
        distribution = await planner.distribution(plan.scans[condition.alias], unquote(condition.key.expression))
        value = widest_value(distribution, condition.operator) if distribution else None
        if value is not None:
            values |= dict.fromkeys(_ANY_PARAMETER.findall(condition.operand), value)
    return values


async def prepare_probes(planner: Planner, statements: Sequence[Statement], catalog: Catalog) -> list[Probe]:
    probes = []
    for statement in statements:
        assert statement.plan
        planner.check_time()
        text = with_observed_limit(repair(statement.text), statement.day.rows_per_call)
        path = statement.plan.search_path
        if plan := await planner.explain(text, path):
            probes.append(await _with_observed_rows(planner, Probe(statement, text, plan)))
        else:
            probes.append(Probe(statement, repair(statement.text), statement.plan))
        lookups = {text: await planner.explain(text, path) for text in _foreign_key_checks(statement, catalog)}
        probes += [Probe(statement, text, plan) for text, plan in lookups.items() if plan]
    return probes


def _foreign_key_checks(statement: Statement, catalog: Catalog) -> Iterator[str]:
    """Yield the lookups that a DELETE causes in referencing tables. Its plan does not show them."""
    root = statement.plan.root if statement.plan else {}
    if root.get("Operation") == "Delete" and statement.day.rows:
        for key in catalog.foreign_keys:
            if key.referenced == Table(root.get("Schema", ""), root.get("Relation Name", "")):
                conditions = " AND ".join(f"{column} = ${number}" for number, column in enumerate(key.columns, 1))
                yield f"SELECT FROM {key.table.sql} WHERE {conditions} FOR KEY SHARE"


async def _with_observed_rows(planner: Planner, probe: Probe) -> Probe:
    """Correct a plan that expects far more rows than the statement returns or changes.

    For `role = $1` with three roles, a generic plan assumes a third of the table, and no index would help. If the
    statement returns a hundredth of the table, it asks for a rare role, so the advisor plans it with such a value.
    """
    statement = probe.statement
    plan = probe.plan
    scale = max(statement.day.rows_per_call, 1) / max(plan.rows, 1)
    if scale > 0.5 or plan.has("Aggregate", "Limit", "Unique", "Group"):
        return probe
    conditions = comparisons(plan)
    if not all(is_btree_condition(condition) or condition.operator == "<>" for condition in conditions):
        return probe  # A search, such as LIKE, may be why so few rows are returned.
    for comparison in conditions:
        parameter = _PARAMETER.fullmatch(comparison.operand)
        if not parameter or comparison.kind != "filter" or not comparison.key.is_column:
            continue
        distribution = await planner.distribution(plan.scans[comparison.alias], unquote(comparison.key.expression))
        value = typical_value(distribution, comparison.operator, scale) if distribution else None
        if value is not None:
            text = with_values(probe.text, {parameter[1]: value})
            if (better := await planner.explain(text, plan.search_path)) and better.rows < plan.rows:
                return Probe(statement, text, better, comparison.alias)
    return probe
