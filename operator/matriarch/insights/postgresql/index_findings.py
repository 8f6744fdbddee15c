"""Findings about missing, duplicate and unused indexes. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from matriarch.common.insights import Finding, Value
from matriarch.insights.history import DAY, HOUR, IndexUsage
from matriarch.insights.postgresql.advisor import Advice
from matriarch.insights.postgresql.catalog import Index
from matriarch.insights.postgresql.plans import Table

UNUSED_SECONDS = 14 * DAY
WARNING_SAVED_MS = 1000
WARNING_CALLS = 10


def missing_indexes(advice: Sequence[Advice]) -> list[Finding]:
    """Return the findings with the greatest saving first."""
    return [_missing_index(one) for one in sorted(advice, key=lambda one: -sum(gain.saved_ms for gain in one.gains))]


def _missing_index(advice: Advice) -> Finding:
    gains = list({gain.statement.id: gain for gain in advice.gains}.values())
    main = max(gains, key=lambda gain: gain.statement.day.total_ms)
    calls, saved_ms = sum(gain.statement.day.calls for gain in gains), sum(gain.saved_ms for gain in gains)
    evidence: dict[str, Value] = {
        "verified": main.cost_after is not None,
        "statements": len(gains),
        "calls": calls,
        "meanMs": round(main.statement.day.mean_ms, 2),
        "costBefore": main.cost_before,
    }
    subject = f"{advice.index.table} ({advice.index.columns})"
    if main.cost_after is None:
        title = f"An index on {subject} may avoid a full table scan (unverified)"
    else:
        evidence |= {"costAfter": main.cost_after, "sizeBytes": advice.size_bytes, "estimatedSavedMs": round(saved_ms)}
        title = f"An index on {subject} cuts a query's cost by {min(1 - main.cost_after / main.cost_before, 0.99):.0%}"
    halves_time = saved_ms >= sum(gain.statement.day.total_ms for gain in gains) / 2
    return Finding(
        "missing-index",
        "warning" if halves_time and saved_ms >= WARNING_SAVED_MS and calls >= WARNING_CALLS else "info",
        subject,
        title,
        "Create the index outside a transaction, and add it to your migrations. Each index slows writes a little.",
        evidence,
        f"CREATE INDEX CONCURRENTLY ON {advice.index.target};",
        **main.statement.reference(),
    )


def _covers(wider: Index, index: Index) -> bool:
    """Return whether `wider` serves every query that `index` serves."""
    comparable = (wider.method, wider.expressions, wider.predicate) == (
        index.method,
        index.expressions,
        index.predicate,
    )
    keys = wider.keys[: len(index.keys)] if index.method == "btree" else wider.keys
    return comparable and keys == index.keys and set(index.columns) <= set(wider.columns)


def find_duplicates(indexes: Sequence[Index]) -> dict[Index, Index]:
    """Map each redundant index to one that covers it and is not redundant itself."""
    kept: dict[Table, list[Index]] = defaultdict(list)
    duplicates = {}
    for index in sorted(indexes, key=lambda one: (one.droppable, -len(one.keys), -len(one.columns), int(one.oid))):
        cover = next((other for other in kept[index.table] if _covers(other, index)), None)
        if cover and index.droppable:
            duplicates[index] = cover
        else:
            kept[index.table].append(index)
    return duplicates


def duplicate_indexes(database: str, indexes: Sequence[Index]) -> list[Finding]:
    return [
        _drop_finding(
            "duplicate-index",
            database,
            index,
            f"The index {index.name} on {index.table} is covered by {cover.name}",
            "Drop it, and remove it from your migrations. Queries will use the other index.",
            {"coveredBy": cover.name},
        )
        for index, cover in sorted(find_duplicates(indexes).items(), key=lambda pair: -pair[0].size_bytes)
    ]


def current_usage(
    instance: str, standbys: Sequence[str], usage: Sequence[IndexUsage], now: float
) -> list[IndexUsage] | None:
    """Return the fresh usage of this instance, then that of each standby, or None if any is missing."""
    fresh = {one.instance: one for one in sorted(usage, key=lambda one: one.time) if now - one.time <= HOUR}
    # The application name of an instance ends in its incarnation.
    found = [fresh.get(instance), *(fresh.get(name) or fresh.get(name.rpartition("-")[0]) for name in standbys)]
    return [one for one in found if one] if all(found) else None


def unused_indexes(
    database: str, indexes: Sequence[Index], current: Sequence[IndexUsage], usage: Sequence[IndexUsage], now: float
) -> list[Finding]:
    """Report the indexes that all `current` instances track, and that no instance in `usage` has scanned lately."""
    duplicates = find_duplicates(indexes)
    # Dropping both a duplicate and the index that covers it would leave their queries without any.
    spared = {*duplicates, *duplicates.values()}
    findings = []
    for index in sorted(indexes, key=lambda one: -one.size_bytes):
        key = (database, index.oid)
        if not index.droppable or index in spared or not all(key in one.indexes for one in current):
            continue
        uses = [one.indexes[key] for one in usage if key in one.indexes]
        idle_seconds = now - max(min(use.first_seen for use in uses), *(use.last_used for use in uses))
        if idle_seconds >= UNUSED_SECONDS and index.scans in (0, current[0].indexes[key].scans):
            title = f"No instance has used the index {index.name} on {index.table} for {idle_seconds // DAY:.0f} days"
            fix = "Drop it, unless a rare job such as a monthly report needs it, and remove it from your migrations."
            evidence: dict[str, Value] = {"unusedSeconds": round(idle_seconds), "instances": len(current)}
            findings.append(_drop_finding("unused-index", database, index, title, fix, evidence))
    return findings


def _drop_finding(kind: str, database: str, index: Index, title: str, fix: str, evidence: dict[str, Value]) -> Finding:
    name = Table(index.table.schema, index.name)
    evidence = {"table": str(index.table), "sizeBytes": index.size_bytes, **evidence}
    return Finding(kind, "info", str(name), title, fix, evidence, f"DROP INDEX CONCURRENTLY {name.sql};", database)
