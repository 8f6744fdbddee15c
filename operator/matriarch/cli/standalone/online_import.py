"""Run an `import` command between two URLs, and print its result."""

from __future__ import annotations

import signal
import sys
from dataclasses import asdict, replace

import typer

from matriarch.cli import terminal
from matriarch.common import console
from matriarch.common.errors import Refused
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker, duration, size
from matriarch.online_import.engine import Importer
from matriarch.online_import.model import (
    CONSENT_REQUIRED,
    CheckReport,
    Finding,
    ImportStatus,
    Options,
    Phase,
    Verification,
)
from matriarch.online_import.replication import conninfo_of
from matriarch.sql.server import Server

_SEVERITY_ORDER = ("obstacle", "consent", "warning")
_NEXT_STEP = {
    Phase.FOLLOWING: "Hold migrations, and run `matriarch import cutover` when you are ready.",
    Phase.COPIED: "`matriarch import cutover` closes the source, and copies again if it has changed.",
    Phase.CUT_OVER: "Point the application at the target. Run `matriarch import finish` when you are sure.",
    Phase.ROLLED_BACK: "Point the application at the source, and run `matriarch import finish`.",
}


def peer_conninfo(url: str | None) -> str | None:
    return conninfo_of(Server.from_url(url)) if url else None


def run(action: str, source: str, target: str, options: Options, *, yes: bool, as_json: bool) -> None:
    tracker = ProgressTracker(current=action)

    def show_warnings() -> None:
        while tracker.warnings:
            console.note(console.printable(f"warning: {tracker.warnings.pop(0)}"))

    def confirm(text: str) -> None:
        show_warnings()
        for part in text.split("\n"):
            console.note(console.printable(part))
        if not yes:
            _ask()

    def line() -> str:
        show_warnings()
        return f"{tracker.current}: {tracker.read().message}".removesuffix(": ")

    servers = (Server.from_url(source), Server.from_url(target))
    importer = Importer(*servers, options, tracker=tracker, confirm=confirm)
    result = terminal.run(getattr(importer, action)(), line=line, interrupted="run the command again to continue")
    show_warnings()
    if isinstance(result, CheckReport):
        show_check(result, as_json=as_json)
        failed = bool(result.obstacles)
    elif isinstance(result, Verification):
        show_verification(result, as_json=as_json)
        failed = bool(result.differences)
    else:
        show_status(result, as_json=as_json, tables=action == "status")
        failed = bool(result.problems) and action not in ("cutover", "rollback")  # The application must move anyway.
    if failed:
        raise SystemExit(terminal.Exit.DEGRADED)


def _ask() -> None:
    if not sys.stdin.isatty():
        raise Refused("Cannot ask for confirmation without a terminal: add --yes.", reason="Usage")
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)  # The event loop's would not end the prompt.
    try:
        typer.confirm("Continue?", abort=True, err=True)
    except typer.Abort:
        raise Refused("Not confirmed.", reason=CONSENT_REQUIRED) from None
    finally:
        signal.signal(signal.SIGINT, handler)


def show_check(report: CheckReport, *, as_json: bool = False) -> None:
    if as_json:
        terminal.show_json(asdict(replace(report, findings=_for_command(report.findings))))
        return
    versions = f"PostgreSQL {report.source_version} to {report.target_version}"
    terminal.show(f"{versions}: {counted(report.tables, 'table')}, {size(report.size_bytes)}.")
    for finding in sorted(report.findings, key=lambda finding: _SEVERITY_ORDER.index(finding.severity)):
        _show_finding(finding)
    terminal.show(f"The cut-over closes the source. {report.closing}")
    rollback = "available" if report.rollback_available else "not available"
    terminal.show(f"Rollback: {rollback}.")
    terminal.show(f"Obstacles: {len(report.obstacles) or 'none'}.")


def show_verification(result: Verification, *, as_json: bool = False) -> None:
    if as_json:
        terminal.show_json(asdict(result))
        return
    for difference in result.differences:
        terminal.show(console.printable(difference))
    terminal.show(
        f"Compared {result.schema_objects:,} schema entries, and {counted(result.rows, 'row', ',')} in "
        f"{counted(result.tables, 'table')}. "
        f"Differences: {len(result.differences) or 'none'}."
    )
    terminal.show("Sequences, materialized views and the tables of the pause are not compared: a switch sets them.")


def show_status(status: ImportStatus, *, as_json: bool = False, tables: bool = True) -> None:
    if as_json:
        terminal.show_json(asdict(replace(status, problems=_for_command(status.problems))))
        return
    if tables and status.tables:
        rows = ((table.name, size(table.size_bytes), table.state, f"{table.percent}%") for table in status.tables)
        terminal.show(terminal.table(("TABLE", "SIZE", "STATE", "DONE"), rows) + "\n")
    copied = sum(table.state == "Copied" for table in status.tables)
    rollback = "available" if status.rollback_available else "not available"
    facts = {
        "Phase": status.phase,
        "Writable": status.writable or "neither side",
        "Tables": f"{copied} of {len(status.tables)} copied" if status.tables else None,
        "Time left": None if status.seconds_left is None else duration(status.seconds_left),
        "Lag": None if status.lag_bytes is None else size(status.lag_bytes),
        "Retained WAL": None if status.retained_bytes is None else size(status.retained_bytes),
        "Verified": status.verified_at,
        "Pause": None if status.pause_seconds is None else f"{status.pause_seconds:.2f} s",
        "Rollback": rollback if status.tables else None,
        "Roles without a password": ", ".join(status.roles_without_password),
    }
    for label, value in facts.items():
        if value:
            terminal.show(console.printable(f"{label}: {value}"))
    for warning in status.warnings:
        terminal.show(console.printable(f"warning: {warning}"))
    for problem in status.problems:
        _show_finding(problem)
    if status.phase in _NEXT_STEP and not status.problems:
        terminal.show(_NEXT_STEP[status.phase])


def _for_command(findings: tuple[Finding, ...]) -> tuple[Finding, ...]:
    return tuple(replace(finding, fix=finding.next_step.command) for finding in findings)


def _show_finding(finding: Finding) -> None:
    label = "needs --yes" if finding.severity == "consent" else finding.severity
    terminal.show(console.printable(f"{label}: {finding.message} [{finding.reason}]"))
    if fix := finding.next_step.command:
        terminal.show(console.printable(f"  {fix}"))
