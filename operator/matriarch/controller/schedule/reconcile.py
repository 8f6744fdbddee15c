"""Reconcile a BackupSchedule: create the Backups that are due, prune old Backup resources, and run retention."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from matriarch.api.backup.options import BackupOptions
from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.cluster import defaults
from matriarch.common.errors import Refused
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup import base_backup, store
from matriarch.controller.backup.context import (
    OF_CLUSTER,
    BackupContext,
    cluster_store_location,
    creation_time,
    gather,
    is_finished,
    is_pinned,
)
from matriarch.controller.backup.restorability import record_attempt
from matriarch.controller.bootstrap.state import is_searching
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import clean_up, create_if_absent
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.schedule import cron, drill_status
from matriarch.controller.schedule import drill as schedule_drill
from matriarch.controller.schedule import retention as schedule_retention
from matriarch.controller.schedule.retention import RetentionState
from matriarch.controller.topology import schedules as member_schedules
from matriarch.controller.writes import apply_status
from matriarch.decide.backup.emptied_cluster import current_emptying
from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.backup.schedule import (
    CLUSTER_POLL,
    Run,
    RunPhase,
    ScheduleFacts,
    SchedulePlan,
    plan_schedule,
    run_name,
)
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, common_status, readiness_conditions
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import (
    Manifest,
    annotations_of,
    condition_of,
    parse_time,
    rfc3339,
    status_of,
    without_none,
)
from matriarch.decide.restore.retention_hold import DRILL_FAILED
from matriarch.decide.sqlite.backup import unsupported_option
from matriarch.decide.topology.schedule import SCHEDULE_OF
from matriarch.decide.verdict import Readiness
from matriarch.kube.client import Object
from matriarch.postgres.source_conninfo import SOURCE_ROLE
from matriarch.resources.backup import SCHEDULED_FOR, backup_resource

RETENTION_POLL = 60.0  # seconds between polls of a retention Job, which may be stuck waiting
_ENDED: Mapping[str | None, RunPhase] = {Phase.COMPLETE: RunPhase.COMPLETE, Phase.FAILED: RunPhase.FAILED}


@reconciles("BackupSchedule")
async def reconcile_schedule(key: Key, env: Env) -> float | None:
    """Reconcile one schedule, and return the seconds until its next reconcile."""
    resource = await env.kube.get("BackupSchedule", key.namespace, key.name)
    if resource is None or resource["metadata"].get("deletionTimestamp"):
        METRICS.forget_schedule(key.namespace, key.name)
        return None
    schedule = BackupSchedule.model_validate(resource)
    context = await gather(key.namespace, schedule.spec.cluster, env)
    if context.hibernates:
        schedule = schedule.model_copy(update={"spec": schedule.spec.model_copy(update={"suspend": True})})
    unsupported = await _share_with_members(resource, schedule, context, env)
    if context.has_members:
        return await _reconcile_parent(resource, schedule, context, unsupported, env)
    if parent := schedule.metadata.labels.get(SCHEDULE_OF):
        env.queue.add_after(Key("BackupSchedule", key.namespace, parent), 2.0)  # it sums up this one's status
    drill = await schedule_drill.read_drill_state(
        resource, schedule, context, env, cron.resumed_at(schedule, context.now)
    )
    if drill.plan.ended is not None and drill.backup is not None:
        file = status_of(drill.backup).get("backupName")
        await record_attempt(env, key.namespace, file, drill.job.report, "A drill")
    drill_hold = drill_status.retention_hold_reason(schedule, drill.status)
    retention = await schedule_retention.read_retention_state(schedule, context, env, drill_hold)
    plan = plan_schedule(_facts(resource, schedule, context, retention))
    await clean_up(env, retention.job, delete=retention.outdated)
    await _prune_and_create(env, resource, schedule, plan)
    retains = plan.retention_after is not None
    # Leave retention unrecorded, so that the next reconcile retries it.
    if plan.retention_after is not None and (
        refused := await schedule_retention.start(env, resource, schedule, context, plan.retention_after, drill_hold)
    ):
        plan = replace(plan, retention_after=None)
        retention = replace(retention, status={**retention.status, "frozen": refused[:MAX_STATUS_TEXT]})
    await _report(
        env,
        resource,
        schedule,
        context,
        plan,
        retention.status,
        drill.status,
        drill.conditions,
        drill_hold,
        exclusive=drill.plan.begin is not None or drill.plan.ended is not None,
    )
    await schedule_drill.execute_drill_plan(env, resource, schedule, context, drill)
    _publish_gauges(schedule, plan, drill.status, overdue=drill.plan.overdue)
    # A scheduled backup that is under way serves the drill just as well.
    if drill.awaited_backup is not None and plan.create is None and not plan.active:
        await _create(env, resource, schedule, drill.awaited_backup)
    if plan.create is not None or plan.prune or (plan.last_success and not plan.active):
        env.enqueue(OF_CLUSTER, key.namespace, schedule.spec.cluster)  # the cluster's backup health may have changed
    again = [wait.total_seconds() for wait in (plan.requeue, drill.requeue) if wait is not None]
    if context.hibernates:
        again.append(CLUSTER_POLL.total_seconds())  # a waking cluster triggers no event for its schedule
    if retains or (retention.run is not None and retention.run.state == "active"):
        again.append(RETENTION_POLL)
    return min(again, default=None)


async def _reconcile_parent(
    resource: Object, schedule: BackupSchedule, context: BackupContext, unsupported: str, env: Env
) -> float:
    """Reconcile the schedule of a cluster with members, whose copies run the drills and apply retention."""
    facts = _facts(resource, schedule, context, RetentionState())
    plan = plan_schedule(replace(facts, refusal=facts.refusal or unsupported or None))
    expired = await member_schedules.expired_backups(schedule.metadata.name, context, env)
    plan = replace(plan, retention_after=None, prune=tuple(sorted({*plan.prune, *expired})))
    await _prune_and_create(env, resource, schedule, plan)
    copies = await member_schedules.read_copies(resource, context, env)
    await _report(env, resource, schedule, context, plan, copies.retention, copies.drill, copies.conditions)
    _publish_gauges(schedule, plan, copies.drill, overdue=any(c.reason == "DrillOverdue" for c in copies.conditions))
    env.enqueue(OF_CLUSTER, context.namespace, context.name)
    return min(member_schedules.POLL, plan.requeue.total_seconds()) if plan.requeue else member_schedules.POLL


async def _prune_and_create(env: Env, resource: Object, schedule: BackupSchedule, plan: SchedulePlan) -> None:
    for name in plan.prune:
        await env.kube.delete("Backup", schedule.metadata.namespace, name)
    if plan.create is not None:
        name = run_name(schedule.metadata.name, plan.create)
        await _create(env, resource, schedule, name, {SCHEDULED_FOR: rfc3339(plan.create)})


def _publish_gauges(schedule: BackupSchedule, plan: SchedulePlan, drills: Mapping[str, Any], *, overdue: bool) -> None:
    namespace = schedule.metadata.namespace
    name = schedule.metadata.name
    METRICS.forget_schedule(namespace, name)  # the schedule may have pointed at another cluster
    METRICS.schedules[namespace, schedule.spec.cluster, name] = {
        **drill_status.drill_gauges(drills, asked=schedule.spec.drill is not None, overdue=overdue),
        "matriarch_backup_schedule_stalled": float(plan.verdict.readiness is Readiness.STALLED),
    }


async def _share_with_members(resource: Object, schedule: BackupSchedule, context: BackupContext, env: Env) -> str:
    """Keep the members' copies of the schedule current. Return why the schedule cannot run on their parent, or ""."""
    if not context.has_members and schedule.status.observed_generation == schedule.metadata.generation:
        return ""  # only a changed schedule can have copies for another cluster
    refusal = member_schedules.refusal(schedule) if context.has_members else ""
    try:
        await member_schedules.write_copies(resource, None if refusal else context.cluster_object, env)
    except Refused as error:
        return str(error)
    return refusal


