"""The documents in which insights travel: from a monitor to the REST API, the dashboard and the command line.

Only `query`, `parent_query` and `plan` fields may hold a user's SQL, and never with literal values. Callers without the
permission for query text get documents in which those fields are None.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Literal

import msgspec

from matriarch.common.records import Document

Severity = Literal["info", "warning", "critical"]
Topic = Literal["size", "connections", "tables", "indexes", "integrity"]
CheckArea = Literal["queries", "indexes", "locks", "resources"]
Basis = Literal["estimated", "unchecked"]
Value = str | int | float | bool | None


class Finding(Document):
    """Something that needs attention, with its evidence and a fix."""

    id: str
    """The kind of finding, such as `missing-index`."""
    severity: Severity
    subject: str
    """What it is about: a table, an index, a slot, a process or a query ID. With `id` it identifies the finding."""
    title: str
    fix: str
    evidence: dict[str, Value] = msgspec.field(default_factory=dict)
    """Measured values. A key ends in its unit, such as `sizeBytes`, `meanMs` or `waitingSeconds`."""
    sql: str | None = None
    """A statement that applies the fix. It is shown, and never run."""
    database: str | None = None
    query_id: str | None = None
    query: str | None = None
    plan: str | None = None
    basis: Basis | None = None
    """For index advice: `estimated` if the planner compared plans with and without the index, otherwise `unchecked`."""
    parent_query: str | None = None
    """For `n-plus-one`: the query for each of whose rows `query` runs."""

    def without_query_text(self) -> Finding:
        return replace(self, query=None, parent_query=None, plan=None)


class SkippedCheck(Document):
    """A check that could not run, or ran only in part. Its area must not be shown as healthy."""

    area: CheckArea
    check: str
    """What was not checked, such as `index advice` or `blocking locks`."""
    cause: str
    fix: str | None = None
    database: str | None = None

    @property
    def note(self) -> str:
        place = f" in {self.database}" if self.database else ""
        return f"Not checked{place}: {self.check} ({self.cause.rstrip('.')}). {self.fix or ''}".strip()


def worst_first(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    return tuple(sorted(findings, key=lambda finding: ("critical", "warning", "info").index(finding.severity)))


class QueryStats(Document):
    """One normalized statement within a report's window, summed over all instances."""

    id: str
    database: str
    calls: int
    total_ms: float
    mean_ms: float
    rows_per_call: float
    share: float
    """Its part of all execution time, from 0 to 1."""
    previous_mean_ms: float | None = None
    """The mean before the window, if it is known."""
    query: str | None = None


class Report(Document):
    """The findings, worst first, and the statements that took the most time."""

    time: float
    """Unix time."""
    engine: Literal["postgresql", "sqlite"]
    window_seconds: float
    findings: tuple[Finding, ...] = ()
    queries: tuple[QueryStats, ...] = ()
    notes: tuple[str, ...] = ()
    """Remarks on the report. It ends with one sentence for each entry of `skipped`, for clients without that field."""
    has_query_text: bool = True
    skipped: tuple[SkippedCheck, ...] = ()

    @property
    def remarks(self) -> tuple[str, ...]:
        """Return the notes that do not repeat a skipped check."""
        repeated = {check.note for check in self.skipped}
        return tuple(note for note in self.notes if note not in repeated)

    def with_skipped(self, more: Iterable[SkippedCheck]) -> Report:
        skipped = tuple(dict.fromkeys([*self.skipped, *more]))
        return replace(self, skipped=skipped, notes=(*self.remarks, *(check.note for check in skipped)))

    def with_findings(self, more: Iterable[Finding]) -> Report:
        return replace(self, findings=worst_first([*self.findings, *more]))

    def without_query_text(self) -> Report:
        findings = tuple(finding.without_query_text() for finding in self.findings)
        queries = tuple(replace(stats, query=None) for stats in self.queries)
        return replace(self, findings=findings, queries=queries, has_query_text=False)


class MetricPoint(Document):
    """The key metrics of one instance at one time. None means unknown, or not applicable to the engine."""

    time: float
    instance: str
    connections: int | None = None
    max_connections: int | None = None
    transactions_per_second: float | None = None
    mean_query_ms: float | None = None
    errors_per_second: float | None = None
    connection_failures_per_second: float | None = None
    lag_seconds: float | None = None
    database_bytes: int | None = None
    volume_used_bytes: int | None = None
    volume_bytes: int | None = None
    transaction_id_age: int | None = None
    inactive_slot_bytes: int | None = None
    cpu_cores: float | None = None
    memory_bytes: int | None = None
    errors: int | None = None  # counted within the step, which the instance may have observed only in part
    connection_failures: int | None = None  # likewise
    bounded_wal_bytes: int | None = None
    """The WAL on the volume, up to the size at which PostgreSQL recycles it. None if that size would not fit."""


class History(Document):
    """Key metrics of all instances, oldest first, with one point per instance and step."""

    step_seconds: float
    points: tuple[MetricPoint, ...] = ()


class Inspection(Document):
    """A table about one topic. Column names end in their unit, as in `Finding.evidence`."""

    topic: Topic
    columns: tuple[str, ...]
    rows: tuple[tuple[Value, ...], ...]
    healthy: bool = True
    """False if the inspection found damage."""
    notes: tuple[str, ...] = ()
