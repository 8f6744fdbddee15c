"""Turn the results of an import into the fields and messages of its resource. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import asyncpg

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.progress import duration
from matriarch.decide.online_import.stages import RETRY
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.errors import ApiError
from matriarch.online_import.model import BUSY, SLOT_LOST, CheckReport, Finding, ImportStatus, Phase, Verification

MAX_ENTRIES = 50
MAX_TEXT = 2000  # characters
TRY_AGAIN = f"To try again, give the annotation {RETRY} a new value."

_ACTIVITIES = {
    "check": ("Checking", "Checking both sides."),
    "start": ("Copying", "Copying the schema and the rows."),
    "verify": ("Verifying", "Comparing both sides."),
    "cutover": (OperationState.CUTTING_OVER, "Comparing both sides, and then switching to the target."),
    "rollback": (OperationState.ROLLING_BACK, "Comparing both sides, and then switching to the source."),
    "recover": (OperationState.RECOVERING, "Making sure that no switch is left incomplete."),
    "finish": ("CleaningUp", "Removing the replication."),
    "cancel": ("CleaningUp", "Cancelling the import."),
}
_SEVERITIES = ("obstacle", "consent", "warning")


def status_fields(status: ImportStatus) -> dict[str, Any]:
    """Return None for each field to remove."""
    fields = {
        "phase": str(status.phase),
        "writable": status.writable,
        "progress": _progress(status) if status.phase is Phase.COPYING and status.tables else None,
        "lagBytes": status.lag_bytes,
        "retainedWalBytes": status.retained_bytes,
        "retainedWalLimitBytes": status.retained_limit_bytes,
        "rollbackAvailable": status.rollback_available,
        "warnings": _lines(status.warnings) or None,
        "rolesWithoutPassword": _lines(status.roles_without_password) or None,
    }
    if status.verified_at:
        fields["verifiedAt"] = status.verified_at
    return fields


def check_fields(report: CheckReport) -> dict[str, Any]:
    findings = sorted(report.findings, key=lambda finding: _SEVERITIES.index(finding.severity))[:MAX_ENTRIES]
    entries = [{"severity": f.severity, "reason": f.reason, "message": _text(f)} for f in findings]
    return {"closing": report.closing, "findings": entries or None}


def verification_fields(request: str, result: Verification) -> dict[str, Any]:
    differences = {"differences": _lines(result.differences)} if result.differences else {}
    return {"verification": {"request": request, "tables": result.tables, "rows": result.rows, **differences}}


def activity_verdict(step: str, progress: dict[str, Any] | None, detail: str) -> Verdict:
    reason, message = _ACTIVITIES[step]
    if progress and progress["percent"] < 100:
        left = f", {duration(progress['secondsLeft'])} left" if progress.get("secondsLeft") else ""
        message = f"Copied {progress['percent']} %: {progress['tablesDone']} of {progress['tablesTotal']} tables{left}."
    elif detail:
        message += f" Step: {detail}."
    return Verdict(Readiness.WORKING, reason, message)


def problem_verdict(problem: Finding, phase: str) -> Verdict:
    if problem.reason != SLOT_LOST:
        return Verdict(Readiness.WORKING, problem.reason, _text(problem))
    advice = f"Raise maxRetainedWal if it was reached. To copy again, give the annotation {RETRY} a new value."
    if phase in (Phase.CUT_OVER, Phase.ROLLED_BACK):
        advice = "Set spec.stage to Finished."
    return Verdict(Readiness.STALLED, SLOT_LOST, f"{problem.message} {advice}")


def error_verdict(error: BaseException) -> Verdict:
    """Only Matriarch's own messages are shown, because another one may quote a row or a password."""
    if isinstance(error, MatriarchError):
        reason = "Unavailable" if isinstance(error, ApiError) else getattr(error, "reason", "ImportFailed")
        is_temporary = isinstance(error, Unavailable | ApiError) or reason == BUSY
        return Verdict(Readiness.WORKING if is_temporary else Readiness.STALLED, str(reason), _text(error))
    is_temporary = isinstance(error, OSError | asyncpg.PostgresError | asyncpg.InterfaceError)
    readiness = Readiness.WORKING if is_temporary else Readiness.STALLED
    return Verdict(readiness, "ImportFailed", f"A step failed with {type(error).__name__}.")


def _progress(status: ImportStatus) -> dict[str, Any]:
    tables = status.tables
    total = sum(table.size_bytes or 1 for table in tables)
    copying = [{"name": table.name, "percent": table.percent} for table in tables if table.state == "Copying"]
    progress = {
        "percent": sum((table.size_bytes or 1) * table.percent for table in tables) // total,
        "tablesDone": sum(table.state == "Copied" for table in tables),
        "tablesTotal": len(tables),
        "secondsLeft": status.seconds_left,
        "copying": copying[:MAX_ENTRIES] or None,
    }
    return {key: value for key, value in progress.items() if value is not None}


def _lines(lines: Iterable[str]) -> list[str]:
    return [_one_line(line) for line in lines][:MAX_ENTRIES]


def _text(problem: Finding | MatriarchError) -> str:
    return _one_line(problem.describe(in_resource=True))


def _one_line(text: str) -> str:
    return text.replace("\n", " ")[:MAX_TEXT]
