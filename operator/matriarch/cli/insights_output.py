"""Format inspections, reports and diagnoses for a terminal. All text from a database passes through `printable`."""

from __future__ import annotations

import json
import re
import sys
import textwrap
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeVar

import msgspec

from matriarch.cli.doctor.check import Diagnosis
from matriarch.cli.prisma_indexes import PrismaModel, schema_change
from matriarch.cli.terminal import Exit, run, show, table
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError
from matriarch.common.progress import duration, size
from matriarch.insights.shorten import shorten_all
from matriarch.reports.insights import Finding, Inspection, QueryStats, Report, SkippedCheck, Value

T = TypeVar("T")

MAX_QUERIES = 10
_QUERY_WIDTH = 80
_GENERATE_MIGRATION = "Change the Prisma schema, run `npx prisma migrate dev --create-only`, and deploy that migration."
_KEEP_WRITING = "So that writes continue, give each index its own migration, and add CONCURRENTLY after INDEX in it."
_UNIT = re.compile(r"(?<=.)(Bytes|Seconds|Ms)$")


async def with_printable_errors(work: Awaitable[T]) -> T:
    """An error message can contain a name from the database."""
    try:
        return await work
    except MatriarchError as error:
        error.args = (printable(str(error)),)
        raise


def read(work: Awaitable[T], doing: str) -> T:
    """Run work that changes nothing, showing `doing` if it takes long."""
    return run(with_printable_errors(work), line=lambda: doing, interrupted="nothing was changed")


def show_report(document: Any, text: str, notes: Sequence[str] = (), *, ok: bool, as_json: bool) -> None:
    """Print the document, or the text and then the notes on standard error. Exit with 1 unless it is `ok`."""
    if as_json:
        # ASCII, so that Unicode's control characters are escaped too
        show(json.dumps(document, indent=2, default=msgspec.to_builtins))
    else:
        show(text)
        sys.stdout.flush()
        for line in notes:
            note(f"note: {printable(line)}")
    if not ok:
        raise SystemExit(Exit.DEGRADED)


def _label(key: str) -> str:
    """Turn a key such as `oldestTransactionSeconds` into `oldest transaction`."""
    return printable(re.sub(r"(?<=.)([A-Z])", r" \1", _UNIT.sub("", key)).lower())


def _value(key: str, value: Value) -> str:
    if value is None or value == "":
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, str):
        return value
    if key.endswith("Bytes"):
        return size(round(value))
    if key.endswith("Seconds"):
        return duration(value)
    if key.endswith("Ms"):
        return f"{value:.2f} ms"
    return f"{value:.2f}" if isinstance(value, float) else str(value)


def format_inspection(inspection: Inspection) -> str:
    head = ["INDEXES" if column == "indexBytes" else _label(column).upper() for column in inspection.columns]
    return table(head, (list(map(_value, inspection.columns, row)) for row in inspection.rows))


def format_report(report: Report, models: Sequence[PrismaModel] = (), *, plans: bool = False) -> str:
    """Return the fixes, the findings and the busiest statements. `plans` adds plans and whole queries."""
    is_partial = report.skipped and not report.findings
    details = [replace(finding, sql=None) for finding in report.findings]  # The list of fixes has the statements.
    findings = details if plans else _abridged(details)
    sections = [
        _format_fixes(report.findings, models),
        "No findings from the checks that ran." if is_partial else format_findings(findings),
    ]
    sections += map(_format_skipped, report.skipped)
    if report.queries:
        period = f" in the last {duration(report.window_seconds)}" if report.window_seconds else ""
        sections.append(f"Statements by total time{period}:\n{_format_queries(report.queries[:MAX_QUERIES])}")
    if not plans and any(finding.plan for finding in report.findings):
        sections.append("Add --plans to see the findings' plans and whole queries.")
    return "\n\n".join(filter(None, sections))


