"""The tasks that judge a cluster by its own status and that of its BackupSchedules. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from matriarch.common.progress import duration
from matriarch.decide.health.assessment import find_problems
from matriarch.decide.health.cluster import conditions_of
from matriarch.decide.maintenance.report import TaskResult
from matriarch.decide.objects import annotations_of, labels_of, status_of
from matriarch.decide.topology.schedule import SCHEDULE_OF
from matriarch.reports.health import Problem
from matriarch.reports.insights import Finding

Object = Mapping[str, Any]

RECENT_DRILL = timedelta(days=6)
"""A scheduled run accepts a passed drill of this age, because the BackupSchedule may have drills of its own."""

_NOT_HEALTH = {"Ready", "Maintained", "BackupsEncrypted", "BackupKeySaved"}


def check_cluster(name: str, cluster: Object) -> TaskResult | None:
    """Return the part of task `name` that the DatabaseCluster answers, if it has one."""
    check = {"health": _health, "updates": _updates, "documentation": _documentation, "recovery-test": _objectives}
    if name not in check:
        return None
    result = TaskResult(name)
    check[name](cluster["spec"], status_of(cluster), result)
    return result


def _faults(status: Object, types: Iterable[str] | None = None) -> tuple[Finding, ...]:
    """Return a finding for each bad condition of these types. The default is all that concern the cluster's health."""
    conditions = conditions_of({"status": status})
    if types is None:
        selected = [condition for condition in conditions if condition.type not in _NOT_HEALTH]
    else:
        selected = [condition for condition in conditions if condition.type in types]
    return tuple(map(_finding, find_problems(selected)))


def _messages(status: Object, condition_type: str) -> tuple[str, ...]:
    conditions = status.get("conditions") or ()
    return tuple(condition["message"] for condition in conditions if condition["type"] == condition_type)


def _finding(problem: Problem) -> Finding:
    return Finding(
        id="condition",
        severity=problem.severity,
        subject=problem.type,
        title=f"{problem.type} reports {problem.reason}",
        fix=f"{problem.message} {problem.next_step}",
    )


def _health(spec: Object, status: Object, result: TaskResult) -> None:
    result.findings = _faults(status)
    result.log(f"{status.get('readyInstances', 0)} of {spec.get('instances') or 1} instances are ready.")
    for instance in status.get("instanceStatuses") or ():
        if not instance.get("ready"):
            title = f"{instance['name']} is not ready"
            fix = instance.get("message") or "Run `matriarch doctor`."
            result.findings += (Finding("instance-not-ready", "warning", instance["name"], title, fix),)
        elif instance.get("role") == "replica":
            result.log(f"Replica {instance['name']} is {duration(instance.get('lagSeconds') or 0)} behind.")
    backup = status.get("backup") or {}
    if backup.get("lastSuccessAt"):
        result.log(f"The newest good backup is {backup.get('lastBackup')}, from {backup['lastSuccessAt']}.")
    else:
        result.log("There is no good backup.")


def _updates(spec: Object, status: Object, result: TaskResult) -> None:
    version = status.get("postgresVersion")
    engine = f"PostgreSQL {version}" if version else "SQLite"
    result.log(f"The cluster runs {engine}.")
    if spec.get("image"):
        result.log("spec.image is set, so minor updates need a new value there.")
    else:
        result.log("Minor updates come with the operator's image.")
    if (status.get("rollout") or {}).get("outdated"):
        fix = "Check that the rolling update proceeds, or start it now with `matriarch restart`."
        result.findings += (Finding("update-pending", "warning", "Pods", "An update has not been rolled out", fix),)


def _objectives(_: Object, status: Object, result: TaskResult) -> None:
    result.findings = _faults(status, ("ObjectivesMet", "BackupKeysPresent", "StoreIntact", "WalContinuous"))
    result.lines += _messages(status, "ObjectivesMet")


