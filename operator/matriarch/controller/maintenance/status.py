"""Compute the status of a MaintenanceSchedule. Pure."""

from __future__ import annotations

from datetime import date, datetime

from matriarch.api.maintenance import MaintenanceReport, MaintenanceRun, MaintenanceScheduleStatus, TaskStatus
from matriarch.controller.maintenance.gather import Gathered
from matriarch.controller.maintenance.job import job_tasks
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, common_status, readiness_conditions
from matriarch.decide.maintenance.plan import Run, kept_reports, missed_window
from matriarch.decide.maintenance.report import RunReport
from matriarch.decide.maintenance.tasks import PERIODS, due_tasks
from matriarch.decide.maintenance.window import next_opening
from matriarch.decide.objects import rfc3339
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object

KEEP_REPORTS = 14


def with_run(gathered: Gathered, run: Run) -> MaintenanceScheduleStatus:
    status = gathered.schedule.status
    number = status.runs + 1
    active = MaintenanceRun(
        number=number,
        tasks=list(run.tasks),
        started_at=rfc3339(gathered.cluster.now),
        deadline=rfc3339(run.deadline),
        window=run.day.isoformat() if run.day else None,
        request=run.request,
        dry_run=run.dry_run or None,
        job=gathered.run_name(number) if job_tasks(run.tasks) else None,
    )
    return status.model_copy(update={"runs": number, "active": active, "handled": run.request or status.handled})


def with_report(gathered: Gathered, run: MaintenanceRun, report: RunReport) -> MaintenanceScheduleStatus:
    status = gathered.schedule.status
    name = gathered.run_name(run.number)
    tasks = {task.name: task for task in status.tasks}
    for task in () if run.dry_run else report.tasks:
        earlier = tasks[task.name].completed_on if task.name in tasks else None
        tasks[task.name] = TaskStatus(
            name=task.name,
            outcome=task.outcome,
            findings=sum(finding.severity != "info" for finding in task.findings),
            damage=task.has_found_damage or None,
            config_map=name,
            completed_on=(run.window if task.is_complete else None) or earlier,
        )
    newest = MaintenanceReport(
        config_map=name,
        started_at=report.started_at,
        finished_at=report.finished_at,
        result=report.result,
        summary=report.summary,
        request=run.request,
        dry_run=run.dry_run,
    )
    reports = {entry.config_map: entry for entry in (newest, *status.reports)}
    keep = gathered.schedule.spec.keep_reports or KEEP_REPORTS
    kept = kept_reports(list(reports), keep, {task.config_map for task in tasks.values()})
    change = {
        "active": None,
        "tasks": list(tasks.values()),
        "reports": [reports[config_map] for config_map in kept],
        # A run that was stopped, for example by a Migration, continues in the same window.
        "last_window": (run.window if run.stopped is None else None) or status.last_window,
    }
    return status.model_copy(update=change)


def status_document(gathered: Gathered, status: MaintenanceScheduleStatus, verdict: Verdict) -> Object:
    now = gathered.cluster.now
    window = gathered.window
    desired = [*readiness_conditions(verdict), _maintained_condition(gathered, status)]
    if gathered.schedule.spec.suspend:
        desired.append(Condition(ConditionType.SUSPENDED, "True", "BySpec", "spec.suspend is true."))
    document = {
        **status.model_dump(by_alias=True, exclude_none=True),
        **common_status(gathered.found, verdict.reason, desired, now),
        "nextWindow": rfc3339(next_opening(window, now).start) if window else None,
    }
    return {key: value for key, value in document.items() if value not in (None, [])}


def _maintained_condition(gathered: Gathered, status: MaintenanceScheduleStatus) -> Condition:
    """Judge the latest run of every task, so that a clean daily run does not hide the findings of an audit."""
    tasks = [task for task in status.tasks if gathered.periods.get(task.name) in PERIODS]
    if damaged := next((task for task in status.tasks if task.damage), None):
        message = f"The integrity check has found damage. See ConfigMap {damaged.config_map}."
        return Condition(ConditionType.MAINTAINED, "False", "DamageFound", message)
    if (day := _missed_window(gathered, status)) is not None:
        return Condition(ConditionType.MAINTAINED, "False", "WindowMissed", f"The window of {day} had no run.")
    for reason, problem, affected in (
        ("TaskFailed", "Failed", [task for task in tasks if task.outcome == "failed"]),
        ("TaskUnfinished", "Unfinished", [task for task in tasks if task.outcome == "unfinished"]),
        ("NeedsAttention", "With findings", [task for task in tasks if task.findings]),
    ):
        if affected:
            names = ", ".join(t.name for t in affected)
            reports = ", ".join(sorted({t.config_map for t in affected}))
            return Condition(ConditionType.MAINTAINED, "False", reason, f"{problem}: {names}. See ConfigMap {reports}.")
    if not tasks:
        return Condition(ConditionType.MAINTAINED, "Unknown", "NoRunYet", "No task has run yet.")
    return Condition(
        ConditionType.MAINTAINED, "True", "Clean", "The latest run of every task found nothing that needs attention."
    )


def _missed_window(gathered: Gathered, status: MaintenanceScheduleStatus) -> date | None:
    if gathered.window is None or gathered.schedule.spec.suspend or status.active is not None:
        return None
    created = datetime.fromisoformat(gathered.schedule.metadata.creation_timestamp)
    last = date.fromisoformat(status.last_window) if status.last_window else None
    day = missed_window(gathered.window, gathered.cluster.now, created, last)
    completed = {task.name: date.fromisoformat(task.completed_on) for task in status.tasks if task.completed_on}
    return day if day is not None and due_tasks(gathered.periods, completed, day) else None
