"""Run the restore drills of one schedule.

One reconcile records a drill in the status, and a later one creates its Job.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from matriarch.api.backup.drill import ANNOTATION
from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.backup.spec import Backup
from matriarch.common.errors import Refused
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.controller.backup import store
from matriarch.controller.backup.context import OF_CLUSTER, BackupContext
from matriarch.controller.backup.restorability import has_lost_objects
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_job, expire_soon, read_job
from matriarch.controller.jobs.status import ABSENT, JobStatus
from matriarch.controller.schedule import cron, first_drill
from matriarch.controller.schedule import drill_job as schedule_drill_job
from matriarch.controller.schedule.drill_status import drill_status, latest, stored_message
from matriarch.decide.backup.record import (
    newest_backup,
)
from matriarch.decide.conditions import Condition
from matriarch.decide.cron import NEVER
from matriarch.decide.jobs import check_dependencies
from matriarch.decide.objects import parse_time, status_of
from matriarch.decide.restore.drill import ActiveDrill, DrillCandidate, DrillFacts, DrillPlan, LastDrill, plan_drill
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.resources.jobs.drill_job import drill_job, has_claim


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillState:
    """The drill plan, and the resulting status fields and conditions of the schedule."""

    plan: DrillPlan
    status: Mapping[str, Any]
    """The status fields `drill`, `lastDrill` and `drills`."""
    conditions: tuple[Condition, ...]
    backup: Object | None
    """The Backup that the running drill restores."""
    job: JobStatus
    awaited_backup: str | None = None
    """The name of the Backup to take before the drill begins."""

    @property
    def requeue(self) -> timedelta | None:
        return self.plan.requeue


async def read_drill_state(
    resource: Object, schedule: BackupSchedule, context: BackupContext, env: Env, resumed: datetime | None
) -> DrillState:
    """Gather the drill facts and compute the plan. Writes nothing."""
    active = schedule.status.drill.active if schedule.status.drill else None
    job_status = ABSENT
    if active is not None:
        job_status = await read_job(env, context.namespace, active.job, schedule.metadata.uid, context.now)
    backup = _newest_good(context, schedule.metadata.name)
    facts = _facts(schedule, context, backup, job_status, resumed)
    if latest(status_of(resource), asked=facts.asked) is None:
        facts = replace(facts, last=None)
    plan = plan_drill(facts)
    is_due = active is None and (plan.begin is not None or plan.ended is not None)
    awaited = first_drill.awaited_backup(schedule, context) if is_due else None
    if awaited is not None:
        plan = plan_drill(replace(facts, awaits_backup=True))
    if plan.begin is not None and backup is not None:
        plan = plan_drill(replace(facts, blocked=await _blocked(env, schedule, context, backup)))
    restored = next((b for b in context.backups if active and b["metadata"]["name"] == active.backup), None)
    chosen = backup if plan.begin is not None else restored
    status = drill_status(resource, plan, context, job_status.report, chosen)
    conditions = (plan.restorable,) if plan.restorable else ()
    return DrillState(
        plan=plan, status=status, conditions=conditions, backup=restored, job=job_status, awaited_backup=awaited
    )


def _facts(
    schedule: BackupSchedule,
    context: BackupContext,
    backup: Object | None,
    job_status: JobStatus,
    resumed: datetime | None,
) -> DrillFacts:
    spec = schedule.spec
    status = schedule.status.drill
    last = schedule.status.last_drill
    fires, refusal = cron.read(spec.drill.cron, spec.time_zone, context.now) if spec.drill else (NEVER, None)
    active = status.active if status else None
    return DrillFacts(
        now=context.now,
        asked=spec.drill is not None,
        refusal=refusal,
        fires=fires,
        suspended=bool(spec.suspend),
        since=cron.drill_changed_at(schedule, context.now),
        resumed=resumed,
        last_run=parse_time(status.last_run) if status else None,
        request=(schedule.metadata.annotations.get(ANNOTATION) or "")[:MAX_SHORT_TEXT] or None,
        handled=status.handled if status else None,
        newest=_drill_candidate(backup),
        active=ActiveDrill(
            backup=active.backup,
            started=parse_time(active.started_at) or context.now,
            scheduled=parse_time(active.scheduled_for),
            seen=bool(active.job_seen),
        )
        if active is not None
        else None,
        job=job_status.job,
        result=job_status.result,
        last=LastDrill(
            passed=last.result == "Passed",
            backup=last.backup or "",
            reason=last.reason,
            message=stored_message(last.message, last.reason),
        )
        if last is not None
        else None,
    )


def _newest_good(context: BackupContext, schedule: str) -> Object | None:
    """Return the schedule's newest good Backup. One that failed to restore is tried again, unless it is lost."""
    own = [b for b in context.records if b.schedule == schedule and b.can_attempt_restore and b.finished_at and b.file]
    newest = newest_backup(backup for backup in own if not has_lost_objects(backup)) or newest_backup(own)
    return dict(newest.resource) if newest is not None else None