def _format_fixes(findings: Sequence[Finding], models: Sequence[PrismaModel]) -> str:
    fixes: dict[tuple[str | None, str], Finding] = {}
    for finding in findings:
        if finding.sql:
            fixes.setdefault((finding.database, finding.sql), finding)
    lines = ["Fixes. Read the finding of each below before you apply it."] if fixes else []
    generated = []  # the statements that Prisma writes
    for (database, sql), finding in fixes.items():
        place = f" in {database}" if database else ""
        change = schema_change(sql, models)
        lines += ["", f"  -- {finding.severity.upper()}{place}: {finding.title}", f"  {change or sql}"]
        if change:
            generated.append(sql)
    if generated:
        lines += ["", _GENERATE_MIGRATION]
    if any(" CONCURRENTLY " in sql for sql in generated):
        lines.append(_KEEP_WRITING)
    return "\n".join(map(printable, lines))


def _abridged(findings: Sequence[Finding]) -> list[Finding]:
    """Shorten the queries, and leave out the plans."""
    queries = shorten_all([finding.query or "" for finding in findings])
    parents = shorten_all([finding.parent_query or "" for finding in findings])
    return [
        replace(finding, query=query, parent_query=parent, plan=None)
        for finding, query, parent in zip(findings, queries, parents, strict=True)
    ]


def format_findings(findings: Sequence[Finding]) -> str:
    return "\n\n".join(map(_format_finding, findings)) or "No findings."


def _format_finding(finding: Finding) -> str:
    # `verified` is the released name for an estimate, and the IDs are for programs.
    hidden = ("verified", "queryIds") if "verified" in finding.evidence else ()
    evidence = [
        f"{_label(key)} {_value(key, value)}"
        for key, value in finding.evidence.items()
        if value not in (None, "") and key not in hidden
    ]
    fields = {
        "database": finding.database,
        "evidence": "; ".join(evidence),
        "query": finding.query or (finding.query_id and f"ID {finding.query_id}"),
        "parent": finding.parent_query,
        "plan": finding.plan,
        "fix": finding.fix,
        "sql": finding.sql,
    }
    return _format_block(f"{finding.severity.upper():<9} {finding.title} [{finding.id}]", fields)


def _format_skipped(check: SkippedCheck) -> str:
    fields = {"database": check.database, "cause": check.cause, "fix": check.fix}
    return _format_block(f"{'SKIPPED':<9} {check.check} [{check.area}]", fields)


def _format_block(heading: str, fields: Mapping[str, str | None]) -> str:
    lines = [heading]
    for label, text in fields.items():
        if text:
            # Only a plan has several lines. Elsewhere a line break is part of a name.
            first, *rest = text.split("\n") if label == "plan" else [text]
            lines += [f"  {label:<9} {first}", *(f"  {'':<9} {line}" for line in rest)]
    return "\n".join(map(printable, lines))


def _format_queries(queries: Sequence[QueryStats]) -> str:
    texts = shorten_all([stats.query or "" for stats in queries], _QUERY_WIDTH)
    rows = [
        (
            f"{stats.share:.0%}",
            str(stats.calls),
            f"{stats.mean_ms:.2f} ms",
            f"{stats.rows_per_call:.1f}",
            stats.database,
            stats.id,
            text or "-",
        )
        for stats, text in zip(queries, texts, strict=True)
    ]
    return table(("SHARE", "CALLS", "MEAN", "ROWS", "DATABASE", "ID", "QUERY"), rows)


def format_diagnosis(diagnosis: Diagnosis) -> str:
    sections = [diagnosis.assessment.summary] if diagnosis.assessment else []
    for area, checks in diagnosis.checks.items():
        width = max(len(check.name) for check in checks)
        lines = []
        for check in checks:
            lines.append(f"{check.result.upper()}  {check.name:<{width}}  {check.detail}")
            if check.next_step:
                lines.append(f"{'':<{width + 8}}next: {check.next_step}")
        sections.append(f"{area}\n" + textwrap.indent("\n".join(map(printable, lines)), "  "))
    return "\n\n".join(sections)
