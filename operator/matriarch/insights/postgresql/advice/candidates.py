"""Derive the B-tree indexes that could help a statement from the conditions and sort keys of its plan. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from matriarch.insights.postgresql.catalog import Index
from matriarch.insights.postgresql.conditions import CONSTANT, RANGES, Comparison, IndexKey, comparisons, orderings
from matriarch.insights.postgresql.plans import Plan, Table
from matriarch.sql.tokens import tokenize

MAX_COLUMNS = 4
FAILING_EXPRESSION = (
    "The index would evaluate its expression for every row. If that raises an error, as a cast or a division can, "
    "the build or a later write fails. Create it only if all values are valid, or as a partial index."
)

# The constants, operators, casts and functions that accept every value, in an expression without its columns.
_NEVER_FAILS = re.compile(
    rf"(?:{CONSTANT}|[(), ]|\|\||[-#]>>?|::(?:text(?:\[\])?|bpchar|date|regconfig)\b|BOTH FROM"
    r"|(?:lower|upper|md5|length|reverse|[blr]trim|TRIM|COALESCE|GREATEST|LEAST|date|date_trunc|to_tsvector)\()*"
)
_REVERSED = {"": "DESC", "DESC": "", "NULLS FIRST": "DESC NULLS LAST", "DESC NULLS LAST": "NULLS FIRST"}


class Candidate(NamedTuple):
    table: Table
    keys: tuple[IndexKey, ...]
    method: str = "btree"
    predicate: str = ""
    """Only tests for NULL, so that it holds no value."""

    def __str__(self) -> str:
        return f"{self.table} {self.definition()}"

    @property
    def columns(self) -> set[str]:
        return {column for key in self.keys for column in key.columns}

    @property
    def can_fail(self) -> bool:
        """Whether a key has an operation that is not known to accept every value."""
        return not all(_NEVER_FAILS.fullmatch(_without_columns(key)) for key in self.keys)

    def definition(self, storage: str = "") -> str:
        """Return the part of CREATE INDEX that follows the table."""
        parts = (
            "" if self.method == "btree" else f"USING {self.method}",
            f"({', '.join(key.sql for key in self.keys)})",
            storage and f"WITH ({storage})",
            self.predicate and f"WHERE {self.predicate}",
        )
        return " ".join(filter(None, parts))

    def is_prefix_of(self, other: Candidate) -> bool:
        return self != other and self == other._replace(keys=other.keys[: len(self.keys)])

    def is_covered(self, indexes: Iterable[Index]) -> bool:
        """Return whether an existing index starts with the same plain columns."""
        columns = tuple(key.sql for key in self.keys)
        return any(
            (index.table, index.method) == (self.table, self.method)
            and bool(index.predicate) == bool(self.predicate)
            and index.columns[: len(index.keys)][: len(columns)] == columns
            for index in indexes
        )


def _without_columns(key: IndexKey) -> str:
    """Return the key's expression without its columns. A type or a function may have the name of a column."""
    texts = ["", *(token.text for token in tokenize(key.expression)), ""]
    operations = []
    for before, text, after in zip(texts, texts[1:], texts[2:], strict=False):
        is_column = text in key.columns and before != "::" and after != "("
        if not is_column:
            operations.append(text)
    return "".join(operations)


def is_btree_condition(condition: Comparison) -> bool:
    return condition.key.is_complete and condition.operator in ("=", "IS", *RANGES)


def filter_keys(conditions: Sequence[Comparison]) -> tuple[list[IndexKey], list[IndexKey]]:
    """Return the keys that a scan compares for equality, and those that it restricts to a range."""
    filters = [condition for condition in conditions if condition.kind == "filter" and is_btree_condition(condition)]
    equal = [condition.key for condition in filters if condition.operator == "=" or condition.operand == "NULL"]
    ranges = [condition.key for condition in filters if condition.key not in equal]
    return list(dict.fromkeys(equal)), list(dict.fromkeys(ranges))


def candidates(plan: Plan) -> list[Candidate]:
    result = []
    all_conditions = list(filter(is_btree_condition, comparisons(plan)))
    all_orders = list(orderings(plan))
    for alias, scan in plan.scans.items():
        conditions = [condition for condition in all_conditions if condition.alias == alias]
        orders = [_forward(keys) for owner, keys in all_orders if owner == alias]
        result += _candidates_for_scan(scan.table, conditions, orders)
    return list(dict.fromkeys(result))


def _candidates_for_scan(table: Table, conditions: list[Comparison], orders: list[list[IndexKey]]) -> list[Candidate]:
    equal, ranges = filter_keys(conditions)
    joins = [condition.key for condition in conditions if condition.kind == "join"]
    key_lists = [[*equal, key] for key in ranges]
    key_lists.append(equal)
    key_lists += [[condition.key] for condition in conditions]
    key_lists += [[key, *equal] for key in joins]

    # A key that is tested for NULL does not keep the order of the keys after it, so the test becomes a predicate.
    null_tests = _null_tests(conditions)
    predicate = " AND ".join(sorted(null_tests.values()))
    fixed = [key for key in equal if key not in null_tests]
    partial_indexes = []
    for order in orders:
        key_lists += [order, fixed + order]
        key_lists += [[key, *order] for key in fixed + joins]
        if fixed:
            key_lists.append(fixed + order + ranges)  # The index itself then filters by the ranges.
        if predicate:
            partial_indexes.append(btree(table, fixed + order, predicate))
    return partial_indexes + [btree(table, keys) for keys in key_lists if keys]


def _null_tests(conditions: list[Comparison]) -> dict[IndexKey, str]:
    return {
        condition.key: f"{condition.key.sql} IS {condition.operand}"
        for condition in conditions
        if condition.kind == "filter" and condition.operator == "IS"
    }


def btree(table: Table, keys: Iterable[IndexKey], predicate: str = "") -> Candidate:
    return Candidate(table, tuple(dict.fromkeys(keys))[:MAX_COLUMNS], predicate=predicate)


def _forward(keys: list[IndexKey]) -> list[IndexKey]:
    """An index can be read in both directions, so the first key is always ascending."""
    is_backward = keys[0].options.startswith("DESC")
    return [key._replace(options=_REVERSED[key.options]) for key in keys] if is_backward else keys
