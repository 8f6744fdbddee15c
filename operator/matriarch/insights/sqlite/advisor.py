"""Advise the indexes with which statements do less work on the application's data, and none does much more.

The planner proposes indexes, and a copy of the database measures them. An advised index stays in both, so that each
statement is judged with the advice for the earlier ones applied.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import apsw

from matriarch.insights.redact import command
from matriarch.insights.sqlite import search
from matriarch.insights.sqlite.collectors import Schema
from matriarch.insights.sqlite.data_copy import DataCopy
from matriarch.insights.sqlite.effect import REQUIRED_RATIO, Change
from matriarch.insights.sqlite.parameters import Column
from matriarch.insights.sqlite.plans import Candidate, read_plan

_WITHOUT_PLAN = frozenset(
    {"begin", "commit", "end", "rollback", "savepoint", "release", "pragma", "create", "alter", "drop", "analyze"}
    | {"vacuum", "reindex", "attach", "detach", "explain"}
)
_QUOTED_TEXT = re.compile(r"""["'].*["']""", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Rejection:
    """An index that the planner would use, but that the measurement does not support."""

    index: Candidate
    change: Change | None  # of the statement that it harms, or else of its own; None if that one failed


@dataclass(frozen=True, slots=True)
class Advice:
    number: int  # of the statement, from 1
    statement: str
    tables: tuple[str, ...] = ()
    plan: tuple[str, ...] = ()
    indexes: tuple[Candidate, ...] = ()
    steps: tuple[int, int] = (0, 0)  # without and with the indexes
    avoids_scan: bool = False  # False if they only avoid sorting rows that another index has found
    rejection: Rejection | None = None
    plan_after: tuple[str, ...] = ()
    scanned_tables: tuple[str, ...] = ()  # even with the advised indexes
    sorts: bool = False  # likewise
    error: str | None = None


def advise(schema: Schema, data: DataCopy, statements: Sequence[str], should_stop: Callable[[], bool]) -> list[Advice]:
    """Return advice for each statement that has a plan, until `should_stop`. Then return the advice so far."""
    advice = []
    with contextlib.closing(search.copy_schema(schema)) as planner, contextlib.suppress(apsw.InterruptError):
        for number, statement in enumerate(statements, 1):
            if should_stop():
                break
            if command(statement) in _WITHOUT_PLAN:
                advice.append(Advice(number, statement))
                continue
            try:
                advice.append(_advise_statement(planner, data, number, statement))
            except (apsw.FullError, apsw.InterruptError):
                raise
            except (apsw.Error, ValueError) as error:
                # The message can quote a token of the statement, which may be a literal.
                message = _QUOTED_TEXT.sub("...", str(error))
                advice.append(Advice(number, statement, error=message))
    return advice


def _advise_statement(planner: apsw.Connection, data: DataCopy, number: int, statement: str) -> Advice:
    columns = search.candidate_columns(planner, statement)
    advice = Advice(number, statement, tuple(columns), read_plan(planner, statement))
    cost = search.plan_cost(advice.plan)
    if cost.scans or cost.sorts:
        ranked = {table: _most_selective_first(data, table, names) for table, names in columns.items()}
        advice = _with_best_proposal(advice, data, search.propose(planner, statement, ranked))

    data.add_indexes(advice.indexes)
    for position, index in enumerate(advice.indexes, 1):
        planner.execute(index.create_sql(f"advised_index_{number}_{position}"))
    plan = read_plan(planner, statement)
    return replace(
        advice,
        avoids_scan=cost.scans > 0,
        plan_after=plan,
        scanned_tables=tuple(table for table in columns if search.is_scanned(table, statement, plan)),
        sorts=search.plan_cost(plan).sorts > 0,
    )


def _most_selective_first(data: DataCopy, table: str, names: Sequence[str]) -> list[str]:
    return sorted(names, key=lambda name: -data.count_distinct(Column(table, name)))


def _with_best_proposal(advice: Advice, data: DataCopy, proposals: Sequence[tuple[Candidate, ...]]) -> Advice:
    """Measure the proposals, which start with the smallest. Each further index must halve the work again."""
    best_ratio = 1.0
    for indexes in proposals:
        effect = data.try_indexes(indexes)
        change = effect.on(advice.number)
        required = best_ratio * REQUIRED_RATIO if len(indexes) > len(advice.indexes) else best_ratio
        if change and change.ratio < required and effect.harm is None:
            best_ratio = change.ratio
            advice = replace(advice, indexes=indexes, steps=change.typical, rejection=None)
        elif len(indexes) > len(advice.indexes) and advice.rejection is None:
            advice = replace(advice, rejection=Rejection(indexes[-1], effect.harm or change))
    return advice
