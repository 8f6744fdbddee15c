"""Derive the B-tree indexes that could help a statement from the conditions and sort keys of its plan. Pure.

PostgreSQL prints a plan's expressions in a regular form: with views expanded, every column qualified and quoted, and
every operation in parentheses. That makes a SQL parser unnecessary. The advisor tests each candidate.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

from matriarch.insights.postgresql.plans import CONDITIONS, Plan, Table
from matriarch.insights.redact import tokenize

MAX_COLUMNS = 4

_NAME = r'"(?:[^"]|"")+"|[a-z_][a-z0-9_]*'
_COLUMN = rf"\(?(?P<alias>{_NAME})\.(?P<column>{_NAME})(?:\)::(?:text|bpchar))?"
_PLAIN = re.compile(_COLUMN)
_CASE_FOLDED = re.compile(rf"(?P<function>lower|upper)\({_COLUMN}\)")
_MIRRORED = {"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
_REVERSED = {"": "DESC", "DESC": "", "NULLS FIRST": "DESC NULLS LAST", "DESC NULLS LAST": "NULLS FIRST"}


class IndexKey(NamedTuple):
    column: str
    """As PostgreSQL quotes it."""
    function: str = ""
    order: str = ""

    @property
    def sql(self) -> str:
        return f"{f'{self.function}({self.column})' if self.function else self.column} {self.order}".strip()


class Candidate(NamedTuple):
    table: Table
    keys: tuple[IndexKey, ...]

    @property
    def columns(self) -> str:
        return ", ".join(key.sql for key in self.keys)

    @property
    def target(self) -> str:
        """Return the part of CREATE INDEX that follows ON."""
        return f"{self.table.sql} ({self.columns})"

    def is_prefix_of(self, other: Candidate) -> bool:
        return self != other and self.table == other.table and other.keys[: len(self.keys)] == self.keys


class Comparison(NamedTuple):
    """A condition on one column of a scan."""

    alias: str
    key: IndexKey
    operator: str
    operand: str
    kind: Literal["filter", "alternative", "join"]
    """An alternative is a branch of an OR."""


def unquote(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def comparisons(plan: Plan) -> list[Comparison]:
    conditions = (node[label] for node in plan.nodes() for label in CONDITIONS if label in node)
    scans = plan.scans()
    return [found for condition in conditions for found in _parse(condition, "filter") if found.alias in scans]


def candidates(plan: Plan) -> list[Candidate]:
    """Return the candidates. For each table, the one that covers most of its filter comes first."""
    found = []
    conditions = comparisons(plan)
    for alias, (table, _) in plan.scans().items():
        own = [condition for condition in conditions if condition.alias == alias]
        equal = [c.key for c in own if c.kind == "filter" and c.operator in ("=", "IS")]
        ranges = [c.key for c in own if c.kind == "filter" and c.key not in equal]
        joins = [c.key for c in own if c.kind == "join"]
        options = (
            [[*equal, key] for key in ranges] + [equal] + [[c.key] for c in own] + [[key, *equal] for key in joins]
        )
        for order in _orderings(plan, alias):
            options += [order, [*equal, *order], *([key, *order] for key in equal + joins)]
        found += [Candidate(table, tuple(dict.fromkeys(keys))[:MAX_COLUMNS]) for keys in options if keys]
    return list(dict.fromkeys(found))


def _orderings(plan: Plan, alias: str) -> Iterator[list[IndexKey]]:
    """Yield the sorts that an index on this table could replace. That pays off only below a LIMIT."""
    for node in plan.nodes() if plan.has("Limit") else ():
        keys = []
        for expression, *words in map(_split, node.get("Sort Key", ())):
            parsed, order = _parse_key(_unwrap(expression)), " ".join(words)
            if not parsed or parsed[0] != alias or order not in _REVERSED:
                break
            keys.append(parsed[1]._replace(order=order))
        if keys:
            backward = keys[0].order.startswith("DESC")  # An index can be read in both directions.
            yield [key._replace(order=_REVERSED[key.order]) for key in keys] if backward else keys


def _parse(condition: str, kind: Literal["filter", "alternative"]) -> Iterator[Comparison]:
    parts = _split(_unwrap(condition))
    if "AND" in parts or "OR" in parts:
        for part in parts:
            yield from _parse(part, "alternative" if "OR" in parts else kind) if part.startswith("(") else ()
    elif parts[1:] == ["IS", "NULL"] and (column := _parse_key(parts[0])):
        yield Comparison(*column, "IS", "NULL", kind)
    elif position := next((index for index, part in enumerate(parts) if part in _MIRRORED), 0):
        left, operator, right = " ".join(parts[:position]), parts[position], " ".join(parts[position + 1 :])
        for side, relation, operand in ((left, operator, right), (right, _MIRRORED[operator], left)):
            column, other = _parse_key(side), _parse_key(operand)
            if column and not (other and other[0] == column[0]):
                yield Comparison(*column, relation, operand, "join" if other else kind)


def _parse_key(expression: str) -> tuple[str, IndexKey] | None:
    match = _PLAIN.fullmatch(expression) or _CASE_FOLDED.fullmatch(expression)
    return (
        (unquote(match["alias"]), IndexKey(match["column"], match.groupdict().get("function", ""))) if match else None
    )


def _unwrap(expression: str) -> str:
    return expression[1:-1] if expression.startswith("(") and expression.endswith(")") else expression


def _split(expression: str) -> list[str]:
    """Split at the spaces that are outside of parentheses, brackets and quotes."""
    parts, depth = [""], 0
    for kind, text in tokenize(expression):
        depth += (text in ("(", "[")) - (text in (")", "]"))
        if kind == "space" and depth == 0:
            parts.append("")
        else:
            parts[-1] += text
    return parts
