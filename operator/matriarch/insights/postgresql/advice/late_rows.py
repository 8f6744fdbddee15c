"""Cost a plan for the case that matching rows come late, or not at all. Pure.

Below a LIMIT, the planner assumes that the rows which pass a filter are spread evenly, so that the scan stops early.
In a job queue they are at the far end. An index that supplies only the order then visits the table once per row, which
is far worse than a sequential scan.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from matriarch.insights.postgresql.plans import Node, Plan

COST_PER_BLOCK = 4
HARMLESS_COST = 100
_JOINS = ("Nested Loop", "Hash Join", "Merge Join")


class CautiousCost(NamedTuple):
    cost: float
    risky_indexes: set[str]
    """The new indexes through which the plan may read more than the whole table."""


def cautious_cost(plan: Plan, measured_blocks: float, new_indexes: Collection[str] = ()) -> CautiousCost:
    """Charge each filtered scan below a LIMIT in full. The measured blocks bound the scans that exist today."""
    cost = plan.cost
    risky = set()
    for limit in (node for node in plan.nodes() if node["Node Type"] == "Limit"):
        for source in _inputs(limit):
            scans = list(_filtered_scans(plan, source, is_filtered=False))
            new = [scan for scan in scans if new_indexes and Plan(scan).index_names() & set(new_indexes)]
            remainder = max(source["Total Cost"] - limit["Total Cost"], 0) if scans else 0
            cost += remainder if new else min(remainder, measured_blocks * COST_PER_BLOCK)
            # A bitmap scan has no index name of its own, and reads no block twice.
            walks = [scan for scan in new if scan.get("Index Name") in new_indexes]
            pages = sum(plan.relation(scan).pages for scan in walks)
            is_unbounded = any("Index Cond" not in scan for scan in walks)
            if sum(scan["Total Cost"] for scan in walks) > max(0 if is_unbounded else pages, HARMLESS_COST):
                risky |= {scan["Index Name"] for scan in walks}
    return CautiousCost(cost, risky)


def _inputs(node: Node) -> list[Node]:
    return [child for child in node.get("Plans", ()) if child["Parent Relationship"] not in ("InitPlan", "SubPlan")]


def _filtered_scans(plan: Plan, node: Node, *, is_filtered: bool) -> Iterator[Node]:
    """Yield the scans that a LIMIT above `node` can stop, and some of whose rows are discarded on the way."""
    kind = node["Node Type"]
    inputs = _inputs(node)
    if kind in ("Sort", "Hash", "Limit") or (kind == "Aggregate" and node["Strategy"] != "Sorted"):
        return
    is_filtered = is_filtered or "Filter" in node or (kind in _JOINS and _discards_rows(node))
    if "Relation Name" in node and kind != "Custom Scan":
        if is_filtered:
            yield node
        return
    if kind == "CTE Scan":  # Only one level is followed, because nested CTEs can share a name.
        named = (subplan for subplan in plan.nodes() if subplan.get("Subplan Name") == f"CTE {node['CTE Name']}")
        inputs = [subplan for subplan in named if not Plan(subplan).has("CTE Scan")]
    for child in inputs[:1] if kind == "Nested Loop" else inputs:
        yield from _filtered_scans(plan, child, is_filtered=is_filtered)


def _discards_rows(join: Node) -> bool:
    """An inner join along a foreign key keeps every row, unless the other table has a condition."""
    if join["Join Type"] != "Inner":
        return join["Join Type"] not in ("Left", "Full")
    outer, inner = _inputs(join)
    return join["Plan Rows"] < outer["Plan Rows"] * 0.9 or any("Filter" in node for node in Plan(inner).nodes())
