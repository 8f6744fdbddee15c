"""Advance a run: first its Job, then its restore drills, and then the reviews and the report."""

from __future__ import annotations

import asyncio
import contextlib
import json
from datetime import datetime

import msgspec

from matriarch.api.backup.drill import ANNOTATION as DRILL_REQUEST
from matriarch.api.maintenance import MaintenanceRun
from matriarch.common.errors import Unavailable
from matriarch.common.records import Document
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, read_job
from matriarch.controller.jobs.status import is_stuck
from matriarch.controller.maintenance.gather import Gathered
from matriarch.controller.maintenance.job import job_tasks, owned, revoke_access, start_job
from matriarch.controller.maintenance.logs import review_logs
from matriarch.controller.maintenance.monitor import read_insights
from matriarch.controller.security import audit_cluster
from matriarch.controller.settings import MANAGER
from matriarch.decide.maintenance.cluster_checks import RECENT_DRILL, Drills, check_cluster, drill_result, plan_drills
from matriarch.decide.maintenance.log_review import LOG_TASKS, with_log_reviews
from matriarch.decide.maintenance.report import RunReport, TaskResult, build_report, format_report
from matriarch.decide.maintenance.reviews import REVIEWS, review
from matriarch.decide.maintenance.stored_audit import KUBERNETES_HEADING
from matriarch.decide.maintenance.tasks import of_kind
from matriarch.decide.objects import rfc3339, status_of
from matriarch.decide.waits import WaitState
from matriarch.jobs.maintenance_spec import PROGRESS_KEY, RESULTS_KEY
from matriarch.kube.client import Object

_MAX_ERROR_LENGTH = 900  # characters; the whole message must fit in a status field


class _JobResults(Document):
    tasks: tuple[TaskResult, ...]


async def advance(env: Env, gathered: Gathered, run: MaintenanceRun) -> MaintenanceRun | RunReport:
    """Return the run's new state, or its report once it has finished."""
    if run.stopped is None and (cause := _stop_cause(gathered, run)) is not None:
        return run.model_copy(update={"stopped": cause})  # recorded first, because the cause may pass
    if run.job is not None:
        return await _advance_job(env, gathered, run, run.job)
    drills = _drills(gathered, run)
    is_over = run.stopped is not None or gathered.cluster.now >= datetime.fromisoformat(run.deadline)
    if drills.waiting and not run.dry_run and not is_over:
        change = {"metadata": {"annotations": {DRILL_REQUEST: gathered.run_name(run.number)}}}
        for name in drills.request:
            await env.kube.patch("BackupSchedule", gathered.cluster.namespace, name, change)
        return run.model_copy(update={"progress": f"Waiting for the drill of {', '.join(drills.waiting)}"})
    return await _finish(env, gathered, run, drills)


def _stop_cause(gathered: Gathered, run: MaintenanceRun) -> str | None:
    if gathered.interruption is not None:
        return gathered.interruption.message
    return "The schedule was suspended." if gathered.schedule.spec.suspend and run.request is None else None


async def _advance_job(env: Env, gathered: Gathered, run: MaintenanceRun, name: str) -> MaintenanceRun:
    """Start or watch the run's Job. In the returned run, `job` is None once the Job and its Pods have ended."""
    namespace = gathered.cluster.namespace
    now = gathered.cluster.now
    job = await read_job(env, namespace, name, gathered.schedule.metadata.uid, now)
    is_late = now >= datetime.fromisoformat(run.deadline)
    awaited = job.outcome("maintenance run", now)
    if awaited.state is WaitState.RUNNING:
        await clean_up(env, job, delete=run.stopped is not None)
        progress = awaited.message or (await _report_data(env, namespace, name)).get(PROGRESS_KEY) or "Starting the Job"
        return run.model_copy(update={"job_seen": True, "progress": progress[:MAX_STATUS_TEXT]})

    # The Job has ended, or does not exist. Create it only if it never did.
    failure = f"Job {name} did not run to its end."  # explains the tasks of which the Job reported nothing
    if awaited.state is WaitState.FAILED:
        failure = f"Job {name} failed: {awaited.message[:_MAX_ERROR_LENGTH]}"
    if job.job is None and not run.job_seen and run.stopped is None and not is_late:
        try:
            await start_job(env, gathered, run)
        except REFUSALS as error:
            failure = f"Job {name} could not be created: {error}."
        else:
            return run.model_copy(update={"job_seen": True})

    for pod in await env.kube.list("Pod", namespace, {"batch.kubernetes.io/job-name": name}):
        if status_of(pod).get("phase") == "Running" and not is_stuck(pod, now):
            return run  # The Pod of a deleted Job still saves its results.
    await revoke_access(env, namespace, name)
    return run.model_copy(update={"job": None, "job_failure": failure, "progress": "Writing the report"})


