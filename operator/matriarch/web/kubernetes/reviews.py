"""Gather a cluster's maintenance reports and its security audit. What the caller may not read becomes a note."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.report import RunReport, latest_results
from matriarch.decide.maintenance.stored_audit import database_audit
from matriarch.decide.maintenance.tasks import of_kind
from matriarch.decide.objects import rfc3339, status_of
from matriarch.decide.security.rules import audit_objects
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.kube.maintenance_reports import read_report
from matriarch.kube.security_audit import audit_with_members
from matriarch.kube.security_facts import ReadMetrics, gather_security_facts, not_checked
from matriarch.reports.audit import Audit
from matriarch.resources.members import members
from matriarch.web.reviews import AuditPart, MaintenanceReview, SecurityReview


@dataclass(frozen=True, slots=True)
class _Run:
    """A run that holds the latest result of at least one task, as the status of its schedule describes it."""

    config_map: str
    tasks: tuple[str, ...]
    outline: RunReport  # without tasks


async def maintenance(kube: Kube, cluster: Object) -> MaintenanceReview:
    try:
        runs = await _list_runs(kube, cluster)
    except Forbidden as error:
        return MaintenanceReview(not_checked=(not_checked("the MaintenanceSchedules", error),))
    reports, notes = await _read_reports(kube, cluster, runs)
    return MaintenanceReview(latest_results(reports), notes)


async def security(kube: Kube, cluster: Object, read_metrics: ReadMetrics) -> SecurityReview:
    async def audit_one(each: Object) -> Audit:
        return audit_objects(await gather_security_facts(kube, each, read_metrics))

    audit = await audit_with_members(kube, cluster, audit_one)
    now = rfc3339(datetime.now(UTC))
    objects = AuditPart("kubernetes", cluster["metadata"]["name"], now, audit.findings, audit.not_checked)
    if cluster["spec"].get("engine") == "sqlite":  # It has no roles, grants or settings to audit.
        return SecurityReview((objects,))
    return SecurityReview((objects, *await _database_parts(kube, cluster)))


async def _database_parts(kube: Kube, cluster: Object) -> list[AuditPart]:
    """Use stored results, because a login to the database would need the CA's key, which a viewer must not read."""
    try:
        runs = await _list_runs(kube, cluster)
    except Forbidden as error:
        note = not_checked("the database's roles, grants and settings", error)
        return [AuditPart("database", cluster["metadata"]["name"], None, not_checked=(note,))]
    parts = []
    for subject in _subjects(cluster):
        audits = [run for run in runs if run.outline.subject == subject and of_kind(run.tasks, "security")]
        parts.append(_database_part(subject, *await _read_reports(kube, cluster, audits)))
    return parts


def _database_part(subject: str, reports: Sequence[RunReport], notes: tuple[str, ...]) -> AuditPart:
    for report in reports:
        if (audit := database_audit(report)) is not None:
            return AuditPart("database", subject, report.finished_at, audit.findings, (*audit.not_checked, *notes))
    never = "Not checked: the database's roles, grants and settings. No maintenance run has audited them."
    return AuditPart("database", subject, None, not_checked=notes or (never,))


def _subjects(cluster: Object) -> list[str]:
    """Return the clusters that a schedule can maintain. A cluster with members is maintained through them."""
    return [member["cluster"] for member in members(cluster)] or [cluster["metadata"]["name"]]


async def _list_runs(kube: Kube, cluster: Object) -> list[_Run]:
    """Return the runs of all the cluster's schedules, newest first. Dry runs are never a task's latest result."""
    subjects = _subjects(cluster)
    schedules = await kube.list(
        "MaintenanceSchedule",
        cluster["metadata"]["namespace"],
        keep=lambda schedule: schedule if schedule["spec"]["cluster"] in subjects else None,
    )
    runs = []
    for schedule in schedules:
        status = status_of(schedule)
        for entry in status.get("reports") or ():
            config_map = entry["configMap"]
            tasks = tuple(task["name"] for task in status.get("tasks") or () if task["configMap"] == config_map)
            if tasks:
                runs.append(_Run(config_map, tasks, _outline(schedule["spec"]["cluster"], entry)))
    return sorted(runs, key=lambda run: run.outline.finished_at, reverse=True)


def _outline(subject: str, entry: Object) -> RunReport:
    return RunReport(
        subject=subject,
        started_at=entry["startedAt"],
        finished_at=entry["finishedAt"],
        dry_run=False,
        result=entry["result"],
        summary=entry["summary"],
        gains={},
        tasks=(),
    )


async def _read_reports(kube: Kube, cluster: Object, runs: Sequence[_Run]) -> tuple[list[RunReport], tuple[str, ...]]:
    """Return a report for each run, and notes. The outline stands in for a report that cannot be read."""
    reports = []
    notes = []
    for run in runs:
        report = run.outline
        try:
            stored = await read_report(kube, cluster["metadata"]["namespace"], run.config_map)
            report = replace(report, gains=stored.gains, tasks=stored.tasks)
        except (Forbidden, Refused) as error:
            notes.append(not_checked(f"the report {run.config_map}", error))
        reports.append(report)
    return reports, tuple(notes)