def _facts(
    resource: Object, schedule: BackupSchedule, context: BackupContext, retention: RetentionState
) -> ScheduleFacts:
    spec = schedule.spec
    status = schedule.status
    fires, refusal = cron.read(spec.cron, spec.time_zone, context.now)
    if context.is_sqlite and (unsupported := unsupported_option(spec.method, spec.format)) is not None:
        refusal = refusal or unsupported.message
    own = [b for b in context.records if b.schedule == schedule.metadata.name]
    drilled = status.drill.active.backup if status.drill is not None and status.drill.active is not None else None
    needed = {drilled, *_around_emptying(context)}
    return ScheduleFacts(
        name=schedule.metadata.name,
        cluster=spec.cluster,
        missing=_missing(resource, context),
        created=creation_time(resource),
        now=context.now,
        refusal=refusal,
        fires=fires,
        since=cron.changed_at(schedule, context.now),
        suspended=bool(spec.suspend),
        resumed=cron.resumed_at(schedule, context.now),
        hibernated=context.hibernates,
        last_run=parse_time(status.last_run),
        runs=tuple(
            replace(
                run,
                proven=run.backup_id in context.proven,
                pinned=run.pinned or run.backup_id in context.read or run.name in needed,
            )
            for run in map(_run, own)
        ),
        catch_up=timedelta(seconds=spec.starting_deadline_seconds) if spec.starting_deadline_seconds else None,
        overlap=spec.concurrency == "Allow",
        keep_complete=(spec.history.successful if spec.history else None) or defaults.HISTORY_SUCCESSFUL,
        keep_failed=_or(spec.history.failed if spec.history else None, defaults.HISTORY_FAILED),
        retention_run=retention.run,
        wants_first=_wants_first_backup(schedule, context),
        cloned=_cloned_at(context),
        has_data=_has_data(context),
        other_backups={b.id: b.name for b in context.records if b.schedule != schedule.metadata.name and b.id},
    )


