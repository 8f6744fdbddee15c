"""Reconcile a MaintenanceSchedule. A run is recorded in the status before any of its work starts."""

from __future__ import annotations

import contextlib

from matriarch.api.maintenance import MaintenanceRun, MaintenanceScheduleStatus
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.maintenance.gather import Gathered, gather, schedule_facts
from matriarch.controller.maintenance.run import advance
from matriarch.controller.maintenance.status import status_document, with_report, with_run
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.writes import apply_status
from matriarch.decide.maintenance.plan import plan_schedule, running
from matriarch.decide.maintenance.report import RunReport
from matriarch.decide.maintenance.window import next_opening
from matriarch.decide.verdict import Verdict
from matriarch.jobs.maintenance_spec import PROGRESS_KEY, RESULTS_KEY
from matriarch.kube.errors import NotFound

RUNNING_POLL = 5.0  # seconds; the Job and its report are watched, but drills, Restores and Migrations are not
WAITING_POLL = 10.0
IDLE_POLL = 300.0


@reconciles("MaintenanceSchedule")
async def reconcile_maintenance(key: Key, env: Env) -> float | None:
    """Reconcile one schedule, and return the seconds until its next reconcile."""
    resource = await env.kube.get("MaintenanceSchedule", key.namespace, key.name)
    if resource is None or resource["metadata"].get("deletionTimestamp"):
        return None
    gathered = await gather(resource, env)
    status = gathered.schedule.status
    window = gathered.window
    now = gathered.cluster.now
    if status.active is not None:
        return await _continue_run(env, gathered, status.active)
    if window is None:
        assert gathered.interruption is not None
        await _record(env, gathered, status, gathered.interruption)
        return None
    plan = plan_schedule(await schedule_facts(gathered, window, env))
    await _record(env, gathered, with_run(gathered, plan.begin) if plan.begin else status, plan.verdict)
    if plan.begin is not None:
        return 0.0
    if plan.verdict.reason in ("WaitingForCluster", "MissingCluster"):
        return WAITING_POLL
    return min(max((next_opening(window, now).start - now).total_seconds(), 1.0), IDLE_POLL)


async def _continue_run(env: Env, gathered: Gathered, run: MaintenanceRun) -> float:
    status = gathered.schedule.status
    outcome = await advance(env, gathered, run)
    if isinstance(outcome, RunReport):
        await _end_run(env, gathered, run, outcome)
        return 0.0
    verdict = running(outcome.tasks, f"{outcome.progress.rstrip('.')}." if outcome.progress else "")
    await _record(env, gathered, status.model_copy(update={"active": outcome}), verdict)
    return 0.0 if (outcome.job, outcome.stopped) != (run.job, run.stopped) else RUNNING_POLL


async def _end_run(env: Env, gathered: Gathered, run: MaintenanceRun, report: RunReport) -> None:
    namespace = gathered.cluster.namespace
    name = gathered.run_name(run.number)
    status = with_report(gathered, run, report)
    await _record(env, gathered, status, Verdict.ready("Scheduled", "Waiting for the next window."))
    reason = f"Maintenance{report.result}"
    message = f"{report.summary} See ConfigMap {name}."
    await env.recorder.record(gathered.found, reason, message, kind="Normal" if report.result == "Clean" else "Warning")
    for old in {r.config_map for r in gathered.schedule.status.reports} - {r.config_map for r in status.reports}:
        if old.startswith(name.removesuffix(str(run.number))):  # A status can be edited, or restored from a copy.
            await env.kube.delete("ConfigMap", namespace, old)
    with contextlib.suppress(NotFound):
        await env.kube.patch("ConfigMap", namespace, name, {"data": {RESULTS_KEY: None, PROGRESS_KEY: None}})


async def _record(env: Env, gathered: Gathered, status: MaintenanceScheduleStatus, verdict: Verdict) -> None:
    document = status_document(gathered, status, verdict)
    if document != gathered.found.get("status"):
        # The precondition keeps a run from starting for a spec that has changed meanwhile.
        await apply_status(env, gathered.found, document, if_same="resourceVersion")
    dependants.notify(env, gathered.found, document)
