"""Find problems in the current state of a PostgreSQL server. These checks need no history and no extension.

Each check has its own queries. One that fails is reported as skipped, and the others still run.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.insights.postgresql import health_collectors as collectors
from matriarch.insights.postgresql import health_rules as rules
from matriarch.insights.postgresql.activity import read_activity
from matriarch.insights.postgresql.long_statements import long_statements
from matriarch.insights.postgresql.reader import ERRORS, Reader, list_databases, open_reader
from matriarch.insights.postgresql.server import Server
from matriarch.reports.insights import CheckArea, Finding, SkippedCheck, worst_first

MAX_PER_KIND = 20
MAX_SESSIONS = 1000


@dataclass(slots=True)
class _Results:
    findings: list[Finding] = field(default_factory=list)
    skipped: list[SkippedCheck] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    @contextlib.contextmanager
    def check(self, area: CheckArea, name: str, database: str | None = None) -> Iterator[None]:
        with self.checks({area: name}, database):
            yield

    @contextlib.contextmanager
    def checks(self, names: dict[CheckArea, str], database: str | None = None) -> Iterator[None]:
        """Record these checks as skipped if the block fails."""
        try:
            yield
        except (*ERRORS, MatriarchError, UnicodeError) as error:
            cause = safe_error_text(error)
            self.skipped += [SkippedCheck(area, name, cause, database=database) for area, name in names.items()]


async def health_findings(server: Server) -> tuple[list[Finding], list[str | SkippedCheck]]:
    """Return the findings, worst first, and the notes and skipped checks.

    Raises MatriarchError if the server cannot be read at all.
    """
    results = _Results()
    deadline = time.monotonic() + server.report_seconds / 2  # the other half is for queries and indexes
    async with open_reader(server.connect, server.statistics_database, results.notes) as reader:
        databases = await list_databases(server, reader)
        await _check_server(reader, server.instance, results)
    for database in databases:
        with results.checks({"indexes": "invalid indexes", "resources": "tables and sequences"}, database):
            if time.monotonic() > deadline:
                raise Unavailable("the analysis ran out of time")
            await _check_database(server, database, results)
    findings = _worst_of_each_kind(results.findings, results.notes)
    return findings, [*results.notes, *results.skipped]


async def _check_server(reader: Reader, instance: str, results: _Results) -> None:
    with results.checks({"queries": "running statements", "locks": "locks and idle transactions"}):
        activity = await read_activity(reader, instance, MAX_SESSIONS)
        results.findings += rules.blocking_chains(activity.statements)
        results.findings += rules.idle_transactions(activity.statements)
        results.findings += long_statements(activity.statements)
        for gap in activity.skipped:
            results.skipped += [gap, replace(gap, area="locks", check=f"idle transactions in {gap.check}")]
    with results.check("locks", "prepared transactions"):
        results.findings += rules.forgotten_transactions(await collectors.read_prepared_transactions(reader))
    with results.check("resources", "connections"):
        results.findings += rules.connections_near_limit(await collectors.read_connection_limits(reader))
    with results.check("resources", "wraparound"):
        results.findings += rules.wraparound(await collectors.read_ages(reader))
    with results.check("resources", "replication slots"):
        results.findings += rules.inactive_slots(await collectors.read_inactive_slots(reader))


async def _check_database(server: Server, database: str, results: _Results) -> None:
    async with open_reader(server.connect, database, results.notes) as reader:
        with results.check("indexes", "invalid indexes", database):
            results.findings += rules.invalid_indexes(database, await collectors.read_invalid_indexes(reader))
        with results.check("resources", "dead rows", database):
            results.findings += rules.dead_rows(database, await collectors.read_dead_rows(reader))
        large = []
        sequences = []
        with results.check("resources", "bloat", database):
            large = await collectors.list_large_relations(reader, rules.BLOAT_BYTES)
        with results.check("resources", "sequences", database):
            sequences = await collectors.list_sequences(reader)
    if large:
        with results.check("resources", "bloat", database):
            async with open_reader(server.connect_as_owner, database, results.notes) as owner:
                sizes, skipped = await collectors.read_relation_sizes(owner, large)
            results.findings += rules.bloat(database, sizes)
            results.skipped += skipped
    if sequences:
        with results.check("resources", "sequences", database):
            async with open_reader(server.connect_as_owner, database, results.notes) as owner:
                uses, skipped = await collectors.read_sequences(owner, sequences)
            results.findings += rules.sequence_exhaustion(database, uses)
            results.skipped += skipped


def _worst_of_each_kind(findings: list[Finding], notes: list[str]) -> list[Finding]:
    counts: Counter[str] = Counter()
    kept = []
    for finding in worst_first(findings):
        counts[finding.id] += 1
        if counts[finding.id] <= MAX_PER_KIND:
            kept.append(finding)
    notes += [
        f"Only {MAX_PER_KIND} of {n} {kind} findings are shown." for kind, n in counts.items() if n > MAX_PER_KIND
    ]
    return kept
