"""Diagnose performance: slow queries, indexes, locks and resources."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from matriarch.cli.doctor.check import Check, Fault, or_pass
from matriarch.common.progress import size
from matriarch.reports.insights import Finding, MetricPoint, Report

MAX_LISTED = 5  # findings per check
# Free space is low if it is below both.
LOW_SPACE_SHARE = 0.1
LOW_SPACE_BYTES = 10 << 30

_QUERIES = {"n-plus-one", "unbounded-result", "full-scan", "temporary-sort"}
_LOCKS = {"blocking-chain", "idle-transaction", "prepared-transaction"}


@dataclass(frozen=True, slots=True)
class PerformanceFacts:
    report: Report | Fault
    metrics: MetricPoint | None = None  # the newest of the primary


def check_performance(facts: PerformanceFacts) -> list[Check]:
    report = facts.report
    if isinstance(report, Fault):
        return [Check("statistics", "fail", report.message, "Make the database available, then run this again.")]
    checks: list[Check] = []
    for name in ("queries", "indexes", "locks", "resources"):
        findings = [finding for finding in report.findings if _check_for(finding.id) == name]
        results = list(_finding_checks(name, [finding for finding in findings if finding.severity != "info"]))
        if name == "resources" and facts.metrics is not None:
            results += _volume_checks(facts.metrics)
        for skipped in report.skipped:
            if skipped.area == name:
                results.append(Check(name, "skip", replace(skipped, fix=None).note, skipped.fix))
        if not results and name == "queries" and not report.queries:
            results = [Check(name, "skip", "No statement statistics are available.", "`matriarch insights` shows why.")]
        if name != "locks" or report.engine != "sqlite":
            hints = f" `matriarch insights` has hints ({len(findings)})." if findings else ""
            checks += or_pass(name, results, f"Nothing needs attention.{hints}")
    return checks + [Check("notes", "skip", note) for note in report.remarks]


def _check_for(finding_id: str) -> str:
    if finding_id in _QUERIES or "query" in finding_id or "statement" in finding_id:
        return "queries"
    if "index" in finding_id:
        return "indexes"
    return "locks" if finding_id in _LOCKS else "resources"


def _finding_checks(name: str, findings: list[Finding]) -> Iterator[Check]:
    for finding in findings[:MAX_LISTED]:
        step = f"{finding.fix} {finding.sql or ''}".strip()
        yield Check(name, "fail" if finding.severity == "critical" else "warn", f"{finding.title.rstrip('.')}.", step)
    if len(findings) > MAX_LISTED:
        yield Check(name, "warn", f"Further findings: {len(findings) - MAX_LISTED}.", "Run `matriarch insights`.")


def _volume_checks(metrics: MetricPoint) -> Iterator[Check]:
    if metrics.volume_bytes and metrics.volume_used_bytes is not None:
        free = metrics.volume_bytes - metrics.volume_used_bytes
        if free < min(metrics.volume_bytes * LOW_SPACE_SHARE, LOW_SPACE_BYTES):
            detail = f"Only {size(free)} of {size(metrics.volume_bytes)} are free on the volume."
            yield Check("resources", "warn", detail, "Grow the volume. `matriarch inspect tables` shows what uses it.")