def _documentation(spec: Object, status: Object, result: TaskResult) -> None:
    """Record the facts that a recovery runbook must agree with."""
    stores = (spec.get("backup") or {}).get("stores") or ()
    store_names = ", ".join(store["name"] for store in stores)
    objectives = ", ".join(f"{name.upper()} {value}" for name, value in (spec.get("objectives") or {}).items())
    result.log("Compare your runbook with these facts.")
    result.log(f"Instances: {spec.get('instances') or 1}, with {spec['storage']['size']} each.")
    result.log(f"Backup stores: {store_names or 'none'}.")
    result.lines += _messages(status, "BackupsEncrypted")
    result.log(f"Objectives: {objectives or 'none'}.")
    result.findings = _faults(status, ("BackupKeySaved",))
    if not objectives:
        fix = "Set spec.objectives, so that drills are judged against them."
        result.findings += (Finding("no-objectives", "info", "objectives", "No recovery objectives are stated", fix),)


@dataclass(frozen=True, slots=True)
class Drills:
    """The restore drills of a run."""

    request: tuple[str, ...] = ()
    """The BackupSchedules to ask for a drill now."""
    waiting: tuple[str, ...] = ()
    """The BackupSchedules whose drill has not finished."""
    records: tuple[tuple[str, Object], ...] = ()
    without_backup: tuple[str, ...] = ()


def plan_drills(schedules: Sequence[Object], request: str, annotation: str, accept_since: datetime) -> Drills:
    """Decide which drills to request with the value `request`. A drill that passed since `accept_since` counts."""
    to_request = []
    waiting = []
    records = []
    without_backup = []
    for schedule in schedules:
        name = schedule["metadata"]["name"]
        status = status_of(schedule)
        state = status.get("drill") or {}
        last = status.get("lastDrill")
        last_request = annotations_of(schedule).get(annotation)
        is_recent = last and last["result"] == "Passed" and datetime.fromisoformat(last["finishedAt"]) > accept_since
        if last and (is_recent or (state.get("handled") == request and not state.get("active"))):
            records.append((name, last))
        elif not status.get("lastSuccess") and last_request != request and not _expects_backup(schedule):
            without_backup.append(name)
        else:
            waiting.append(name)
            is_pending = last_request not in (None, state.get("handled"))  # A user's request must not be overwritten.
            if last_request != request and not is_pending and not state.get("active"):
                to_request.append(name)
    return Drills(tuple(to_request), tuple(waiting), tuple(records), tuple(without_backup))


def _expects_backup(schedule: Object) -> bool:
    """Return whether the schedule is taking its first backup, or would take it for a drill."""
    if SCHEDULE_OF in labels_of(schedule):  # Only the parent's schedule takes backups.
        return False
    spec = schedule["spec"]
    status = status_of(schedule)
    if spec.get("suspend") or spec.get("immediate") is False:
        return False
    return not status.get("lastRun") or bool(status.get("active"))


def drill_result(name: str, drills: Drills, *, dry_run: bool) -> TaskResult:
    result = TaskResult(name)
    for schedule, record in drills.records:
        outcome = f"The drill of {schedule} {record['result'].lower()} at {record['finishedAt']}"
        result.log(f"{outcome}. {record.get('message') or ''}".strip())
        if record["result"] != "Passed":
            title = f"The newest backup of {schedule} could not be restored ({record['reason']})"
            result.findings += (Finding("drill-failed", "critical", schedule, title, record.get("message") or ""),)
    for schedule in drills.waiting:
        if dry_run:
            result.log(f"Would request a drill of {schedule}.")
        else:
            result.log(
                f"The drill of {schedule} has not finished. Its BackupSchedule will have the result.", "unfinished"
            )
    for schedule in drills.without_backup:
        result.log(f"BackupSchedule {schedule} has no backup yet.", "unfinished")
    if not result.lines:
        result.log("The cluster has no BackupSchedule.", "skipped")
        fix = "Create a BackupSchedule for the cluster."
        result.findings += (Finding("no-backup-schedule", "warning", "backups", "No restore can be tested", fix),)
    return result
