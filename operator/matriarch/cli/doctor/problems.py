"""Sort the list of problems into the areas and checks of `matriarch doctor`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from matriarch.cli.doctor.check import Area, Check, Result
from matriarch.decide.health.rules import PERMISSION_REASONS, SPACE_REASONS, STORE_REASONS
from matriarch.decide.migration.progress import WAITING_FOR_LOCK
from matriarch.reports.health import Problem

_CHECK_BY_TYPE: Mapping[str, tuple[Area, str]] = {
    "FollowsSource": ("replication", "network"),
    "Advice": ("replication", "settings"),
    "InstanceWarnings": ("replication", "settings"),
    "OwnCertificate": ("replication", "settings"),
    "SyncDegraded": ("replication", "sync"),
    "PossibleLoss": ("replication", "sync"),
    "ReplicaCurrent": ("replication", "sync"),
    "WritersConsistent": ("replication", "sync"),
    "DatabasesPresent": ("backups", "restore"),
    "DataIntact": ("backups", "integrity"),
    "DataChecked": ("backups", "integrity"),
    "WritesNotRestored": ("backups", "restore"),
    "Restorable": ("backups", "drill"),
    "MigrationsApplied": ("migrations", "logs"),
    "ImportHealthy": ("migrations", "import"),
    "DatabasesApplied": ("migrations", "databases"),
    "RolesApplied": ("migrations", "roles"),
    "TablesProtected": ("migrations", "protection"),
    "Maintained": ("performance", "maintenance"),
    "ScheduledJobsHeld": ("performance", "maintenance"),
    "LoginsSucceed": ("performance", "logins"),
    "SearchIndexesCurrent": ("performance", "search"),
    "CacheAvailable": ("performance", "cache"),
}
_REPLICATION_CHECK_BY_REASON = {
    "AgentsUnreachable": "network",
    "NoStream": "network",
    "NotConnected": "network",
    "Unreachable": "network",
    "InvalidSpec": "settings",
}
_CHECKED_ADVICE = ("Advice", "DataChecked", "InstancesSpread", "VolumesExpanded", "BackupKeySaved")


def checks_of(problems: Iterable[Problem], area: Area) -> list[Check]:
    """Return a check for each problem of this area, and for the advice that deserves a warning."""
    checks = []
    for problem in problems:
        is_choice = problem.severity == "info" and problem.type not in _CHECKED_ADVICE
        if is_choice or problem.type == "StatusCurrent":  # That one concerns every area.
            continue
        problem_area, name = _check_for(problem)
        if problem_area == area:
            result: Result = "fail" if problem.severity == "critical" else "warn"
            checks.append(Check(name, result, problem.message, problem.next_step))
    return checks


def with_problems(checks: Sequence[Check], problems: Iterable[Problem], area: Area) -> list[Check]:
    """Add the area's problems, except those that one of its own checks already reports in more detail."""
    reported = {("logs" if check.name == "files" else check.name, check.result) for check in checks}
    added = [check for check in checks_of(problems, area) if (check.name, check.result) not in reported]
    names = {check.name for check in added}
    return [*(check for check in checks if check.name not in names or check.result != "pass"), *added]


def backup_check_for(reason: str) -> str:
    groups = (("store", STORE_REASONS), ("permissions", PERMISSION_REASONS), ("space", SPACE_REASONS))
    return next((name for name, reasons in groups if reason in reasons), "logs")


def _check_for(problem: Problem) -> tuple[Area, str]:
    if problem.reason == WAITING_FOR_LOCK:
        return "migrations", "lock"
    if problem.type in _CHECK_BY_TYPE:
        return _CHECK_BY_TYPE[problem.type]
    if problem.area == "backups":
        return "backups", backup_check_for(problem.reason)
    return "replication", _REPLICATION_CHECK_BY_REASON.get(problem.reason, "nodes")
