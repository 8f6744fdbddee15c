# ruff: noqa: S608 - queries are composed of constants and of names that the server has quoted
"""Check a PostgreSQL server for damage, and state what was not checked."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Literal, NamedTuple

from matriarch.insights.postgresql.health_collectors import INVALID_INDEXES
from matriarch.insights.postgresql.reader import USER_SCHEMA, Reader, list_databases, note_failure, open_reader
from matriarch.insights.postgresql.relation_check import RelationReport, check_relations
from matriarch.insights.postgresql.server import Server
from matriarch.reports.insights import Inspection

Result = Literal["ok", "warning", "failed", "skipped"]


class Row(NamedTuple):
    check: str
    database: str | None
    result: Result
    object: str | None = None
    detail: str | None = None


_CHECKSUM_FAILURES = """
    SELECT datname, checksum_failures, checksum_last_failure FROM pg_stat_database WHERE checksum_failures > 0 LIMIT 100
"""
_UNVALIDATED = f"""
    SELECT quote_ident(conname) || ' on ' || CASE conrelid WHEN 0 THEN contypid::regtype::text
                                                           ELSE conrelid::regclass::text END
    FROM pg_constraint JOIN pg_namespace n ON n.oid = connamespace
    WHERE NOT convalidated AND {USER_SCHEMA} ORDER BY 1 LIMIT 100
"""
# Built-in collations have no entries in pg_depend, and no version that could change.
_COLLATIONS = """
    SELECT 'default collation' FROM pg_database
    WHERE datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)
    UNION ALL
    SELECT oid::regcollation::text FROM pg_collation
    WHERE CASE WHEN oid IN (SELECT unnest(indcollation) FROM pg_index)
               THEN collversion <> pg_collation_actual_version(oid) END
    LIMIT 100
"""


async def inspect_integrity(server: Server, time_limit: float, *, may_install: bool = False) -> Inspection:
    """Run all checks. Reading the data stops after `time_limit` seconds. See `check_relations` for `may_install`."""
    deadline = time.monotonic() + time_limit
    notes: list[str] = []
    async with open_reader(server.connect, server.statistics_database, notes) as reader:
        rows = await _check_checksums(reader)
        databases = await list_databases(server, reader)
    for database in databases:
        relation_rows = [Row("coverage", database, "skipped", detail="The database could not be read.")]
        async with note_failure(f"the integrity of {database}", notes):
            async with open_reader(server.connect, database, notes) as reader:
                rows += await _check_catalog(reader)
            async with open_reader(server.connect_as_owner, database, notes) as owner:
                report = await check_relations(
                    owner.connection, lambda: deadline - time.monotonic(), may_install=may_install
                )
                relation_rows = _relation_rows(database, report)
        rows += relation_rows
    healthy = all(row.result != "failed" for row in rows)
    return Inspection("integrity", Row._fields, tuple(map(tuple, rows)), healthy, tuple(notes))


async def _check_checksums(reader: Reader) -> list[Row]:
    if (await reader.fetch("SHOW data_checksums"))[0][0] != "on":
        return [Row("checksums", None, "skipped", detail="Data checksums are disabled.")]
    advice = "Check the storage, then switch over to a replica or restore a backup."
    return [
        Row("checksums", name, "failed", detail=f"{count} failures, the last at {last:%F %T} UTC. {advice}")
        for name, count, last in await reader.fetch(_CHECKSUM_FAILURES)
    ] or [Row("checksums", None, "ok", detail="No failure in the pages read since the statistics were reset.")]


async def _check_catalog(reader: Reader) -> list[Row]:
    checks: Sequence[tuple[str, str, Result, str]] = (
        ("index validity", INVALID_INDEXES, "failed", "The index is invalid. Rebuild or drop it."),
        ("constraints", _UNVALIDATED, "warning", "Older rows may violate it. Use ALTER ... VALIDATE CONSTRAINT."),
        ("collations", _COLLATIONS, "failed", "Its version changed. REINDEX, then refresh the collation version."),
    )
    rows = []
    for check, query, result, detail in checks:
        found = await reader.try_fetch(check, query)
        rows += [Row(check, reader.database, result, record[0], detail) for record in found or []]
        if not found:
            rows.append(Row(check, reader.database, "skipped" if found is None else "ok"))
    return rows


def _relation_rows(database: str, report: RelationReport) -> list[Row]:
    rows: list[Row] = []
    check = "amcheck" if report.used_amcheck else "table scan"

    def skipped(name: str, detail: str) -> None:
        rows.append(Row(name, database, "skipped", detail=detail))

    if not report.used_amcheck and (report.checked or report.unread or report.denied):
        reason = "amcheck is not installed, or this role may not execute it"
        skipped("amcheck", f"Indexes, sequences, large objects and catalogs were not checked: {reason}.")
    for name, fault, is_index in report.damaged:
        rows.append(
            Row(check, database, "failed", name, f"{fault}. {'REINDEX it' if is_index else 'Restore a backup'}.")
        )
    if report.checked and not report.damaged:
        scope = (
            "tables, TOAST tables, sequences and B-tree indexes, including catalogs"
            if report.used_amcheck
            else "tables"
        )
        recounted = f"Tables compared with an index for lost rows: {report.recounted}."
        rows.append(Row(check, database, "ok", detail=f"No damage found in {report.checked} {scope}. {recounted}"))
    if report.unsupported:
        skipped(check, f"These kinds of relation cannot be checked: {_abbreviate(report.unsupported)}.")
    if report.denied:
        skipped(check, f"Privileges or row security hide {_abbreviate(report.denied)}. amcheck can read them.")
    if report.unread:
        skipped("coverage", f"Not read: {_abbreviate(list(report.unread))} ({next(iter(report.unread.values()))}).")
    return rows


def _abbreviate(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")
