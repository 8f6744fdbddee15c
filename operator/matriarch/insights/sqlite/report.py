"""Build the report about a SQLite database."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace

from matriarch.common.errors import Unavailable
from matriarch.common.files import file_size
from matriarch.insights.sqlite import collectors, rules
from matriarch.insights.sqlite.advisor import Advice, advise
from matriarch.insights.sqlite.reader import Reader
from matriarch.reports.insights import Finding, Report, SkippedCheck
from matriarch.sql.sqlite.live_file import sidecar_path

MAX_FINDINGS = 200
_MAX_LISTED_TABLES = 20
_FOREIGN_KEY_SHARE = 0.25  # of the time limit, because a report is requested often


def build_report(reader: Reader, queries: Sequence[str]) -> Report:
    """Raises MatriarchError if the database cannot be read."""
    notes: list[str] = []
    skipped: list[SkippedCheck] = []
    name = reader.path.name
    pages = reader.read(collectors.read_pages)
    unindexed = reader.read(collectors.read_unindexed_foreign_keys)
    advice = _advise(reader, queries, notes, skipped)
    tables = {key.table for key in unindexed}
    for statement in advice:
        tables.update(statement.scanned_tables, (index.table for index in statement.indexes))
    rows = reader.read(lambda db: {t: collectors.count_rows(db, t, collectors.MAX_COUNTED_ROWS) for t in tables})

    advised = {(index.table, index.columns[0].name) for statement in advice for index in statement.indexes}
    unindexed = [key for key in unindexed if advised.isdisjoint((key.table, name) for name in key.columns)]
    findings = [
        *_check_foreign_keys(reader, skipped),
        *rules.large_wal(name, file_size(sidecar_path(reader.path, "-wal"))),
        *rules.free_pages(name, pages),
        *rules.plan_findings(advice, rows),
        *rules.unindexed_foreign_keys(unindexed, rows),
    ]
    findings.sort(key=lambda finding: finding.severity == "info")
    if len(findings) > MAX_FINDINGS:
        notes.append(f"Only {MAX_FINDINGS} of {len(findings)} findings are shown.")
    return Report(time.time(), "sqlite", 0.0, tuple(findings[:MAX_FINDINGS]), notes=tuple(notes)).with_skipped(skipped)


def _advise(reader: Reader, queries: Sequence[str], notes: list[str], skipped: list[SkippedCheck]) -> list[Advice]:
    if not queries:
        notes.append(
            "SQLite records no statements. For index advice, use `matriarch insights --url URL --queries FILE`."
        )
        return []
    schema = reader.read(collectors.read_schema)
    deadline = time.monotonic() + reader.time_limit
    advice = advise(schema, queries, lambda: reader.stop.is_set() or time.monotonic() > deadline)
    planned_count = sum(bool(statement.plan) for statement in advice)
    notes.append(f"Planned {planned_count} of {len(queries)} statements.")
    if len(advice) < len(queries):
        skipped.append(
            SkippedCheck("indexes", f"the statements after number {len(advice)}", "the time limit was reached")
        )
    return advice


def _check_foreign_keys(reader: Reader, skipped: list[SkippedCheck]) -> list[Finding]:
    limited_reader = replace(reader, time_limit=reader.time_limit * _FOREIGN_KEY_SHARE)
    try:
        violations, unchecked = limited_reader.read(collectors.read_violations, is_bad=lambda result: bool(result[0]))
    except Unavailable as error:
        skipped.append(SkippedCheck("resources", "foreign keys", str(error)))
        return []
    if unchecked:
        check = "the foreign keys of " + ", ".join(unchecked[:_MAX_LISTED_TABLES])
        skipped.append(SkippedCheck("resources", check, "they have no usable parent key"))
    return list(rules.foreign_key_violations(violations))