def _wants_first_backup(schedule: BackupSchedule, context: BackupContext) -> bool:
    """Restored data gets its first backup from `base_backup`, and a member from its parent's schedule."""
    if schedule.spec.immediate is False or SCHEDULE_OF in schedule.metadata.labels:
        return False
    return not context.own and not base_backup.is_missing(context)


def _cloned_at(context: BackupContext) -> datetime | None:
    cluster = context.cluster
    return parse_time(cluster.metadata.creation_timestamp) if cluster is not None and cluster.is_replica else None


def _has_data(context: BackupContext) -> bool:
    if context.cluster is None or is_searching(context.cluster):
        return False
    if context.has_members and condition_of(context.cluster_object, "Ready").get("status") != "True":
        return False  # A backup would leave out the members that are still joining.
    # Another kind of source lacks the role for backups. The first one then waits for the promotion.
    replica = context.cluster.spec.replica
    if replica is not None and replica.enabled and replica.source.user not in (None, SOURCE_ROLE):
        return False
    return base_backup.is_in_service(context) and all(map(is_finished, context.restores))


def _missing(schedule: Object, context: BackupContext) -> timedelta | None:
    """Return how long the cluster has been missing, according to the schedule's Ready condition."""
    if context.cluster_object is not None:
        return None
    ready = condition_of(schedule, "Ready")
    since = parse_time(ready["lastTransitionTime"]) if ready.get("reason") == "MissingCluster" else None
    return context.now - (since or context.now)


def _around_emptying(context: BackupContext) -> tuple[str, ...]:
    """Return the Backups by which health and Restores recognize an emptied database, until retention deletes them."""
    emptying = current_emptying(context.records)
    return (emptying.last_with_data.backup, emptying.first_empty.backup) if emptying is not None else ()


def _or(value: int | None, otherwise: int) -> int:
    return otherwise if value is None else value  # 0 is a valid value


def _run(backup: BackupRecord) -> Run:
    defect = backup.defect  # kept in the store, and never counted as a success
    error = backup.status.get("error") or {}
    return Run(
        name=backup.name,
        uid=backup.resource["metadata"]["uid"],
        scheduled=_scheduled(backup.resource),
        phase=RunPhase.FAILED if defect else _ENDED.get(backup.phase, RunPhase.ACTIVE),
        finished=backup.finished_at,
        backup_id=backup.id,
        pinned=is_pinned(backup.resource),
        unrestorable=backup.is_unrestorable,
        message=f"{defect.reason}. {defect.message}" if defect else error.get("message") or "",
    )


def _scheduled(backup: Manifest) -> datetime:
    """Return the Backup's scheduled time, or its creation time if the annotation is missing or invalid.

    Any user who creates a Backup can set the annotation, and a bad value must not block the schedule.
    """
    try:
        scheduled_for = parse_time(annotations_of(backup).get(SCHEDULED_FOR))
    except ValueError:
        scheduled_for = None
    return scheduled_for if scheduled_for is not None and scheduled_for.tzinfo is not None else creation_time(backup)