def _drill_candidate(backup: Object | None) -> DrillCandidate | None:
    finished = parse_time(backup["status"]["finishedAt"]) if backup is not None else None
    if backup is None or finished is None:
        return None
    return DrillCandidate(name=backup["metadata"]["name"], finished=finished)


async def _blocked(env: Env, schedule: BackupSchedule, context: BackupContext, backup: Object) -> Verdict | None:
    """Return why a drill Job could not restore this Backup. This is checked before the Job is created."""
    if context.cluster is None:
        message = f"DatabaseCluster {schedule.spec.cluster} does not exist, and a drill needs its image and settings."
        return Verdict.stalled("MissingCluster", message)
    location = await store.locate(env.kube, Backup.model_validate(backup), context.cluster)
    if location is None:
        message = f"Backup {backup['metadata']['name']} does not record which store holds it."
        return Verdict.stalled("UnknownStore", message)
    if missing := check_dependencies(await store.needs(env.kube, context.namespace, location)):
        return missing
    try:
        schedule_drill_job.drill_templates(env, schedule, context, backup, location, "", backup)
    except Refused as error:
        return Verdict.stalled(error.reason, str(error))
    return None


async def execute_drill_plan(
    env: Env, resource: Object, schedule: BackupSchedule, context: BackupContext, seen: DrillState
) -> None:
    """Create the drill's Job, and record Events for its start and end. Call this after the status is written."""
    plan = seen.plan
    active = schedule.status.drill.active if schedule.status.drill else None
    await clean_up(env, seen.job, delete=plan.ended is not None and seen.job.active)
    if plan.begin is not None:
        message = f"A drill of Backup {plan.begin.backup} has started."
        await env.recorder.record(resource, "DrillStarted", message, kind="Normal")
    if plan.make_job and active is not None:
        await _make(env, resource, schedule, context, seen, active.job)
    if plan.ended is not None:
        if plan.ended.passed:
            await env.recorder.record(resource, "DrillPassed", plan.ended.message, kind="Normal")
        else:
            await env.recorder.record(resource, "DrillFailed", plan.ended.message, kind="Warning")
        env.enqueue(OF_CLUSTER, context.namespace, schedule.spec.cluster)  # the result may change ObjectivesMet
        if seen.job.manifest is not None and has_claim(seen.job.manifest):
            await expire_soon(env, seen.job.manifest)  # its volume stays allocated for as long as the Job exists


async def _make(
    env: Env, resource: Object, schedule: BackupSchedule, context: BackupContext, seen: DrillState, name: str
) -> None:
    location = None
    if seen.backup is not None:
        location = await store.locate(env.kube, Backup.model_validate(seen.backup), context.cluster)
    try:
        if seen.backup is None or location is None:
            raise Refused("The Backup chosen for the drill no longer exists.", reason="MissingBackup")
        template, drill = schedule_drill_job.drill_templates(
            env, schedule, context, seen.backup, location, name, resource
        )
        await create_job(env, template, partial(drill_job, drill=drill))
    except REFUSALS as e:  # reported, and retried for a while
        await env.recorder.record(resource, "JobRefused", f"Cannot create the drill's Job: {e}", kind="Warning")
