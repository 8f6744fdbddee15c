# ruff: noqa: S608 - queries are composed of constants and of names that the server has quoted
"""Check a PostgreSQL server for damage, and state what was not checked."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Literal, NamedTuple

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.insights import Inspection
from matriarch.insights.postgresql.health_collectors import INVALID_INDEXES
from matriarch.insights.postgresql.reader import ERRORS, USER_SCHEMA, Reader, list_databases, note_failure, open_reader
from matriarch.insights.postgresql.server import Server

Result = Literal["ok", "warning", "failed", "skipped"]


class Row(NamedTuple):
    check: str
    database: str | None
    result: Result
    object: str | None = None
    detail: str | None = None


_MAX_DAMAGED = 20  # relations per database, after which amcheck stops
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
_AMCHECK = """
    SELECT extnamespace::regnamespace::text, has_schema_privilege(extnamespace, 'USAGE') AND (
               SELECT count(DISTINCT proname) = 2 FROM pg_proc p
               WHERE pronamespace = extnamespace AND has_function_privilege(p.oid, 'EXECUTE')
                 AND (proname = 'verify_heapam' OR proname = 'bt_index_check' AND pronargs = 1))
    FROM pg_extension WHERE extname = 'amcheck'
"""
_RELATIONS = f"""
    SELECT c.oid, c.oid::regclass::text, relkind = 'i', count(*) OVER ()
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_am m ON m.oid = relam
    LEFT JOIN pg_index ON indexrelid = c.oid
    WHERE relkind IN ('r', 'm', 'i') AND amname IN ('heap', 'btree') AND {USER_SCHEMA} AND indisvalid IS NOT false
      AND (relpersistence = 'p' OR NOT pg_is_in_recovery())
    ORDER BY relpages, c.oid LIMIT 20000
"""
_CHECK_INDEX = "SELECT NULL FROM {schema}.bt_index_check($1::oid::regclass)"
_CHECK_TABLE = """
    SELECT format('block %s: %s', blkno, msg) FROM {schema}.verify_heapam($1::oid::regclass, on_error_stop => true)
    LIMIT 1
"""


async def inspect_integrity(server: Server, time_limit: float) -> Inspection:
    """Run all checks. amcheck, which reads the data, stops after `time_limit` seconds."""
    deadline = time.monotonic() + time_limit
    notes: list[str] = []
    async with open_reader(server.connect, server.statistics_database, notes) as reader:
        rows = await _check_checksums(reader)
        databases = await list_databases(server, reader)
    for database in databases:
        async with note_failure(f"the integrity of {database}", notes):
            async with open_reader(server.connect, database, notes) as reader:
                rows += await _check_catalog(reader)
            async with open_reader(server.connect_as_owner, database, notes) as owner:
                rows += await _run_amcheck(owner, deadline)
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
        rows += [Row(check, reader.database, result, each[0], detail) for each in found or []]
        if not found:
            rows.append(Row(check, reader.database, "skipped" if found is None else "ok"))
    return rows


async def _run_amcheck(owner: Reader, deadline: float) -> list[Row]:
    """Check tables and B-tree indexes, smallest first. The locks are those of a SELECT."""

    def row(result: Result, detail: str, name: str | None = None) -> Row:
        return Row("amcheck", owner.database, result, name, detail)

    relations = await owner.fetch(_RELATIONS)
    if not relations:
        return []
    installed = await owner.fetch(_AMCHECK)
    if not installed:
        return [row("skipped", "Tables and indexes were not read, because the extension amcheck is not installed.")]
    schema, permitted = installed[0]
    if not permitted:
        return [row("skipped", "This role may not execute bt_index_check(regclass) and verify_heapam.")]
    damaged: list[Row] = []
    checked, obstacle = 0, "the check reached its limit"
    for oid, name, is_index, _ in relations:
        if (seconds := deadline - time.monotonic()) <= 0 or len(damaged) >= _MAX_DAMAGED:
            break
        query = (_CHECK_INDEX if is_index else _CHECK_TABLE).format(schema=schema)
        try:
            fault = next((text for (text,) in await owner.fetch(query, oid, seconds=seconds)), None)
        except (asyncpg.DataCorruptedError, asyncpg.IndexCorruptedError) as error:
            fault = safe_error_text(error)
        except ERRORS as error:
            obstacle = safe_error_text(error)
            continue
        checked += 1
        if fault:
            damaged.append(row("failed", f"{fault}. {'Rebuild the index' if is_index else 'Restore a backup'}.", name))
    rows = damaged or ([row("ok", f"{checked} tables and B-tree indexes are intact.")] if checked else [])
    if unchecked := relations[0][3] - checked:
        rows.append(row("skipped", f"{unchecked} tables and indexes were not read ({obstacle}). Use pg_amcheck."))
    return rows
