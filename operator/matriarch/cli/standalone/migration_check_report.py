"""Format the report of `migrate check` as text, or as Markdown for a pull request. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from matriarch.cli.standalone.migration_report import REHEARSAL_COLUMNS, format_findings, rehearsal_rows
from matriarch.cli.terminal import table
from matriarch.common.console import printable
from matriarch.common.errors import MatriarchError
from matriarch.migrations.check import CheckReport

_MAX_COMMENT_LENGTH = 60_000  # GitHub accepts 65,536 characters.
_MARKUP = re.compile(r"[\\`*\[\]<>|~&$]|\b_|_\b")  # An underscore inside a word has no meaning in Markdown.


def format_text(report: CheckReport, error: MatriarchError | None) -> str:
    """The error itself goes to stderr."""
    rows = rehearsal_rows(report.rehearsal) if report.rehearsal else []
    not_checked = [f"not checked: {text}" for text in report.not_checked]
    notes = [*_about_data(report), *not_checked, *_other_warnings(report)]
    parts = [
        table(REHEARSAL_COLUMNS, rows) if rows else "",
        "\n".join(map(printable, notes)),
        printable(f"{_verdict(report, error)}. {_basis(report)}").strip(),
    ]
    return "\n\n".join(filter(None, parts))


def format_markdown(report: CheckReport, error: MatriarchError | None) -> str:
    parts = [
        f"### Migration check: {_verdict(report, error).lower()}",
        _escape(str(error or "")),
        _escape(_basis(report)),
    ]
    if report.rehearsal is not None:
        head = [name.capitalize() for name in REHEARSAL_COLUMNS]
        rows = [_row(head), _row(["---"] * len(head))]
        rows += map(_row, rehearsal_rows(report.rehearsal))
        parts.append("\n".join(rows))
    parts += [
        _section("Data", _about_data(report)),
        _section("Not checked", report.not_checked),
        _section("Warnings", _other_warnings(report)),
    ]
    text = "\n\n".join(filter(None, parts))
    if len(text) > _MAX_COMMENT_LENGTH:
        return f"{text[:_MAX_COMMENT_LENGTH]}\n\nThe rest is in the JSON output."
    return text


def _verdict(report: CheckReport, error: MatriarchError | None) -> str:
    if error is not None:
        return "Not safe to deploy" if report.rehearsal or report.pending else "Failed"
    if report.rehearsal is None:
        return "No migration is pending in the backup" if report.backup else "No migration is pending"
    return "Passed, with limits" if report.not_checked else "Safe to deploy"


def _basis(report: CheckReport) -> str:
    if report.adopted_from:
        return f"Checked on {report.checked_on}, following {report.adopted_from}."
    return f"Checked on {report.checked_on}." if report.checked_on else ""


def _about_data(report: CheckReport) -> list[str]:
    rehearsed = report.rehearsal.migrations if report.rehearsal else ()
    lines = format_findings(finding for finding in report.findings if finding.concerns_data)
    for migration in rehearsed:
        lines += [f"warning: {migration.name}: {warning}" for warning in migration.warnings]
    return lines


def _other_warnings(report: CheckReport) -> list[str]:
    lines = [f"warning: {warning}" for warning in report.warnings]
    return lines + format_findings(finding for finding in report.findings if not finding.concerns_data)


def _section(title: str, lines: Sequence[str]) -> str:
    if not lines:
        return ""
    items = [f"- {_escape(line)}" for line in lines]
    return "\n".join([f"**{title}**", "", *items])


def _row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(map(_escape, cells))} |"


def _escape(text: str) -> str:
    """Keep the names of tables and migrations from becoming markup."""
    return _MARKUP.sub(r"\\\g<0>", printable(text))
