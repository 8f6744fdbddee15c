"""Reconcile a Restore: gather the facts, compute a plan and execute its next step. Each Restore runs only once.

This module has what all modes share. `modes.py` lists the steps of each.
"""

from __future__ import annotations

from dataclasses import replace

from matriarch.api.restore import Restore, RestoreStatus
from matriarch.controller.backup.context import OF_CLUSTER, is_finished
from matriarch.controller.backup.restorability import record_attempt
from matriarch.controller.backup.status import JOBS_OWN
from matriarch.controller.bootstrap.state import BOOTSTRAP_OF
from matriarch.controller.conversion.restore import is_conversion, reconcile_conversion
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, expire_soon, read_job, resume_job
from matriarch.controller.operations import admission
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.restore import application, credentials
from matriarch.controller.restore.deleted_roles import disable_late_deletions
from matriarch.controller.restore.gather import read_restore
from matriarch.controller.restore.latest import resolve_latest
from matriarch.controller.restore.modes import SEQUENCES, Step
from matriarch.controller.restore.status import restore_status
from matriarch.controller.restore.view import RestoreView
from matriarch.controller.sqlite.restore import release_volume
from matriarch.controller.topology import restore as topology_restore
from matriarch.controller.writes import apply_status, record_restore_start
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import status_of
from matriarch.decide.restore import later_writes
from matriarch.decide.restore.cache import cache_timeout_warning
from matriarch.decide.restore.facts import RestorePlan
from matriarch.decide.restore.plan import plan_restore
from matriarch.decide.restore.scheduled_jobs import describe_jobs
from matriarch.kube.client import Object


@reconciles("Restore")
async def reconcile_restore(key: Key, env: Env) -> float | None:
    """Reconcile one Restore, and return the seconds until its next reconcile."""
    resource = await env.kube.get("Restore", key.namespace, key.name)
    if resource is None or resource["metadata"].get("deletionTimestamp"):
        await _release_deleted(key, env)
        return None
    resource = await run_once.mark_started(env, resource)
    restore = Restore.model_validate(resource)
    if is_finished(resource):
        await _release_finished(env, resource, restore)
        return None

    # The check refuses a Restore of a part that converts, or that concerns members.
    if restore.spec.is_whole and is_conversion(restore):
        return await reconcile_conversion(resource, restore, env)
    resource, unresolved = await resolve_latest(env, resource)
    restore = Restore.model_validate(resource)
    if restore.spec.is_whole and unresolved is None and await topology_restore.concerns_members(restore, env):
        return await topology_restore.reconcile_restore(resource, restore, env)
    may_start = restore.spec.in_place is not None and restore.status.phase != Phase.RUNNING
    async with admission(env, key.namespace, restore.spec.target.cluster, needed=may_start) as operations:
        view = await read_restore(env, resource, restore, operations, unresolved)
        plan = await _advance(env, view)
        await _clean_up(env, view, plan)
    return plan.requeue.total_seconds() if plan.requeue is not None else None


async def _advance(env: Env, view: RestoreView) -> RestorePlan:
    """Work on the current step, and return the plan that is now in the status."""
    step = SEQUENCES[view.facts.mode][view.step] if view.step is not None else Step()
    for read in step.reads:
        await read(env, view)

    plan = plan_restore(view.facts)

    # Record the plan before acting on it, so that a restarted controller continues from the same step.
    if _ends_step(view, plan):
        await _record_on_backup(env, view)
        await disable_late_deletions(env, view, plan)
    await _record(env, view, plan)
    try:
        if plan.resume_job:
            await resume_job(env, view.context.namespace, view.job_name)
        elif step.action is not None:
            await step.action(env, view, plan)
    except REFUSALS as error:
        plan = plan_restore(replace(view.facts, refused=str(error)))
        await _record(env, view, plan, refused=True)
    return plan


def _ends_step(view: RestoreView, plan: RestorePlan) -> bool:
    return plan.finished or plan.step is not view.step


async def _record_on_backup(env: Env, view: RestoreView) -> None:
    """Mark the Backup as unrestorable, or clear that mark, according to the result of the step's Job."""
    spec = view.restore.spec
    # With a recovery target or another copy of the store, a failure need not be the Backup's.
    if spec.is_whole and spec.recovery_target is None and spec.source.store is None:
        attempt = f"Restore {view.restore.metadata.name}"
        await record_attempt(env, view.context.namespace, view.source.backup, view.job.report, attempt)


