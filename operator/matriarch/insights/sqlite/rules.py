"""Decide which facts about a SQLite database need attention. Pure."""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from matriarch.insights.redact import redact
from matriarch.insights.schema_changes import ADD_INDEX
from matriarch.insights.sqlite.advisor import Advice, Rejection
from matriarch.insights.sqlite.collectors import MAX_COUNTED_ROWS, ForeignKey, Pages, Violation
from matriarch.insights.sqlite.plans import Candidate
from matriarch.postgres.sql import quote
from matriarch.reports.insights import Finding, Value

MIB = 1 << 20
FREE_BYTES = 16 * MIB
FREE_SHARE = 0.25
WAL_BYTES = 64 * MIB  # SQLite checkpoints at about 4 MiB, and Litestream later.
LARGE_TABLE_ROWS = 1000
FEW_PARENTS = 20

RowCounts = Mapping[str, int | None]


def free_pages(name: str, pages: Pages) -> Iterator[Finding]:
    if pages.free * pages.size >= FREE_BYTES and pages.free >= pages.total * FREE_SHARE:
        yield Finding(
            id="free-pages",
            severity="warning" if pages.free * 2 >= pages.total else "info",
            subject=name,
            title=f"{pages.free / pages.total:.0%} of {name} is free pages",
            fix="New rows will reuse the space. VACUUM releases it, but blocks writers and needs space for a copy.",
            evidence={"sizeBytes": pages.total * pages.size, "freeBytes": pages.free * pages.size},
            sql="VACUUM;",
        )


def large_wal(name: str, wal_bytes: int) -> Iterator[Finding]:
    if wal_bytes >= WAL_BYTES:
        yield Finding(
            id="large-wal",
            severity="warning",
            subject=f"{name}-wal",
            title=f"The WAL file of {name} has grown to {wal_bytes // MIB} MiB",
            fix="A long read transaction or one large write lets it grow. End long transactions, run a checkpoint, and "
            "set PRAGMA journal_size_limit. Do not delete the file: it holds committed data.",
            evidence={"walBytes": wal_bytes},
            sql="PRAGMA wal_checkpoint(TRUNCATE);",
        )


def foreign_key_violations(violations: Iterable[Violation]) -> Iterator[Finding]:
    for violation in violations:
        yield Finding(
            id="foreign-key-violation",
            severity="warning",
            subject=f"{violation.table} -> {violation.parent}",
            title=f"Rows of {violation.table} refer to missing rows of {violation.parent}",
            fix="List the rows with this statement, then correct or delete them. Every connection that writes needs "
            "PRAGMA foreign_keys = ON.",
            evidence={"rows": violation.rows},
            sql=f"PRAGMA foreign_key_check({quote(violation.table)});",
        )


def unindexed_foreign_keys(keys: Iterable[ForeignKey], rows: RowCounts, names: Collection[str]) -> Iterator[Finding]:
    """These are hints, because only the workload shows whether the index is worth its cost."""
    for key in keys:
        # An index on a key with few values saves little, and without statistics SQLite prefers it to better ones.
        if (rows.get(key.table) or 0) >= LARGE_TABLE_ROWS and (rows.get(key.parent) or FEW_PARENTS) < FEW_PARENTS:
            continue
        index = Candidate.on(key.table, key.columns)
        yield Finding(
            id="unindexed-foreign-key",
            severity="info",
            subject=str(index),
            title=f"The foreign key {index} has no index",
            fix=f"It needs one if you look rows up by this key, or delete rows of {key.parent}. Each such statement "
            f"scans {key.table}. {ADD_INDEX}",
            evidence={"parent": key.parent, **_row_evidence(rows.get(key.table))},
            sql=index.create_sql(_unused_name(index, names)),
        )


