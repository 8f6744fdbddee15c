"""Find problems in the current state of a PostgreSQL server. These checks need no history and no extension."""

from __future__ import annotations

from collections import Counter

from matriarch.common.insights import Finding
from matriarch.insights.postgresql import health_collectors as collectors
from matriarch.insights.postgresql import health_rules as rules
from matriarch.insights.postgresql.reader import Reader, list_databases, note_failure, note_hidden_sessions, open_reader
from matriarch.insights.postgresql.server import Server

MAX_PER_KIND = 20


async def health_findings(server: Server) -> tuple[list[Finding], list[str]]:
    """Return the findings, worst first, and notes on what could not be checked.

    Raises MatriarchError if the server cannot be read at all.
    """
    notes: list[str] = []
    async with open_reader(server.connect, server.statistics_database, notes) as reader:
        await note_hidden_sessions(reader)
        findings = await _server_findings(reader)
        databases = await list_databases(server, reader)
    for database in databases:
        async with note_failure(f"the tables of {database}", notes):
            findings += await _database_findings(server, database, notes)
    return _worst_of_each_kind(findings, notes), notes


async def _server_findings(reader: Reader) -> list[Finding]:
    sessions = await collectors.read_sessions(reader)
    return [
        *rules.blocking_chains(sessions),
        *rules.idle_transactions(sessions),
        *rules.forgotten_transactions(await collectors.read_prepared_transactions(reader)),
        *rules.connections_near_limit(await collectors.read_connection_limits(reader)),
        *rules.wraparound(await collectors.read_ages(reader)),
        *rules.inactive_slots(await collectors.read_inactive_slots(reader)),
    ]


async def _database_findings(server: Server, database: str, notes: list[str]) -> list[Finding]:
    async with open_reader(server.connect, database, notes) as reader:
        findings = [
            *rules.invalid_indexes(database, await collectors.read_invalid_indexes(reader)),
            *rules.dead_rows(database, await collectors.read_dead_rows(reader)),
        ]
        large = await collectors.list_large_relations(reader, rules.BLOAT_BYTES)
        sequences = await collectors.list_sequences(reader)
    if large or sequences:
        async with (
            note_failure(f"bloat and sequences in {database}", notes),
            open_reader(server.connect_as_owner, database, notes) as owner,
        ):
            findings += rules.bloat(database, await collectors.read_relation_sizes(owner, large))
            findings += rules.sequence_exhaustion(database, await collectors.read_sequences(owner, sequences))
    return findings


def _worst_of_each_kind(findings: list[Finding], notes: list[str]) -> list[Finding]:
    counts: Counter[str] = Counter()
    kept = []
    for finding in sorted(findings, key=lambda finding: ("critical", "warning", "info").index(finding.severity)):
        counts[finding.id] += 1
        if counts[finding.id] <= MAX_PER_KIND:
            kept.append(finding)
    notes += [
        f"Only {MAX_PER_KIND} of {n} {kind} findings are shown." for kind, n in counts.items() if n > MAX_PER_KIND
    ]
    return kept
