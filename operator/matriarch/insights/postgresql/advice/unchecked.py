"""Advise from the shape of a condition, where the planner cannot compare plans. Pure.

hypopg has no GIN or HNSW indexes, and is not available on every server. An expression whose constants were normalized
away cannot be indexed at all, so its advice is a template. Nothing here proposes a B-tree for an order.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from matriarch.insights.postgresql.advice.candidates import FAILING_EXPRESSION, Candidate, btree, filter_keys
from matriarch.insights.postgresql.advice.probes import MIN_BLOCKS_PER_CALL, Probe
from matriarch.insights.postgresql.advice.results import Advice, Gain
from matriarch.insights.postgresql.catalog import Catalog, Index
from matriarch.insights.postgresql.conditions import (
    CONSTANT,
    RANGES,
    Comparison,
    IndexKey,
    comparisons,
    distances,
    orderings,
)
from matriarch.insights.postgresql.plans import Column, Scan, Table
from matriarch.postgres.sql import literal
from matriarch.sql.tokens import tokenize

MAX_SELECTIVITY = 0.05
MIN_ROWS = 1000
MANY_BLOCKS = 200

_TEXT_TYPES = {"text", "varchar"}
_DISTANCES = {"<->": "l2", "<=>": "cosine", "<#>": "ip", "<+>": "l1"}
_HNSW_DIMENSIONS = {"vector": 2000, "halfvec": 4000}
_IMMUTABLE_WORDS = {"lower", "upper", "text", "to_tsvector"}
_CONFIGURATION = re.compile(rf"to_tsvector\(\(*{CONSTANT}(?:\)?::\w+)*, ")


class _Search(NamedTuple):
    method: str
    key: IndexKey
    operator_classes: str
    """A pattern for the operator classes with which an existing index serves the same search."""
    caveat: str = ""
    extension: str = ""


def filter_advice(probe: Probe, catalog: Catalog) -> Iterator[Advice]:
    """Advise a B-tree for each scan that reads much and keeps few rows."""
    conditions = comparisons(probe.plan)
    for alias, scan in probe.plan.scans.items():
        indexable = [c for c in conditions if c.alias == alias and (c.key.is_column or _is_case_folded(c.key, scan))]
        equal, ranges = filter_keys(indexable)
        indexed = [*equal, *ranges[:1]]
        if any(c.alias != alias or c.key not in indexed for c in conditions):
            # The index must not supply the order, or the query would walk it and filter the rows.
            ordered = {keys[0].expression for owner, keys in orderings(probe.plan) if owner == alias}
            ranges = [key for key in ranges if key.expression not in ordered]
        index = btree(scan.table, [*equal, *ranges[:1]])
        is_selective = sum(node["Plan Rows"] for node in scan.nodes) <= scan.rows * MAX_SELECTIVITY
        is_unindexed = (scan.is_sequential or probe.plan.needs_session) and not index.is_covered(catalog.indexes)
        if index.keys and is_selective and is_unindexed and _reads_much(probe, scan):
            yield Advice(index, [Gain(probe.statement, probe.cost)])


def search_advice(probe: Probe, catalog: Catalog, columns: Mapping[Table, Mapping[str, Column]]) -> Iterator[Advice]:
    """Advise on patterns, containment, full-text search, nearest neighbors, and expressions with constants."""
    for condition in (*comparisons(probe.plan), *distances(probe.plan)):
        scan = probe.plan.scans[condition.alias]
        types = [columns[scan.table].get(name, Column("")) for name in condition.key.columns]
        if condition.kind == "join" or not _reads_much(probe, scan):
            continue
        choose_search = _nearest if condition.kind == "ordering" else _search
        search = choose_search(condition, types, catalog)
        if not search or any(index.table == scan.table and _serves(index, search) for index in catalog.indexes):
            continue
        objection = ""
        if scan.row_security and condition.kind != "ordering":
            objection = (
                "Under row security, PostgreSQL uses no index for this condition, because it is not leakproof. "
                "Narrow the query by an indexed column."
            )
        candidate = Candidate(scan.table, (search.key,), search.method)
        yield Advice(
            candidate,
            [Gain(probe.statement, probe.cost)],
            caveats=tuple(filter(None, (search.caveat, FAILING_EXPRESSION if candidate.can_fail else ""))),
            objection=objection,
            extension="" if search.extension in catalog.extensions else search.extension,
        )


def merge(advice: Sequence[Advice]) -> list[Advice]:
    """Combine the advice for equal indexes, and leave out an index that a wider one starts with."""
    merged: dict[Candidate, Advice] = {}
    for proposal in advice:
        earlier = merged[proposal.index].gains if proposal.index in merged else ()
        merged[proposal.index] = replace(proposal, gains=[*earlier, *proposal.gains])
    return [proposal for proposal in merged.values() if not any(map(proposal.index.is_prefix_of, merged))]


def _is_case_folded(key: IndexKey, scan: Scan) -> bool:
    return key.expression.startswith(("lower(", "upper(")) and not scan.row_security


def _reads_much(probe: Probe, scan: Scan) -> bool:
    """Return whether the measured blocks confirm the scan, and the statement returns a small part of the table."""
    statement = probe.statement
    if scan.rows < MIN_ROWS or statement.day.rows_per_call > scan.rows * MAX_SELECTIVITY:
        return False
    if scan.is_sequential:  # Real parameters may prune all partitions but one.
        return statement.blocks_per_call >= max(scan.pages / len(scan.relations) / 2, MIN_BLOCKS_PER_CALL)
    is_wide = probe.plan.needs_session or sum(node["Total Cost"] for node in scan.nodes) >= MANY_BLOCKS
    return is_wide and statement.blocks_per_call >= MANY_BLOCKS


def _search(condition: Comparison, columns: Sequence[Column], catalog: Catalog) -> _Search | None:
    key = condition.key
    operator = condition.operator
    types = {column.type for column in columns}
    if operator in ("=", *RANGES):
        # Most functions of a timestamptz depend on the time zone, and cannot be indexed.
        return None if key.is_complete or "timestamptz" in types else _Search("btree", key, "")
    if operator == "@@" and types <= _TEXT_TYPES and _CONFIGURATION.search(key.expression):
        configuration = literal(catalog.text_search_configuration)
        named = key._replace(expression=_CONFIGURATION.sub(lambda _: f"to_tsvector({configuration}, ", key.expression))
        caveat = (
            f"{configuration} is the database's default text search configuration. Use the one that the query names."
        )
        return _Search("gin", named, "tsvector", caveat) if _can_be_indexed(named) else None
    if operator == "@@" and types <= _TEXT_TYPES and "to_tsvector(" in key.expression:
        named = key._replace(expression=key.expression.replace("to_tsvector(", f"to_tsvector({CONSTANT}, "))
        return _Search("gin", named, "tsvector", "The query must name the same text search configuration.")
    if not _can_be_indexed(key):
        return None
    if operator in ("~~", "~~*", "~", "~*", "%") and (types <= _TEXT_TYPES or not key.is_complete):
        caveat = "A trigram index needs three consecutive characters in the pattern."
        if operator == "~~":
            caveat += " If every pattern is a prefix, a B-tree with text_pattern_ops is smaller and faster."
        options = _qualified(catalog, "pg_trgm", "gin_trgm_ops")
        return _Search("gin", key._replace(options=options), "trgm", caveat, "pg_trgm")
    if operator == "@@" and types == {"tsvector"}:
        return _Search("gin", key, "tsvector")
    if types == {"jsonb"} and operator in ("@>", "@?", "@@"):
        return _Search("gin", key._replace(options="jsonb_path_ops"), "jsonb")
    if types == {"jsonb"} and operator in ("?", "?|", "?&"):
        return _Search("gin", key, "jsonb_ops")
    if types == {"array"} and operator in ("@>", "&&") and key.is_column:
        return _Search("gin", key, "array|int")
    return None


def _nearest(condition: Comparison, columns: Sequence[Column], catalog: Catalog) -> _Search | None:
    column = columns[0]
    distance = _DISTANCES.get(condition.operator)
    if not distance or not condition.key.is_column or not 0 < column.modifier <= _HNSW_DIMENSIONS.get(column.type, 0):
        return None
    name = f"{column.type}_{distance}_ops"
    caveat = (
        "HNSW makes the result approximate. With a filter, or a LIMIT above hnsw.ef_search, the query can return "
        "fewer rows unless hnsw.iterative_scan is set."
    )
    return _Search("hnsw", condition.key._replace(options=_qualified(catalog, "vector", name)), name, caveat)


def _can_be_indexed(key: IndexKey) -> bool:
    """A statement must be known to run. A template is left to the user."""
    words = {text for kind, text in tokenize(key.expression) if kind in ("word", "name")}
    return not key.is_complete or words <= _IMMUTABLE_WORDS | set(key.columns)


def _qualified(catalog: Catalog, extension: str, name: str) -> str:
    return f"{catalog.extensions[extension]}.{name}" if extension in catalog.extensions else name


def _serves(index: Index, search: _Search) -> bool:
    key = search.key
    if (index.method == "btree") != (search.method == "btree"):
        return False
    for column, operator_class in zip(index.columns, index.operator_classes, strict=False):
        if key.is_column:
            has_key = column == key.expression
        else:  # An expression has no column name.
            has_key = not column and set(key.columns) <= set(index.referenced_columns)
        if has_key and re.search(search.operator_classes, operator_class):
            return True
    return False
