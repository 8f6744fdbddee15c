"""Find the indexes that statements need, by trying candidates on an empty in-memory copy of the schema.

The statements are only planned, and only on the copy. An index is advised if the planner then scans or sorts less.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import apsw
import apsw.ext

from matriarch.insights.redact import command
from matriarch.insights.sqlite.collectors import Schema
from matriarch.postgres.sql import quote

_MAX_CANDIDATE_COLUMNS = 8
_MAX_INDEX_COLUMNS = 4
_MAX_INDEXES = 4  # for one statement
_WITHOUT_PLAN = frozenset(
    {"begin", "commit", "end", "rollback", "savepoint", "release", "pragma", "create", "alter", "drop", "analyze"}
    | {"vacuum", "reindex", "attach", "detach", "explain"}
)
_CANDIDATE = "new_index"
_EMPTY_FILTER = re.compile(r"\bwhere\s+1\s*=\s*1\s+(?=order\b|group\b)", re.IGNORECASE)  # as Prisma writes it
_QUOTED_TEXT = re.compile(r"""["'].*["']""", re.DOTALL)
_INDEXABLE_CLAUSE = re.compile(r"\b(?:where|on|using|by|distinct|min|max)\b", re.IGNORECASE)
_PARTIAL_SORT = re.compile(r"LAST (\d+ )?TERM")  # USE TEMP B-TREE FOR LAST 2 TERMS OF ORDER BY
_EQUALITY_WEIGHT = 3  # An equality outweighs both bounds of a range.


class IndexColumn(NamedTuple):
    name: str
    descending: bool = False

    @property
    def sql(self) -> str:
        return quote(self.name) + " DESC" * self.descending


@dataclass(frozen=True, slots=True)
class AdvisedIndex:
    table: str
    columns: tuple[IndexColumn, ...]
    avoids_scan: bool  # False if it only avoids sorting rows that another index has found


@dataclass(frozen=True, slots=True)
class Advice:
    number: int  # of the statement, from 1
    statement: str
    plan: tuple[str, ...] = ()
    indexes: tuple[AdvisedIndex, ...] = ()
    plan_after: tuple[str, ...] = ()
    scanned_tables: tuple[str, ...] = ()  # even with the advised indexes
    sorts: bool = False  # likewise
    error: str | None = None


class _Cost(NamedTuple):
    """Compares plans. Less is better."""

    scans: int
    sorts: float
    selectivity: int  # the more conditions indexes serve, the lower

    def is_less_work_than(self, other: _Cost) -> bool:
        return (self.scans, self.sorts) < (other.scans, other.sorts)


class _Trial(NamedTuple):
    """A tested index. At the same cost, the narrower one sorts first."""

    cost: _Cost
    width: int
    columns: tuple[IndexColumn, ...]


def advise(schema: Schema, statements: Sequence[str], should_stop: Callable[[], bool]) -> list[Advice]:
    """Return advice for each statement that has a plan, until `should_stop`. Then return the advice so far."""
    advice = []
    with contextlib.closing(_copy_schema(schema)) as copy:
        for number, statement in enumerate(statements, 1):
            if should_stop():
                break
            if command(statement) in _WITHOUT_PLAN:
                advice.append(Advice(number, statement))
                continue
            try:
                advice.append(_advise_statement(copy, number, statement))
            except (apsw.Error, ValueError) as error:
                # The message can quote a token of the statement, which may be a literal.
                message = _QUOTED_TEXT.sub("...", str(error))
                advice.append(Advice(number, statement, error=message))
    return advice


def _copy_schema(schema: Schema) -> apsw.Connection:
    copy = apsw.Connection(":memory:", statementcachesize=0)  # A cached EXPLAIN would ignore a new index.
    copy.limit(apsw.SQLITE_LIMIT_ATTACHED, 0)
    copy.collation_needed(lambda connection, name: connection.create_collation(name, lambda a, b: (a > b) - (a < b)))
    for statement in schema.statements:
        with contextlib.suppress(apsw.Error):  # It needs the application's functions, or is a shadow table.
            copy.execute(statement)
    if schema.statistics:
        copy.execute("ANALYZE sqlite_schema")
        copy.executemany("INSERT INTO sqlite_stat1 VALUES (?, ?, ?)", schema.statistics)
        copy.execute("ANALYZE sqlite_schema")  # This loads the statistics.
    return copy


def _advise_statement(copy: apsw.Connection, number: int, statement: str) -> Advice:
    candidates = _candidate_columns(copy, statement)
    before = plan = _plan(copy, statement)
    indexes: list[AdvisedIndex] = []
    with contextlib.ExitStack() as stack:
        while len(indexes) < _MAX_INDEXES:
            cost = _cost(plan)
            if not candidates or not (cost.scans or cost.sorts):
                break
            trials = [(*_best_index(copy, statement, table, names), table) for table, names in candidates.items()]
            new_cost, columns, table = min(trials)
            if not new_cost.is_less_work_than(cost):
                break
            stack.enter_context(_temporary_index(copy, f"{_CANDIDATE}_{len(indexes) + 1}", table, columns))
            indexes.append(AdvisedIndex(table, columns, avoids_scan=new_cost.scans < cost.scans or cost.scans > 0))
            plan = _plan(copy, statement)
    scanned = tuple(table for table in candidates if _is_scanned(table, statement, plan))
    return Advice(number, statement, before, tuple(indexes), plan, scanned, sorts=_cost(plan).sorts > 0)


def _candidate_columns(copy: apsw.Connection, statement: str) -> dict[str, list[str]]:
    """Return each table that the statement reads, with the columns that may be in a condition or an ordering."""
    read: dict[str, dict[str, bool]] = {}  # table, column, whether it is read through a view
    for action in apsw.ext.query_info(copy, statement, actions=True).actions or ():
        if action.action == apsw.SQLITE_READ and action.table_name and _is_table(copy, action.table_name):
            read.setdefault(action.table_name, {})[action.column_name or ""] = bool(action.trigger_or_view)
    clauses = _INDEXABLE_CLAUSE.split(statement, maxsplit=1)
    text = clauses[1] if len(clauses) > 1 else ""
    candidates = {}
    for table, columns in read.items():
        names = [name for name, in_view in columns.items() if name and (in_view or _mentions(text, name))]
        candidates[table] = names[-_MAX_CANDIDATE_COLUMNS:]
    return candidates


def _is_table(copy: apsw.Connection, name: str) -> bool:
    return bool(copy.execute("SELECT rootpage FROM sqlite_schema WHERE name = ? AND type = 'table'", (name,)).get)


def _mentions(text: str, name: str) -> bool:
    return re.search(rf"(?<!\w){re.escape(name)}(?!\w)", text.replace('""', '"'), re.IGNORECASE) is not None


def _best_index(
    copy: apsw.Connection, statement: str, table: str, names: Sequence[str]
) -> tuple[_Cost, tuple[IndexColumn, ...]]:
    """Try all single columns and pairs, then extend the best index while that helps."""

    def trial(columns: tuple[IndexColumn, ...]) -> _Trial:
        # The rowid cannot be indexed.
        with contextlib.suppress(apsw.SQLError), _temporary_index(copy, _CANDIDATE, table, columns):
            plan = _plan(copy, statement)
            if not _walks_and_filters(statement, plan):
                return _Trial(_cost(plan), len(columns), columns)
        return _Trial(_cost(_plan(copy, statement)), width=0, columns=())

    def extensions(columns: tuple[IndexColumn, ...]) -> list[tuple[IndexColumn, ...]]:
        directions = (False, True) if columns and _mentions(statement, "desc") else (False,)
        unused = [name for name in names if all(name != column.name for column in columns)]
        return [(*columns, IndexColumn(name, descending)) for name in unused for descending in directions]

    singles = extensions(())
    best = min(map(trial, itertools.chain(singles, *map(extensions, singles))), default=None)
    if best is None:
        return _cost(_plan(copy, statement)), ()
    while 2 <= best.width < _MAX_INDEX_COLUMNS:
        longer = min([best, *map(trial, extensions(best.columns))])
        if longer == best:
            break
        best = longer
    return best.cost, best.columns


def _walks_and_filters(statement: str, plan: Sequence[str]) -> bool:
    """An index that supplies only the order is slower than a table scan if the matching rows come late."""
    is_walked = any(step.startswith("SCAN ") and step.endswith(f" USING INDEX {_CANDIDATE}") for step in plan)
    return is_walked and _mentions(_EMPTY_FILTER.sub("", statement), "where")


@contextlib.contextmanager
def _temporary_index(copy: apsw.Connection, name: str, table: str, columns: Sequence[IndexColumn]) -> Iterator[None]:
    column_list = ", ".join(column.sql for column in columns)
    copy.execute(f"CREATE INDEX {name} ON {quote(table)} ({column_list})")
    try:
        yield
    finally:
        copy.execute(f"DROP INDEX {name}")


def _plan(copy: apsw.Connection, statement: str) -> tuple[str, ...]:
    def details(node: apsw.ext.QueryPlan | None) -> Iterator[str]:
        for child in (node and node.sub) or ():
            yield child.detail
            yield from details(child)

    return tuple(details(apsw.ext.query_info(copy, statement, explain_query_plan=True).query_plan))


def _is_scan(step: str) -> bool:
    """An automatic index is built with a full scan at each execution, and a skip-scan (ANY) visits every prefix."""
    return step.startswith("SCAN ") or " USING AUTOMATIC " in step or "(ANY(" in step


def _cost(plan: Sequence[str]) -> _Cost:
    sorts = [step for step in plan if step.startswith("USE TEMP B-TREE")]
    conditions = " ".join(step.rpartition("(")[2] for step in plan if step.startswith("SEARCH ") and not _is_scan(step))
    return _Cost(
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


def _is_scanned(table: str, statement: str, plan: Sequence[str]) -> bool:
    """Return whether the plan reads the whole table. A scan in the requested order ends at the LIMIT."""
    if _mentions(statement, "limit") and not _cost(plan).sorts and not _mentions(statement, "where"):
        return False
    table_with_alias = rf"""(?<!\w){re.escape(table)}["`\]]?\s+(?:as\s+)?["`\[]?(\w+)"""  # "orders" AS o
    aliases = re.findall(table_with_alias, statement, re.IGNORECASE)
    names = "|".join(map(re.escape, (table, *aliases)))
    step_on_table = rf"\w+ (main\.)?({names})( |$)"  # SCAN main.orders
    return any(_is_scan(step) and re.match(step_on_table, step, re.IGNORECASE) for step in plan)
