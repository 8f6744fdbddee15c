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
        for key in self.keys:
            texts = ["", *(token.text for token in tokenize(key.expression)), ""]
            operations = (
                text
                for before, text, after in zip(texts, texts[1:], texts[2:], strict=False)
                if text not in key.columns or before == "::" or after == "("
            )
            if not _NEVER_FAILS.fullmatch("".join(operations)):
                return True
        return False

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


def is_btree_condition(condition: Comparison) -> bool:
    return condition.key.is_complete and condition.operator in ("=", "IS", *RANGES)


def filter_keys(conditions: Sequence[Comparison]) -> tuple[list[IndexKey], list[IndexKey]]:
    """Return the keys that a scan compares for equality, and those that it restricts to a range."""
    filters = [c for c in conditions if c.kind == "filter" and is_btree_condition(c)]
    equal = list(dict.fromkeys(c.key for c in filters if c.operator == "=" or c.operand == "NULL"))
    return equal, list(dict.fromkeys(c.key for c in filters if c.key not in equal))


def candidates(plan: Plan) -> list[Candidate]:
    found = []
    conditions = list(filter(is_btree_condition, comparisons(plan)))
    orders = list(orderings(plan))
    for alias, scan in plan.scans.items():
        own = [condition for condition in conditions if condition.alias == alias]
        equal, ranges = filter_keys(own)
        joins = [c.key for c in own if c.kind == "join"]
        options = (
            [[*equal, key] for key in ranges] + [equal] + [[c.key] for c in own] + [[key, *equal] for key in joins]
        )
        # A key that is tested for NULL does not keep the order of the keys after it, so the test becomes a predicate.
        null_tests = {c.key: f"{c.key.sql} IS {c.operand}" for c in own if (c.kind, c.operator) == ("filter", "IS")}
        fixed = [key for key in equal if key not in null_tests]
        for order in (_forward(keys) for owner, keys in orders if owner == alias):
            options += [order, [*fixed, *order], *([key, *order] for key in fixed + joins)]
            options += [[*fixed, *order, *ranges]] if fixed else []  # The index itself then filters by the ranges.
            if null_tests:
                found.append(btree(scan.table, [*fixed, *order], " AND ".join(sorted(null_tests.values()))))
        found += [btree(scan.table, keys) for keys in options if keys]
    return list(dict.fromkeys(found))


def btree(table: Table, keys: Iterable[IndexKey], predicate: str = "") -> Candidate:
    return Candidate(table, tuple(dict.fromkeys(keys))[:MAX_COLUMNS], predicate=predicate)


def _forward(keys: list[IndexKey]) -> list[IndexKey]:
    """An index can be read in both directions, so the first key is always ascending."""
    is_backward = keys[0].options.startswith("DESC")
    return [key._replace(options=_REVERSED[key.options]) for key in keys] if is_backward else keys
