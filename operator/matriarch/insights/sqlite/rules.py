"""Decide which facts about a SQLite database need attention. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from matriarch.insights.redact import redact
from matriarch.insights.sqlite.advisor import Advice, IndexColumn
from matriarch.insights.sqlite.collectors import MAX_COUNTED_ROWS, ForeignKey, Pages, Violation
from matriarch.postgres.sql import quote
from matriarch.reports.insights import Finding, Value

MIB = 1 << 20
FREE_BYTES = 16 * MIB
FREE_SHARE = 0.25
WAL_BYTES = 64 * MIB  # SQLite checkpoints at about 4 MiB, and Litestream later.
LARGE_TABLE_ROWS = 1000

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


def unindexed_foreign_keys(keys: Iterable[ForeignKey], rows: RowCounts) -> Iterator[Finding]:
    """These are hints, because only the workload shows whether the index is worth its cost."""
    for key in keys:
        yield Finding(
            id="unindexed-foreign-key",
            severity="info",
            subject=f"{key.table}({', '.join(key.columns)})",
            title=f"The foreign key {key.table}({', '.join(key.columns)}) has no index",
            fix=f"Create the index if you look rows up by this key, or delete rows of {key.parent}. Each such "
            f"statement scans {key.table}.",
            evidence={"parent": key.parent, **_row_evidence(rows.get(key.table))},
            sql=_create_index(key.table, [IndexColumn(name) for name in key.columns]),
        )


def plan_findings(advice: Iterable[Advice], rows: RowCounts) -> Iterator[Finding]:
    """Report each advised index once, and the scans and sorts that no advised index removes."""
    advised: set[str] = set()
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
            column_list = ", ".join(column.name for column in index.columns)
            subject = f"{index.table}({column_list})"
            if subject in advised:
                continue
            advised.add(subject)
            large = (rows.get(index.table) or 0) >= LARGE_TABLE_ROWS
            yield Finding(
                id="missing-index",
                severity="warning" if large and index.avoids_scan else "info",
                subject=subject,
                title=f"An index on {subject} avoids {'a full scan' if index.avoids_scan else 'a sort'} in {name}",
                fix="Create the index in a migration. SQLite's planner chose it on a copy of the schema.",
                evidence={"statement": result.number, **_row_evidence(rows.get(index.table))},
                sql=_create_index(index.table, index.columns),
                query=query,
                plan=f"before: {'; '.join(result.plan)}\nafter:  {'; '.join(result.plan_after)}",
                basis="estimated",
            )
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


def _row_evidence(rows: int | None) -> dict[str, Value]:
    return {"minimumRows" if rows == MAX_COUNTED_ROWS else "rows": rows}


def _create_index(table: str, columns: Sequence[IndexColumn]) -> str:
    name = re.sub(r"\W", "_", "_".join((table, *(column.name for column in columns), "idx")))  # as Prisma names it
    column_list = ", ".join(column.sql for column in columns)
    return f"CREATE INDEX {quote(name)} ON {quote(table)} ({column_list});"
