"""Find a small set of indexes that makes the workload cheaper, and no statement much more expensive.

The advisor creates all candidates as hypothetical indexes, and then removes each one that no statement misses, widest
first. Unlike adding one index at a time, this finds indexes that only pay off together, and leaves no redundant ones.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from matriarch.common.errors import Unavailable
from matriarch.insights.postgresql.advice.candidates import FAILING_EXPRESSION, Candidate
from matriarch.insights.postgresql.advice.late_rows import cautious_cost
from matriarch.insights.postgresql.advice.probes import Probe
from matriarch.insights.postgresql.advice.results import Advice, Gain
from matriarch.insights.postgresql.advice.writes import WriteLoad
from matriarch.insights.postgresql.planner import HypotheticalIndex, Planner
from matriarch.insights.postgresql.plans import Scan, Table

MIN_COST_SAVED = 50
MIN_SHARE_SAVED = 0.15


def is_worthwhile(before: float, after: float) -> bool:
    return before - after >= max(MIN_COST_SAVED, before * MIN_SHARE_SAVED)


class _Outcome(NamedTuple):
    cost: float
    used: set[Candidate]
    risky: set[Candidate]

    def is_worse_than(self, earlier: _Outcome) -> bool:
        """Two indexes in place of one are worse even at the same cost."""
        is_costlier = is_worthwhile(self.cost, earlier.cost) or len(self.used) > len(earlier.used)
        return is_costlier or bool(self.risky - earlier.risky)


class Advisor:
    """Advises on `probes`. The `bystanders` need no index, but a new one must not harm them either."""

    def __init__(
        self,
        planner: Planner,
        probes: Sequence[Probe],
        bystanders: Sequence[Probe],
        tables: Mapping[Table, Scan],
        writes: WriteLoad,
    ) -> None:
        self._planner = planner
        self._probes = probes
        self._all_probes = [*probes, *bystanders]
        self._tables = tables
        self._writes = writes
        self._indexes: dict[Candidate, list[HypotheticalIndex]] = {}  # one for each partition
        self._outcomes: dict[Probe, _Outcome] = {}
        self._rejected: dict[Candidate, Advice] = {}

    async def advise(self, ordered: Sequence[Candidate]) -> list[Advice]:
        """Return the advice, then the rejected indexes. Candidates are removed in the given order."""
        for candidate in ordered:
            await self._create(candidate)
        self._outcomes = await self._evaluate(self._all_probes)
        for candidate in [index for index in self._indexes if index.can_fail]:
            await self._reject(replace(self._advice(candidate), objection=FAILING_EXPRESSION))
        await self._reject_risky()
        await self._prune()
        await self._prune()  # An index may have stayed only to protect a statement from one that is now removed.
        for probe in self._probes:
            await self._widen(probe, ordered)
        self._outcomes = await self._evaluate(self._all_probes)
        while True:
            await self._reject_risky()
            advice = [self._writes.weigh(self._advice(candidate)) for candidate in self._indexes]
            unwanted = next((proposal for proposal in advice if proposal.objection or not proposal.gains), None)
            if unwanted is None:
                return [*await self._with_requirements(advice), *self._missed_rejections()]
            await self._reject(unwanted)

    async def _create(self, candidate: Candidate) -> bool:
        path = next(probe.plan.search_path for probe in self._probes if candidate.table in probe.plan.tables())
        parts = self._tables[candidate.table].relations
        if indexes := await self._planner.create_indexes(parts, candidate.definition(), path):
            self._indexes[candidate] = indexes
        return bool(indexes)

    async def _drop(self, candidate: Candidate) -> None:
        await self._planner.drop_indexes(self._indexes.pop(candidate))

    async def _evaluate(self, probes: Iterable[Probe]) -> dict[Probe, _Outcome]:
        by_name = {index.name: candidate for candidate, indexes in self._indexes.items() for index in indexes}
        outcomes = {}
        for probe in probes:
            self._planner.check_time()
            plan = await self._planner.explain(probe.text, probe.plan.search_path)
            if plan is None:
                raise Unavailable(f"query {probe.statement.id} was not planned: {self._planner.failure.cause}")
            names = plan.index_names() & by_name.keys()
            cost, risky = cautious_cost(plan, probe.statement.blocks_per_call, names)
            outcomes[probe] = _Outcome(cost, {by_name[name] for name in names}, {by_name[name] for name in risky})
        return outcomes

    def _users(self, candidate: Candidate) -> list[Probe]:
        return [probe for probe, outcome in self._outcomes.items() if candidate in outcome.used]

    def _advice(self, candidate: Candidate) -> Advice:
        outcomes = {probe: self._outcomes[probe] for probe in self._users(candidate) if probe in self._probes}
        gains = [
            Gain(probe.statement, probe.cost, outcome.cost)
            for probe, outcome in outcomes.items()
            if not outcome.risky and is_worthwhile(probe.cost, outcome.cost)
        ]
        return Advice(candidate, gains, sum(index.size_bytes for index in self._indexes[candidate]))

    async def _reject(self, advice: Advice) -> None:
        self._rejected[advice.index] = advice
        await self._drop(advice.index)
        self._outcomes |= await self._evaluate(self._users(advice.index))

    async def _reject_risky(self) -> None:
        while victim := next((probe for probe, outcome in self._outcomes.items() if outcome.risky), None):
            objection = (
                f"Query {victim.statement.id} would walk this index and filter the rows, which is slower than today "
                "if its matches come late or not at all. Index that query's conditions first."
            )
            await self._reject(replace(self._advice(min(self._outcomes[victim].risky)), objection=objection))

    async def _prune(self) -> None:
        for candidate in list(self._indexes):
            await self._drop(candidate)
            without = await self._evaluate(self._users(candidate))
            is_missed = any(
                outcome.is_worse_than(self._outcomes[probe]) if probe in self._probes else outcome.risky
                for probe, outcome in without.items()
            )
            if is_missed and not any(map(candidate.is_prefix_of, self._indexes)):
                await self._create(candidate)
            else:
                self._outcomes |= without

    async def _widen(self, probe: Probe, allowed: Collection[Candidate]) -> None:
        """Add columns to an index that is needed anyway, if they halve the cost. They would not justify another one."""
        outcome = self._outcomes[probe]
        for wider in probe.candidates:
            prefix = next((used for used in outcome.used if used in self._indexes and used.is_prefix_of(wider)), None)
            is_new = wider in allowed and wider not in self._indexes and wider not in self._rejected
            if prefix and is_new and await self._create(wider):
                cost = (await self._evaluate([probe]))[probe].cost
                await self._drop(prefix if cost <= outcome.cost / 2 else wider)

    async def _with_requirements(self, advice: Sequence[Advice]) -> list[Advice]:
        """Try each index alone, because a user may apply only one finding."""
        for proposal in advice:
            await self._drop(proposal.index)
        checked = []
        for proposal in advice:
            await self._create(proposal.index)
            alone = await self._evaluate(
                probe for probe in self._all_probes if proposal.index.table in probe.plan.tables()
            )
            await self._drop(proposal.index)
            needed: set[Candidate] = set()
            for probe, outcome in alone.items():
                if outcome.risky:
                    needed |= self._outcomes[probe].used
            checked.append(replace(proposal, requires=tuple(sorted(needed - {proposal.index}))))
        return checked

    def _missed_rejections(self) -> list[Advice]:
        """Return the rejected indexes that would have helped a statement more than the advice does."""
        costs = {(probe.statement.id, probe.cost): outcome.cost for probe, outcome in self._outcomes.items()}
        missed = []
        for advice in self._rejected.values():
            gains = []
            for gain in advice.gains:
                cost_with_advice = costs[gain.statement.id, gain.cost_before]
                if is_worthwhile(cost_with_advice, gain.cost_after or 0):
                    gains.append(gain)
            if gains:
                missed.append(replace(advice, gains=gains))
        return missed
