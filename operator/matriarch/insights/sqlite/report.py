"""Build the report about a SQLite database."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from dataclasses import replace

import apsw

from matriarch.common.errors import Refused, Unavailable
from matriarch.common.files import file_size
from matriarch.insights.sqlite import collectors, rules
from matriarch.insights.sqlite.advisor import Advice, advise
from matriarch.insights.sqlite.collectors import ForeignKey
from matriarch.insights.sqlite.data_copy import DataCopy, open_data_copy
from matriarch.insights.sqlite.plans import Candidate
from matriarch.insights.sqlite.reader import Reader
from matriarch.reports.insights import Finding, Report, SkippedCheck
from matriarch.sql.sqlite.database import translate_errors
from matriarch.sql.sqlite.live_file import sidecar_path

MAX_FINDINGS = 200
ADVICE_SECONDS = 300  # Only the command has statements, and its user can interrupt it.
_MAX_LISTED_TABLES = 20
_FOREIGN_KEY_SHARE = 0.25  # of the time limit, because a report is requested often


def build_report(reader: Reader, queries: Sequence[str]) -> Report:
    """Raises MatriarchError if the database cannot be read."""
    notes: list[str] = []
    skipped: list[SkippedCheck] = []
    name = reader.path.name
    pages = reader.read(collectors.read_pages)
    unindexed = reader.read(collectors.read_unindexed_foreign_keys)
    advice, unindexed = _advise(reader, queries, unindexed, notes, skipped)
    tables = {table for key in unindexed for table in (key.table, key.parent)}
    for statement in advice:
        tables.update(statement.tables)
    rows = reader.read(lambda db: {t: collectors.count_rows(db, t, collectors.MAX_COUNTED_ROWS) for t in tables})
    names = reader.read(collectors.read_names)

    findings = [
        *_check_foreign_keys(reader, skipped),
        *rules.large_wal(name, file_size(sidecar_path(reader.path, "-wal"))),
        *rules.free_pages(name, pages),
        *rules.plan_findings(advice, rows, names),
        *rules.unindexed_foreign_keys(unindexed, rows, names),
    ]
    findings.sort(key=lambda finding: finding.severity == "info")
    if len(findings) > MAX_FINDINGS:
        notes.append(f"Only {MAX_FINDINGS} of {len(findings)} findings are shown.")
    return Report(time.time(), "sqlite", 0.0, tuple(findings[:MAX_FINDINGS]), notes=tuple(notes)).with_skipped(skipped)


def _advise(
    reader: Reader, queries: Sequence[str], unindexed: list[ForeignKey], notes: list[str], skipped: list[SkippedCheck]
) -> tuple[list[Advice], list[ForeignKey]]:
    """Return the advice for the statements, and the foreign keys that are still worth a hint."""
    if not queries:
        notes.append(
            "SQLite records no statements. For index advice, use `matriarch insights --url URL --queries FILE`."
        )
        return [], unindexed
    schema = reader.read(collectors.read_schema)
    deadline = time.monotonic() + ADVICE_SECONDS

    def should_stop() -> bool:
        return reader.stop.is_set() or time.monotonic() > deadline

    try:
        with translate_errors("the temporary copy"), open_data_copy(reader, queries, should_stop) as data:
            advice = advise(schema, data, queries, should_stop)
            unindexed = _harmless_keys(data, unindexed, advice)
    except (Refused, Unavailable) as error:
        skipped.append(SkippedCheck("indexes", "index advice", str(error)))
        return [], []
    planned_count = sum(bool(statement.plan) for statement in advice)
    notes.append(f"Planned {planned_count} of {len(queries)} statements.")
    if len(advice) < len(queries):
        skipped.append(
            SkippedCheck("indexes", f"the statements after number {len(advice)}", "the time limit was reached")
        )
    return advice, unindexed


def _harmless_keys(data: DataCopy, keys: Sequence[ForeignKey], advice: Sequence[Advice]) -> list[ForeignKey]:
    """Omit the keys that an advised index serves, and those whose index would slow a statement down."""
    advised = {(index.table, index.columns[0].name) for statement in advice for index in statement.indexes}
    harmless = []
    with contextlib.suppress(apsw.InterruptError):  # The time is up.
        for key in keys:
            is_served = any((key.table, name) in advised for name in key.columns)
            if not is_served and data.try_indexes([Candidate.on(key.table, key.columns)]).harm is None:
                harmless.append(key)
    return harmless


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
