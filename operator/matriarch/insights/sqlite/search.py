"""Search for the indexes with which SQLite's planner scans or sorts less, on an empty in-memory copy of the schema.

An index on empty tables costs nothing, so hundreds can be tried. The advisor then measures the few that remain.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

import apsw

from matriarch.insights.sqlite.collectors import Schema
from matriarch.insights.sqlite.plans import Candidate, IndexColumn, open_private, read_columns, read_plan

_MAX_CANDIDATE_COLUMNS = 8
_MAX_INDEX_COLUMNS = 4
_MAX_INDEXES = 4  # for one statement
_CANDIDATE = "new_index"
_EMPTY_FILTER = re.compile(r"\bwhere\s+1\s*=\s*1\s+(?=order\b|group\b)", re.IGNORECASE)  # as Prisma writes it
_QUOTED_TEXT = re.compile(r"""["'].*["']""", re.DOTALL)
_INDEXABLE_CLAUSE = re.compile(r"\b(?:where|on|using|by|distinct|min|max)\b", re.IGNORECASE)
_PARTIAL_SORT = re.compile(r"LAST (\d+ )?TERM")  # USE TEMP B-TREE FOR LAST 2 TERMS OF ORDER BY
_EQUALITY_WEIGHT = 3  # An equality outweighs both bounds of a range.


class Cost(NamedTuple):
    """Compares plans. Less is better."""

    scans: int
    sorts: float
    selectivity: int  # the more conditions indexes serve, the lower

    def is_less_work_than(self, other: Cost) -> bool:
        return (self.scans, self.sorts) < (other.scans, other.sorts)


_Preference = Callable[[Cost], tuple[float, ...]]
# Only the data shows whether it is better to avoid a sort, or to serve one more condition.
_PREFERENCES: tuple[_Preference, ...] = (
    lambda cost: (cost.scans, cost.sorts, cost.selectivity),
    lambda cost: (cost.scans, cost.selectivity, cost.sorts),
)


class _Trial(NamedTuple):
    """A tested index. At the same cost, the narrower one sorts first, then the one that starts more selectively."""

    rating: tuple[float, ...]
    width: int
    column_ranks: tuple[int, ...]
    candidate: Candidate
    cost: Cost


def copy_schema(schema: Schema) -> apsw.Connection:
    copy = open_private(":memory:")
    for statement in schema.statements:
        with contextlib.suppress(apsw.Error):  # It needs the application's functions, or is a shadow table.
            copy.execute(statement)
    if schema.statistics:
        copy.execute("ANALYZE sqlite_schema")
        copy.executemany("INSERT INTO sqlite_stat1 VALUES (?, ?, ?)", schema.statistics)
        copy.execute("ANALYZE sqlite_schema")  # This loads the statistics.
    return copy


def candidate_columns(copy: apsw.Connection, statement: str) -> dict[str, list[str]]:
    """Return each table that the statement reads, with the columns that may be in a condition or an ordering."""
    clauses = _INDEXABLE_CLAUSE.split(statement, maxsplit=1)
    text = clauses[1] if len(clauses) > 1 else ""
    candidates = {}
    for table, columns in read_columns(copy, statement).items():
        names = [name for name, in_view in columns.items() if in_view or _mentions(text, name)]
        candidates[table] = names[-_MAX_CANDIDATE_COLUMNS:]
    return candidates


def propose(copy: apsw.Connection, statement: str, columns: Mapping[str, Sequence[str]]) -> list[tuple[Candidate, ...]]:
    """Return alternative sets of indexes, the smallest first. Each table's `columns` start with the most selective."""
    proposals = []
    for preference in _PREFERENCES:
        indexes: list[Candidate] = []
        with contextlib.ExitStack() as stack:
            while columns and len(indexes) < _MAX_INDEXES:
                cost = plan_cost(read_plan(copy, statement))
                trials = [_best_index(copy, statement, table, names, preference) for table, names in columns.items()]
                best = min(trials)
                if not best.cost.is_less_work_than(cost):
                    break
                indexes.append(best.candidate)
                proposals.append(tuple(indexes))
                stack.enter_context(_temporary_index(copy, f"{_CANDIDATE}_{len(indexes)}", best.candidate))
    return sorted(dict.fromkeys(proposals), key=len)


def _mentions(text: str, name: str) -> bool:
    return re.search(rf"(?<!\w){re.escape(name)}(?!\w)", text.replace('""', '"'), re.IGNORECASE) is not None


def _best_index(
    copy: apsw.Connection, statement: str, table: str, names: Sequence[str], preference: _Preference
) -> _Trial:
    """Try all single columns and pairs, and each column after the equalities. Then widen the best while that helps."""
    cost_now = plan_cost(read_plan(copy, statement))
    no_index = _Trial(preference(cost_now), 0, (), Candidate(table, ()), cost_now)
    if not (cost_now.scans or cost_now.sorts):
        return no_index

    def trial(columns: tuple[IndexColumn, ...]) -> _Trial:
        index = Candidate(table, columns)
        # The rowid cannot be indexed.
        with contextlib.suppress(apsw.SQLError), _temporary_index(copy, _CANDIDATE, index):
            plan = read_plan(copy, statement)
            if not _walks_and_filters(statement, plan):
                cost = plan_cost(plan)
                ranks = tuple(names.index(column.name) for column in columns)
                return _Trial(preference(cost), len(columns), ranks, index, cost)
        return no_index

    def extensions(columns: tuple[IndexColumn, ...]) -> list[tuple[IndexColumn, ...]]:
        directions = (False, True) if columns and _mentions(statement, "desc") else (False,)
        unused = [name for name in names if all(name != column.name for column in columns)]
        return [(*columns, IndexColumn(name, descending)) for name in unused for descending in directions]

    singles = extensions(())
    # Pairs do not lead to such an index: the planner ignores them beside an index that serves more equalities.
    equalities = tuple(IndexColumn(name) for name in names if _is_compared_for_equality(statement, name))
    after_equalities = extensions(equalities[: _MAX_INDEX_COLUMNS - 1])
    best = min([no_index, *map(trial, itertools.chain(singles, after_equalities, *map(extensions, singles)))])
    while 2 <= best.width < _MAX_INDEX_COLUMNS:
        longer = min([best, *map(trial, extensions(best.candidate.columns))])
        if longer == best:
            break
        best = longer
    return best


def _is_compared_for_equality(statement: str, name: str) -> bool:
    """Return whether the column equals one value or is NULL. A comparison with another column is a join."""
    value = r"""[?:@$'\d-]|true\b|false\b|null\b"""
    comparison = rf"""(?<!\w){re.escape(name)}["`\]]?\s*(?:==?|\bis\b)\s*(?:{value})"""
    conditions = _INDEXABLE_CLAUSE.split(statement, maxsplit=1)[-1]  # without the assignments of an UPDATE
    return re.search(comparison, conditions, re.IGNORECASE) is not None


def _walks_and_filters(statement: str, plan: Sequence[str]) -> bool:
    """An index that supplies only the order is slower than a table scan if the matching rows come late."""
    is_walked = any(step.startswith("SCAN ") and step.endswith(f" USING INDEX {_CANDIDATE}") for step in plan)
    return is_walked and _mentions(_EMPTY_FILTER.sub("", statement), "where")


@contextlib.contextmanager
def _temporary_index(copy: apsw.Connection, name: str, index: Candidate) -> Iterator[None]:
    copy.execute(index.create_sql(name))
    try:
        yield
    finally:
        copy.execute(f"DROP INDEX {name}")


def _is_scan(step: str) -> bool:
    """An automatic index is built with a full scan at each execution, and a skip-scan (ANY) visits every prefix."""
    return step.startswith("SCAN ") or " USING AUTOMATIC " in step or "(ANY(" in step


def plan_cost(plan: Sequence[str]) -> Cost:
    sorts = [step for step in plan if step.startswith("USE TEMP B-TREE")]
    conditions = " ".join(step.rpartition("(")[2] for step in plan if step.startswith("SEARCH ") and not _is_scan(step))
    return Cost(
        scans=sum(map(_is_scan, plan)),
        sorts=sum(_sorted_share(step) for step in sorts),
        selectivity=-_EQUALITY_WEIGHT * conditions.count("=?") - conditions.count(">?") - conditions.count("<?"),
    )


def _sorted_share(step: str) -> float:
    """A sort by only the last terms of ORDER BY counts less, so that the search finds the way to a longer index."""
    partial = _PARTIAL_SORT.search(step)
    if not partial:
        return 1.0
    sorted_terms = int(partial[1] or 1)
    return 1 - 1 / (sorted_terms + 1)


def is_scanned(table: str, statement: str, plan: Sequence[str]) -> bool:
    """Return whether the plan reads the whole table. A scan in the requested order ends at the LIMIT."""
    if _mentions(statement, "limit") and not plan_cost(plan).sorts and not _mentions(statement, "where"):
        return False
    table_with_alias = rf"""(?<!\w){re.escape(table)}["`\]]?\s+(?:as\s+)?["`\[]?(\w+)"""  # "orders" AS o
    aliases = re.findall(table_with_alias, statement, re.IGNORECASE)
    names = "|".join(map(re.escape, (table, *aliases)))
    step_on_table = rf"\w+ (main\.)?({names})( |$)"  # SCAN main.orders
    return any(_is_scan(step) and re.match(step_on_table, step, re.IGNORECASE) for step in plan)
