from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.insights.history import DAY, Counters, IndexUsage, IndexUse
from matriarch.insights.postgresql.catalog import Index
from matriarch.insights.postgresql.index_findings import find_duplicates, unused_indexes
from matriarch.insights.postgresql.plans import Table
from matriarch.insights.postgresql.query_findings import query_findings
from matriarch.insights.postgresql.statements import Statement

NOW = 100 * DAY
SELECT = "SELECT a FROM t WHERE b = $1"
ON_A = Index(Table("public", "t"), "1", "on_a", ("a",), ("asc",))
ON_A_B = Index(ON_A.table, "2", "on_a_b", ("a", "b"), ("asc", "asc"))


def counters(calls: int, mean_ms: float, rows: int = 1, blocks: int = 3) -> Counters:
    return Counters(calls, calls * mean_ms, calls * rows, calls * blocks)


@pytest.mark.parametrize(
    ("text", "recent", "previous", "expected"),
    [
        (SELECT, counters(10**6, 0.1), counters(10**6, 0.01), []),
        (SELECT, counters(1, 5000), None, [("slow-query", "info")]),
        (SELECT, counters(3, 1000), None, [("slow-query", "warning")]),
        ("VACUUM t", counters(3, 5000), None, []),
        (SELECT, counters(20, 30, blocks=900), counters(20, 1), [("query-regression", "warning")]),
        (SELECT, counters(20, 30), counters(20, 1), [("query-regression", "info")]),
        (SELECT, counters(20, 30), counters(2, 1), []),
        (SELECT, counters(5, 9, rows=10_000), None, [("unbounded-result", "warning")]),
        (f"{SELECT} LIMIT $2", counters(5, 9, rows=10_000), None, []),
        ("WITH x AS (SELECT $1) DELETE FROM t", counters(5, 9, rows=10_000), None, []),
    ],
)
def test_query_thresholds(
    text: str, recent: Counters, previous: Counters | None, expected: list[tuple[str, str]]
) -> None:
    findings = query_findings([Statement("app", "1", "app", text, recent, recent, previous)], [])
    assert [(finding.id, finding.severity) for finding in findings] == expected


@pytest.mark.parametrize(
    ("index", "other", "redundant"),
    [
        (ON_A, ON_A_B, ["on_a"]),
        (ON_A, replace(ON_A, oid="2", name="copy"), ["copy"]),
        (ON_A, replace(ON_A, oid="2", name="unique", droppable=False), ["on_a"]),
        (replace(ON_A, droppable=False), ON_A_B, []),
        (ON_A, replace(ON_A_B, columns=("b", "a")), []),
        (ON_A, replace(ON_A_B, predicate="partial"), []),
        (ON_A, replace(ON_A_B, key_options=("pattern", "asc")), []),
        (replace(ON_A, columns=("a", "included")), ON_A_B, []),
    ],
)
def test_duplicate_indexes(index: Index, other: Index, redundant: list[str]) -> None:
    assert [duplicate.name for duplicate in find_duplicates([index, other])] == redundant


@pytest.mark.parametrize(
    ("index", "first_seen", "used_on_former_primary", "is_unused"),
    [
        (ON_A, NOW - 14 * DAY, 0, True),
        (ON_A, NOW - 13 * DAY, 0, False),
        (ON_A, NOW - 30 * DAY, NOW - 5 * DAY, False),
        (replace(ON_A, scans=1), NOW - 30 * DAY, 0, False),
        (replace(ON_A, droppable=False), NOW - 30 * DAY, 0, False),
    ],
)
def test_unused_indexes(index: Index, first_seen: float, used_on_former_primary: float, is_unused: bool) -> None:
    current = IndexUsage("b", NOW, {("app", "1"): IndexUse(0, first_seen, 0)})
    former = IndexUsage("a", NOW - DAY, {("app", "1"): IndexUse(0, first_seen, used_on_former_primary)})
    assert bool(unused_indexes("app", [index], [current], [current, former], NOW)) == is_unused


def test_slow_queries_on_one_table_have_different_titles() -> None:
    slow = counters(3, 500)
    texts = (SELECT, f"{SELECT} AND c", "DELETE FROM t")
    findings = query_findings([Statement("app", str(n), "app", text, slow, slow) for n, text in enumerate(texts)], [])
    assert len({finding.title for finding in findings}) == len(texts)