def _drills(gathered: Gathered, run: MaintenanceRun) -> Drills:
    if not of_kind(run.tasks, "drill"):
        return Drills()
    started = datetime.fromisoformat(run.started_at)
    accept_since = started if run.request is not None else started - RECENT_DRILL
    return plan_drills(gathered.cluster.schedules, gathered.run_name(run.number), DRILL_REQUEST, accept_since)


async def _finish(env: Env, gathered: Gathered, run: MaintenanceRun, drills: Drills) -> RunReport:
    """Combine the results of the Job, the drills and the reviews, and store the report in a ConfigMap."""
    name = gathered.run_name(run.number)
    cluster = gathered.cluster
    dry_run = bool(run.dry_run)
    data = await _report_data(env, cluster.namespace, name)
    parts: list[TaskResult] = []
    with contextlib.suppress(KeyError, ValueError):
        parts += msgspec.convert({"tasks": json.loads(data[RESULTS_KEY])}, _JobResults).tasks

    # Add a result for each task that the Job did not complete, or that runs outside it.
    reported = {part.name for part in parts if part.is_complete or run.stopped is None}
    if run.stopped is not None or cluster.cluster_object is None:
        done = set(of_kind(reported, "heavy"))
        parts += [
            TaskResult(t).log(f"The run was stopped. {run.stopped}", "unfinished") for t in run.tasks if t not in done
        ]
    else:
        parts += [TaskResult(t).log(run.job_failure or "", "failed") for t in job_tasks(run.tasks) if t not in reported]
        parts += [drill_result(task, drills, dry_run=dry_run) for task in of_kind(run.tasks, "drill")]
        periods = {task: gathered.periods[task] for task in run.tasks if task in LOG_TASKS}
        logs = asyncio.create_task(review_logs(env.kube, cluster.cluster_object, periods, env.now()))
        try:  # One after the other, the two could exceed the time of a reconcile.
            parts += await _review(env, cluster.cluster_object, run.tasks)
            with env.worker_slots.waiting():
                parts = with_log_reviews(parts, await logs)
        finally:
            logs.cancel()

    report = build_report(
        cluster.name, parts, started_at=run.started_at, finished_at=rfc3339(env.now()), dry_run=dry_run
    )
    texts = {"report.txt": format_report(report) + "\n", "report.json": json.dumps(msgspec.to_builtins(report))}
    await env.kube.apply(owned(gathered, "ConfigMap", name, data=texts), manager=MANAGER)
    return report


async def _review(env: Env, cluster: Object, tasks: list[str]) -> list[TaskResult]:
    parts = [part for task in tasks if (part := check_cluster(task, cluster)) is not None]
    if security := of_kind(tasks, "security"):
        audit = await audit_cluster(env, cluster)
        lines = (f"{KUBERNETES_HEADING} {len(audit.findings)}.", *audit.not_checked)
        parts += [TaskResult(task, lines=lines, findings=audit.findings) for task in security]
    reviews = [task for task in tasks if task in REVIEWS]
    if not reviews or (cluster["spec"].get("monitoring") or {}).get("enabled") is False:
        return parts + [TaskResult(task).log("spec.monitoring.enabled is false.", "skipped") for task in reviews]
    try:
        insights = await read_insights(env, cluster)
        return parts + [review(task, insights) for task in reviews]
    except Unavailable as error:
        return parts + [TaskResult(task).log(str(error), "failed") for task in reviews]


async def _report_data(env: Env, namespace: str, name: str) -> dict[str, str]:
    return dict((await env.kube.get("ConfigMap", namespace, name) or {}).get("data") or {})
