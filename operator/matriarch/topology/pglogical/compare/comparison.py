"""Compare the writers while they take writes.

A row that differs may only have a change in flight. It is read again after the links have delivered everything, and
counts as divergent if no writer has changed it during two such waits. One wait is not enough: a writer can receive a
row and delete it, and its copy then looks unchanged.
"""

from __future__ import annotations

import json
import logging
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Literal

import msgspec

from matriarch.jobs.comparison_spec import MAX_FINDINGS, Comparison, Finding
from matriarch.sql.sessions import Connection
from matriarch.topology.pglogical.compare import rows
from matriarch.topology.pglogical.compare.rows import Versions, await_delivery, differing_rows, differs, read_versions
from matriarch.topology.pglogical.compare.tables import ComparedTable, Key, OrphanCheck, read_orphan_checks, read_tables

log = logging.getLogger(__name__)

MAX_READS = 10
MAX_MISSING_PARENTS = 10_000  # for each foreign key and writer


def judge(reads: Sequence[Versions]) -> Literal["equal", "divergent", "unknown"]:
    """Judge a row by its reads. Between any two of them, all links have delivered. Pure."""
    if not differs(reads[-1]):
        return "equal"
    if len(reads) >= 3 and reads[-1] == reads[-2] == reads[-3]:
        return "divergent"
    if len(reads) < MAX_READS:
        return "unknown"
    # The row keeps changing. Every update replaces it on the other writers, unless they lack it.
    absences = {tuple(version is None for version in read) for read in reads}
    return "divergent" if len(absences) == 1 and None in reads[-1] else "equal"


async def compare(sessions: Mapping[str, Connection]) -> Comparison:
    """Raises Unavailable (LinkBehind) if a link does not deliver."""
    await await_delivery(sessions)
    tables, unlike = await read_tables(sessions)
    findings = [Finding(table=label, type="Definition") for label in unlike]
    divergent = orphaned = 0
    for number, table in enumerate(tables, 1):
        log.info("comparing table %s (%d of %d)", table.label, number, len(tables))
        lacking: Counter[str | None] = Counter()  # None counts the rows that all writers have
        async for versions in _divergent_rows(sessions, table):
            divergent += 1
            absent: list[str | None] = [name for name, found in zip(sessions, versions, strict=True) if found is None]
            lacking.update(absent or [None])
        findings += [
            Finding(table=table.label, type="Missing" if name else "Different", writer=name, rows=lacking[name])
            for name in (None, *sessions)
            if lacking[name]
        ]
    divergent_tables = len({finding.table for finding in findings})
    if not unlike:
        for key in await read_orphan_checks(next(iter(sessions.values()))):
            counts = {name: await _count_orphans(sessions, name, key) for name in sessions}
            orphaned += max(counts.values())
            findings += [
                Finding(table=key.table, type="Orphaned", writer=name, constraint=key.name, rows=count)
                for name, count in counts.items()
                if count
            ]
    for finding in findings:
        log.warning("the writers differ: %s", json.dumps(msgspec.to_builtins(finding)))
    return Comparison(
        tables=len(tables) + len(unlike),
        divergent_tables=divergent_tables,
        divergent_rows=divergent,
        orphaned_rows=orphaned,
        findings=tuple(findings[:MAX_FINDINGS]),
    )


async def _divergent_rows(sessions: Mapping[str, Connection], table: ComparedTable) -> AsyncIterator[Versions]:
    suspects: dict[Key, list[Versions]] = {}
    async for batch in differing_rows(list(sessions.values()), table):
        suspects |= {key: [versions] for key, versions in batch.items()}
        if len(suspects) >= rows.CHUNK_ROWS:
            for versions in await _confirm(sessions, table, suspects):
                yield versions
            suspects = {}
    for versions in await _confirm(sessions, table, suspects):
        yield versions


async def _confirm(
    sessions: Mapping[str, Connection], table: ComparedTable, suspects: Mapping[Key, list[Versions]]
) -> list[Versions]:
    """Read the suspects again until each is judged, and return the divergent ones."""
    while keys := [key for key, reads in suspects.items() if judge(reads) == "unknown"]:
        await await_delivery(sessions)
        for start in range(0, len(keys), rows.BATCH_ROWS):
            batch = keys[start : start + rows.BATCH_ROWS]
            current = await read_versions(list(sessions.values()), table, table.among(batch))
            for key in batch:
                suspects[key].append(current.get(key, (None,) * len(sessions)))
    return [reads[-1] for reads in suspects.values() if judge(reads) == "divergent"]


async def _count_orphans(sessions: Mapping[str, Connection], name: str, key: OrphanCheck) -> int:
    """Count the rows whose parent is still missing after the links have delivered."""
    query = f"{key.orphans} LIMIT {MAX_MISSING_PARENTS}"
    before = Counter({row[0]: row[1] for row in await sessions[name].fetch(query)})
    if not before:
        return 0
    await await_delivery(sessions)
    return (before & Counter({row[0]: row[1] for row in await sessions[name].fetch(query)})).total()