async def _record(env: Env, view: RestoreView, plan: RestorePlan, *, refused: bool = False) -> None:
    """Write the status and its Events."""
    status = restore_status(
        view.resource,
        plan,
        view.facts.mode,
        now=view.context.now,
        job=view.job_name,
        safety=view.facts.safety_name,
        report=None if refused else view.job.report,
        scheduled_jobs="" if refused else _scheduled_jobs(view),
        gone=view.source.cluster is None and BOOTSTRAP_OF not in view.restore.metadata.labels,
        source_wal=view.restore.status.source_wal,
    )
    recorded = RestoreStatus.model_validate(status)
    previous = {field: value for field, value in status_of(view.resource).items() if field not in JOBS_OWN}
    if status != previous:
        has_advanced = _step_states(recorded) != _step_states(view.restore.status)
        # The precondition keeps these steps off a Restore that was deleted and recreated meanwhile.
        await apply_status(env, view.resource, status, if_same="resourceVersion" if has_advanced else None)
    await _record_events(env, view, recorded, plan)


def _scheduled_jobs(view: RestoreView) -> str:
    """Return the note on scheduled jobs, once this Restore has created a copy of a cluster."""
    restore = view.restore
    is_copy = view.facts.mode.creates_cluster and BOOTSTRAP_OF not in restore.metadata.labels
    if not is_copy or not restore.status.target_uid or view.context.cluster_object is None:
        return ""
    return describe_jobs(view.context.cluster_object)


def _step_states(status: RestoreStatus) -> list[str]:
    return [step.state for step in status.steps]


async def _record_events(env: Env, view: RestoreView, status: RestoreStatus, plan: RestorePlan) -> None:
    resource = view.resource
    if plan.phase is Phase.RUNNING and view.facts.phase is not Phase.RUNNING:
        await record_restore_start(env, resource)
    if plan.phase is Phase.FAILED:
        await env.recorder.record(resource, plan.verdict.reason, plan.verdict.message, kind="Warning")
    elif plan.phase is Phase.COMPLETE:
        messages = {condition.type: condition.message for condition in status.conditions}
        await env.recorder.record(resource, "RestoreComplete", messages["Complete"], kind="Normal")
        if warning := messages.get(later_writes.CONDITION):
            await env.recorder.record(resource, later_writes.CONDITION, warning, kind="Warning")
        if view.facts.is_emptying_cache:
            warning = cache_timeout_warning(view.context.name)
            await env.recorder.record(resource, "CacheNotEmptied", warning, kind="Warning")
    elif plan.step is not view.step and plan.step is not None:
        await env.recorder.record(resource, "StepBegins", f"Step {plan.step} has started.", kind="Normal")


async def _clean_up(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    """Clean up after a step that has ended, and wake the reconcilers that wait for it."""
    context = view.context
    job = view.job
    if job.manifest is not None and _ends_step(view, plan):
        await release_volume(env, job.manifest)
        if view.facts.mode.is_live and not context.is_sqlite:  # to free the volume of its temporary server
            await expire_soon(env, job.manifest)
    await clean_up(env, job, delete=plan.phase is Phase.FAILED and job.active)
    if plan.finished:
        await credentials.revoke(env, view.resource, context.name)
    if _ends_step(view, plan):
        env.enqueue(OF_CLUSTER, context.namespace, context.name)
        env.enqueue("DatabaseCluster", context.namespace, context.name)
    if plan.finished and view.facts.mode.in_place:  # last, so that a workload that fails to start blocks nothing else
        await application.restart_workloads(env, context.namespace, done=view.restore.metadata.uid)


async def _release_finished(env: Env, resource: Object, restore: Restore) -> None:
    """Repeat the final clean-up, in case the previous controller exited before it."""
    namespace = restore.metadata.namespace
    if restore.status.phase == Phase.FAILED and restore.status.job:
        job = await read_job(env, namespace, restore.status.job, restore.metadata.uid, env.now())
        await clean_up(env, job, delete=job.active)
    await credentials.revoke(env, resource, restore.spec.target.cluster)
    if restore.spec.in_place is not None:
        await application.restart_workloads(env, namespace)


async def _release_deleted(key: Key, env: Env) -> None:
    """Restart whatever a deleted Restore had stopped. Its target is unknown, so queue all clusters in the namespace."""
    await application.restart_workloads(env, key.namespace)
    for cluster in await env.kube.list("DatabaseCluster", key.namespace):
        env.enqueue("DatabaseCluster", key.namespace, cluster["metadata"]["name"])