def plan_findings(advice: Iterable[Advice], rows: RowCounts, names: Collection[str]) -> Iterator[Finding]:
    """Report the advised indexes, and the scans and sorts that remain. `names` are those in use, in lower case."""
    taken = set(names)
    for result in advice:
        name = f"statement {result.number}"
        query = redact(result.statement)
        plan = "\n".join(result.plan)
        if result.error is not None:
            yield Finding(
                id="statement-not-planned",
                severity="warning",
                subject=name,
                title=f"Statement {result.number} cannot be planned: {result.error}",
                fix="Correct or remove it. End each statement with a semicolon. The application's own functions are "
                "not available here.",
                query=query,
            )
        for index in result.indexes:
            index_name = _unused_name(index, taken)
            taken.add(index_name.lower())
            yield _missing_index(result, index, index_name, rows.get(index.table))
        if result.rejection:
            yield _index_not_advised(result, result.rejection, rows.get(result.rejection.index.table))
            continue
        for table in result.scanned_tables:
            yield Finding(
                id="full-scan",
                severity="info",
                subject=f"{table} in {name}",
                title=f"Statement {result.number} reads all of {table}, and no plain index avoids that",
                fix="Add a selective condition. A function of a column needs an expression index, and a search within "
                "text needs FTS5.",
                evidence={"statement": result.number, **_row_evidence(rows.get(table))},
                query=query,
                plan=plan,
            )
        if result.sorts:
            yield Finding(
                id="temporary-sort",
                severity="info",
                subject=name,
                title=f"Statement {result.number} sorts in a temporary B-tree, and no plain index avoids that",
                fix="This matters only for many rows. Filter first, or order by columns of the table that is filtered.",
                evidence={"statement": result.number},
                query=query,
                plan=plan,
            )


def _missing_index(advice: Advice, index: Candidate, index_name: str, rows: int | None) -> Finding:
    before, after = advice.steps
    avoided = "a full scan" if advice.avoids_scan else "a sort"
    others = ", ".join(str(other) for other in advice.indexes if other != index)
    return Finding(
        id="missing-index",
        severity="warning" if advice.avoids_scan and (rows or 0) >= LARGE_TABLE_ROWS else "info",
        subject=str(index),
        title=f"An index on {index} avoids {avoided} in statement {advice.number}",
        fix=f"{ADD_INDEX} It was measured together with {others}." if others else ADD_INDEX,
        evidence={"statement": advice.number, **_row_evidence(rows), "stepsBefore": before, "stepsAfter": after},
        sql=index.create_sql(index_name),
        query=redact(advice.statement),
        plan=f"before: {'; '.join(advice.plan)}\nafter:  {'; '.join(advice.plan_after)}",
        basis="estimated",
    )


def _index_not_advised(advice: Advice, rejection: Rejection, rows: int | None) -> Finding:
    evidence: dict[str, Value] = {"statement": advice.number, **_row_evidence(rows)}
    change = rejection.change
    if change is None:
        cause = "The statement failed with values from the table. Replace its parameters with typical values."
    elif change.is_harmful:
        cause = f"Statement {change.number} would do more work with it."
        evidence["slowerStatement"] = change.number
    elif (rows or 0) < LARGE_TABLE_ROWS:
        cause = "The table is too small to show a gain. If it is larger in production, analyze a copy of that database."
    else:
        cause = "It does not halve the statement's work on this data. Add a more selective condition, or a LIMIT."
    if change is not None:
        evidence["stepsBefore"], evidence["stepsAfter"] = change.typical
    return Finding(
        id="index-not-advised",
        severity="info",
        subject=f"{rejection.index} in statement {advice.number}",
        title=f"An index on {rejection.index} fits statement {advice.number}, but is not advised",
        fix=cause,
        evidence=evidence,
        query=redact(advice.statement),
        plan="\n".join(advice.plan),
    )


def _row_evidence(rows: int | None) -> dict[str, Value]:
    return {"minimumRows" if rows == MAX_COUNTED_ROWS else "rows": rows}


def _unused_name(index: Candidate, taken: Collection[str]) -> str:
    """Name the index as Prisma does. A partial index, or one in another order, may already have that name."""
    stem = re.sub(r"\W", "_", "_".join((index.table, *(column.name for column in index.columns), "idx")))
    numbered = (f"{stem}{number}" for number in itertools.count(2))
    return next(name for name in itertools.chain([stem], numbered) if name.lower() not in taken)