async def _create(
    env: Env, owner: Object, schedule: BackupSchedule, name: str, annotations: Object | None = None
) -> None:
    """Create one of the schedule's Backups. It has no owner reference, so it outlives a deleted schedule."""
    spec = schedule.spec.model_dump(by_alias=True, exclude_none=True, include=set(BackupOptions.model_fields))
    own = schedule.metadata
    if await create_if_absent(env, backup_resource(own.namespace, name, spec, annotations, own.name)):
        await env.recorder.record(owner, "BackupCreated", f"Created Backup {name}.", kind="Normal")


def _spec_conditions(resource: Object, schedule: BackupSchedule, context: BackupContext) -> list[Condition]:
    """Return the Suspended and Advice conditions, where they apply."""
    result = []
    if context.hibernates:
        message = f"Scheduled backups are suspended while DatabaseCluster {context.name} hibernates."
        result.append(Condition(ConditionType.SUSPENDED, "True", "ClusterHibernated", message))
    elif schedule.spec.suspend:
        result.append(Condition(ConditionType.SUSPENDED, "True", "BySpec", "Scheduled backups are suspended."))
    elif condition_of(resource, "Suspended"):
        result.append(Condition(ConditionType.SUSPENDED, "False", "Resumed", "Scheduled backups have resumed."))

    if (location := cluster_store_location(context, schedule.spec.store)) is not None:
        has_object_lock = location.store.s3 is not None and location.store.s3.object_lock is not None
        days = cron.kept_days(schedule.spec, context.now) if has_object_lock else 0
        if advice := store.lock_advice(location.store, days, "retention"):
            result.append(Condition(ConditionType.ADVICE, "True", "ReviewSpec", advice))
    return result


async def _report(
    env: Env,
    resource: Object,
    schedule: BackupSchedule,
    context: BackupContext,
    plan: SchedulePlan,
    retention: Mapping[str, Any],
    drills: Mapping[str, Any],
    drill_conditions: tuple[Condition, ...],
    drill_hold: str = "",
    *,
    exclusive: bool = False,
) -> None:
    previous = status_of(resource)
    desired = [*readiness_conditions(plan.verdict), *drill_conditions, *_spec_conditions(resource, schedule, context)]
    runs = [_run(b) for b in context.records if b.schedule == schedule.metadata.name and b.name not in plan.prune]
    failures = [run.finished for run in runs if run.phase is RunPhase.FAILED and run.finished]
    newest = runs[-1].name if runs else None
    if plan.create:
        newest = run_name(schedule.metadata.name, plan.create)
    retained = {"after": plan.retention_after} if plan.retention_after else dict(retention)
    if drill_hold:
        retained |= {"frozen": drill_hold[:MAX_STATUS_TEXT], "frozenReason": DRILL_FAILED}
    phase = "Suspended" if schedule.spec.suspend else "Active"
    if plan.verdict.readiness is Readiness.STALLED:
        phase = "Stalled"
    status = {
        **common_status(resource, phase, desired, context.now),
        "since": rfc3339(cron.changed_at(schedule, context.now)),
        "timing": cron.timing(schedule, schedule.spec.cron),
        "nextRun": rfc3339(plan.next_run),
        "lastRun": rfc3339(plan.last_run),
        "lastBackup": newest or previous.get("lastBackup"),
        "lastSuccess": rfc3339(plan.last_success) if plan.last_success else previous.get("lastSuccess"),
        "lastFailure": rfc3339(max(failures)) if failures else previous.get("lastFailure"),
        "active": [*plan.active, *([newest] if plan.create and newest else [])],
        "retention": retained or None,
        **drills,
    }
    status = without_none(status)
    if status != previous:
        # A drill must begin and end only once.
        await apply_status(env, resource, status, if_same="resourceVersion" if exclusive else None)
    dependants.notify(env, resource, status)
    if status == previous:
        return
    if any(status.get(key) != previous.get(key) for key in ("nextRun", "lastDrill")):
        env.enqueue(OF_CLUSTER, context.namespace, context.name)  # The cluster's status repeats these.
    if plan.verdict.readiness is Readiness.STALLED:
        await env.recorder.record(resource, plan.verdict.reason, plan.verdict.message, kind="Warning")
