"""Findings about missing, duplicate and unused indexes. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence

from matriarch.insights.history import DAY, HOUR, IndexUsage
from matriarch.insights.postgresql.advice.results import Advice
from matriarch.insights.postgresql.catalog import Index
from matriarch.insights.postgresql.conditions import CONSTANT
from matriarch.insights.postgresql.plans import Table
from matriarch.insights.postgresql.statements import keywords
from matriarch.insights.schema_changes import ADD_INDEX, DROP_INDEX
from matriarch.reports.insights import Basis, Finding, Severity, Value

UNUSED_SECONDS = 14 * DAY
WARNING_SAVED_MS = 1000
WARNING_CALLS = 10
MAX_COVER_RATIO = 2
MAX_EXTRA_BYTES_PER_SCAN = 16384

_HOW_IT_IS_BUILT = {
    "table": "Build it CONCURRENTLY, outside a transaction, so that writes continue.",
    "partitioned": "It is on the parent, so that later partitions get it, and blocks writes while it is built. "
    "To avoid that, first create the same index CONCURRENTLY on each partition; the statement then only attaches them.",
    "hypertable": "It is built outside a transaction, and blocks writes to one chunk at a time.",
}


def missing_indexes(advice: Sequence[Advice]) -> list[Finding]:
    """Return the findings with the greatest saving first."""
    by_saving = sorted(advice, key=lambda proposal: -sum(gain.saved_ms for gain in proposal.gains))
    return [_missing_index(proposal) for proposal in by_saving]


def _missing_index(advice: Advice) -> Finding:
    gains = list({gain.statement.id: gain for gain in advice.gains}.values())
    main = max(gains, key=lambda gain: gain.statement.day.total_ms)
    calls = sum(gain.statement.day.calls for gain in gains)
    saved_ms = sum(gain.saved_ms for gain in gains)
    evidence: dict[str, Value] = {
        "verified": main.cost_after is not None,
        "statements": len(gains),
        "calls": calls,
        "meanMs": round(main.statement.day.mean_ms, 2),
        "costBefore": round(main.cost_before, 2),
        "indexWrites": advice.index_writes,
    }
    index = advice.index
    caveats = list(advice.caveats)
    severity: Severity = "info"
    if main.cost_after is None:
        title = f"An index on {index} may avoid a scan of the table (unchecked)"
        caveats.append("The planner has not checked this advice: compare EXPLAIN (ANALYZE, BUFFERS) before and after.")
    else:
        evidence["costAfter"] = round(main.cost_after, 2)
        evidence |= {"sizeBytes": advice.size_bytes, "estimatedSavedMs": round(saved_ms)}
        title = f"An index on {index} cuts a query's cost by an estimated {min(main.share, 0.99):.0%}"
        if {"order", "limit", "offset"} <= keywords(main.statement.text):
            caveats.append("The estimate is for the first page. A large OFFSET can be slower through an index.")
    if advice.requires:
        evidence["requires"] = "; ".join(map(str, advice.requires))
        caveats.insert(0, f"First index {evidence['requires']}: alone, this index can slow another query down.")

    evidence["queryIds"] = ", ".join(gain.statement.id for gain in gains)
    basis: Basis = "unchecked" if main.cost_after is None else "estimated"
    query = main.statement.reference()
    sql = " ".join(_create_statements(advice))
    if advice.objection:
        title = f"An index on {index} fits a query, but is not advised"
        return Finding(
            "index-not-advised", severity, str(index), title, advice.objection, evidence, **query, basis=basis
        )
    if not all(key.is_complete for key in index.keys):
        fix = " ".join([f"Replace each {CONSTANT} with the query's own, which is not recorded: {sql}", *caveats])
        return Finding("unindexed-expression", severity, str(index), title, fix, evidence, **query, basis=basis)
    if advice.extension:
        caveats.append("Create the extension in an earlier migration.")
    fix = " ".join([ADD_INDEX, _HOW_IT_IS_BUILT[advice.table_kind], *caveats])
    halves_time = saved_ms >= sum(gain.statement.day.total_ms for gain in gains) / 2
    severity = "warning" if halves_time and saved_ms >= WARNING_SAVED_MS and calls >= WARNING_CALLS else "info"
    return Finding("missing-index", severity, str(index), title, fix, evidence, sql, **query, basis=basis)


def _create_statements(advice: Advice) -> list[str]:
    """PostgreSQL and TimescaleDB both refuse CONCURRENTLY on a parent."""
    verb = "CREATE INDEX CONCURRENTLY" if advice.table_kind == "table" else "CREATE INDEX"
    storage = "timescaledb.transaction_per_chunk" if advice.table_kind == "hypertable" else ""
    extension = [f"CREATE EXTENSION IF NOT EXISTS {advice.extension};"] if advice.extension else []
    return [*extension, f"{verb} ON {advice.index.table.sql} {advice.index.definition(storage)};"]


def _covers(wider: Index, index: Index) -> bool:
    """Return whether `wider` serves every query that `index` serves."""
    comparable = (
        wider.method == index.method and wider.expressions == index.expressions and wider.predicate == index.predicate
    )
    keys = wider.keys[: len(index.keys)] if index.method == "btree" else wider.keys
    return comparable and keys == index.keys and set(index.columns) <= set(wider.columns)


def _is_cheap_substitute(wider: Index, index: Index, used_elsewhere: Collection[str]) -> bool:
    """Return whether the scans of `index` would read little more through `wider`."""
    extra_bytes = wider.size_bytes - index.size_bytes
    if wider.columns == index.columns or wider.size_bytes <= index.size_bytes * MAX_COVER_RATIO:
        return True
    # The length of scans is known only on this instance.
    share_per_scan = 1 if index.oid in used_elsewhere else index.passes / max(index.scans, 1)
    return extra_bytes * share_per_scan <= MAX_EXTRA_BYTES_PER_SCAN


def _keep_order(index: Index) -> tuple[bool, int, int, int]:
    """Sort indexes that cannot be dropped first, then wide before narrow, then by OID."""
    return index.droppable, -len(index.keys), -len(index.columns), int(index.oid)


def find_duplicates(indexes: Sequence[Index], used_elsewhere: Collection[str] = ()) -> dict[Index, Index]:
    """Map each redundant index to one that covers it and is not redundant itself."""
    needed_indexes: dict[Table, list[Index]] = defaultdict(list)
    duplicates = {}
    for index in sorted(indexes, key=_keep_order):
        covers = (other for other in needed_indexes[index.table] if _covers(other, index))
        cover = next((other for other in covers if _is_cheap_substitute(other, index, used_elsewhere)), None)
        if cover and index.droppable:
            duplicates[index] = cover
        else:
            needed_indexes[index.table].append(index)
    return duplicates


def duplicate_indexes(database: str, indexes: Sequence[Index], others: Sequence[IndexUsage] | None) -> list[Finding]:
    """`others` is the usage on the other instances, or None if it is unknown."""
    used_elsewhere = {index.oid for index in indexes} if others is None else _used_oids(database, others)
    duplicates = find_duplicates(indexes, used_elsewhere)
    return [
        _drop_finding(
            "duplicate-index",
            database,
            index,
            f"The index {index.name} on {index.table} is covered by {cover.name}",
            f"Queries will use the other index. {DROP_INDEX}",
            {"coveredBy": cover.name, "coverBytes": cover.size_bytes, "scans": index.scans},
        )
        for index, cover in sorted(duplicates.items(), key=lambda pair: -pair[0].size_bytes)
    ]


def _used_oids(database: str, usages: Sequence[IndexUsage]) -> set[str]:
    oids = set()
    for usage in usages:
        for (index_database, oid), use in usage.indexes.items():
            if index_database == database and (use.scans or use.last_used):
                oids.add(oid)
    return oids


def current_usage(
    instance: str, standbys: Sequence[str], usage: Sequence[IndexUsage], now: float
) -> list[IndexUsage] | None:
    """Return the fresh usage of this instance, then that of each standby, or None if any is missing."""
    oldest_first = sorted(usage, key=lambda sample: sample.time)
    fresh = {sample.instance: sample for sample in oldest_first if now - sample.time <= HOUR}
    # The application name of an instance ends in its incarnation.
    usages = [fresh.get(instance), *(fresh.get(name) or fresh.get(name.rpartition("-")[0]) for name in standbys)]
    return [sample for sample in usages if sample] if all(usages) else None


def unused_indexes(
    database: str, indexes: Sequence[Index], current: Sequence[IndexUsage], usage: Sequence[IndexUsage], now: float
) -> list[Finding]:
    """Report the indexes that all `current` instances track, and that no instance in `usage` has scanned lately."""
    duplicates = find_duplicates(indexes)
    # Dropping both a duplicate and the index that covers it would leave their queries without any.
    spared = {*duplicates, *duplicates.values()}
    findings = []
    for index in sorted(indexes, key=lambda index: -index.size_bytes):
        key = (database, index.oid)
        if not index.droppable or index in spared or not all(key in sample.indexes for sample in current):
            continue
        uses = [sample.indexes[key] for sample in usage if key in sample.indexes]
        tracked_since = min(use.first_seen for use in uses)
        last_used = max(use.last_used for use in uses)
        idle_seconds = now - max(tracked_since, last_used)
        if idle_seconds >= UNUSED_SECONDS and index.scans in (0, current[0].indexes[key].scans):
            title = f"No instance has used the index {index.name} on {index.table} for {idle_seconds // DAY:.0f} days"
            fix = f"Check that no rare job, such as a monthly report, needs it. {DROP_INDEX}"
            evidence: dict[str, Value] = {"unusedSeconds": round(idle_seconds), "instances": len(current)}
            findings.append(_drop_finding("unused-index", database, index, title, fix, evidence))
    return findings


def _drop_finding(kind: str, database: str, index: Index, title: str, fix: str, evidence: dict[str, Value]) -> Finding:
    name = Table(index.table.schema, index.name)
    evidence = {"table": str(index.table), "sizeBytes": index.size_bytes, **evidence}
    # An index that was created by hand is missing in the other databases on which the migration runs.
    sql = f"DROP INDEX CONCURRENTLY IF EXISTS {name.sql};"
    return Finding(kind, "info", str(name), title, fix, evidence, sql, database)
