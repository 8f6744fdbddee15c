"""Present the result of a move as text or JSON."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from matriarch.cli import terminal
from matriarch.common.console import note, printable
from matriarch.common.plural import counted
from matriarch.move.check import TableResult
from matriarch.move.findings import Finding, Findings, Notice, format_key, shorten_key
from matriarch.move.run import MoveResult, Outcome

_SHOWN_KEYS = 10  # per finding


def describe(result: MoveResult, findings: Findings) -> dict[str, Any]:
    return {
        "outcome": result.outcome,
        "rows": _rows(result),
        "verified": _is_verified(result),
        "sourceChanged": result.source_changed,
        "tables": [
            {
                "name": table.plan.name,
                "rows": table.checksum.rows,
                "alreadyPresent": table.already_present,
                "verified": table.verified,
            }
            for table in result.tables
        ],
        "problems": [_describe_finding(finding) for finding in findings.problems],
        "notices": [_describe_finding(finding) for finding in findings.notices],
        "seconds": {phase: round(seconds, 3) for phase, seconds in result.seconds.items()},
    }


def _describe_finding(finding: Finding) -> dict[str, Any]:
    return {
        "reason": finding.reason,
        "table": finding.table,
        "column": finding.column,
        "message": finding.message,
        "rows": finding.rows,
        "keys": [shorten_key(key) for key in finding.keys],
    }


def show(result: MoveResult, findings: Findings, report: Path | None) -> None:
    for finding in findings.notices:
        note(f"note: {_format_finding(finding)}" + (f" (rows: {finding.rows:,})" if finding.rows else ""))
    for finding in findings.problems:
        terminal.show(_format_finding(finding))
        for key in finding.keys[:_SHOWN_KEYS]:
            terminal.show(f"  {printable(format_key(key))}")
        if finding.rows > _SHOWN_KEYS:
            terminal.show(f"  and {finding.rows - _SHOWN_KEYS:,} more" + (f", listed in {report}" if report else ""))
    if result.outcome is Outcome.CHECK_FAILED:
        return
    rows = [(table.plan.name, f"{table.checksum.rows:,}", _state(table, result.outcome)) for table in result.tables]
    terminal.show(terminal.table(("TABLE", "ROWS", "STATE"), rows))
    total = f"{counted(_rows(result), 'row', ',')} in {counted(len(result.tables), 'table')}"
    if result.outcome is Outcome.CHECK_PASSED:
        note(f"The check found no problem in {total}. Nothing was written.")
    elif result.outcome is Outcome.ALREADY_MOVED:
        note(f"Already moved: the target holds the same {total}. Counts and checksums match.")
    else:
        compared = "Counts and checksums match" if _is_verified(result) else "Counts match; checksums were not compared"
        note(f"Moved {total} in {sum(result.seconds.values()):.1f} s. {compared}.")
    if sequences := [each.table for each in findings.notices if each.reason is Notice.SEQUENCE_NOT_ADVANCED]:
        note(f"warning: Set these sequences as noted above: {printable(', '.join(sequences))}")
    if views := [each.table for each in findings.notices if each.reason is Notice.VIEW_NOT_REFRESHED]:
        note(f"warning: Refresh these materialized views as noted above: {printable(', '.join(views))}")


def show_schema(statements: list[str], findings: Findings, *, as_json: bool) -> None:
    """Print a script for psql, with the findings as comments."""
    if as_json:
        terminal.show_json({"statements": statements, "notices": list(map(_describe_finding, findings.notices))})
        return
    for finding in findings.notices:
        terminal.show(f"-- {_format_finding(finding)}")
    for statement in statements:
        terminal.show(f"{statement};")


def _format_finding(finding: Finding) -> str:
    place = finding.table if finding.column is None else f"{finding.table}.{finding.column}"
    return printable(f"{place}: {finding.message} [{finding.reason}]")


def _state(table: TableResult, outcome: Outcome) -> str:
    if table.already_present:
        return "already present" if table.checksum.rows else "empty"
    if outcome is Outcome.CHECK_PASSED:
        return "can move"
    return "moved and verified" if table.verified else "moved"


def _rows(result: MoveResult) -> int:
    return sum(table.checksum.rows for table in result.tables)


def _is_verified(result: MoveResult) -> bool:
    return result.outcome in (Outcome.MOVED, Outcome.ALREADY_MOVED) and all(table.verified for table in result.tables)
