"""Reconcile a Restore: gather the facts, compute a plan and execute its next step. Each Restore runs only once."""

from __future__ import annotations

from dataclasses import replace

from matriarch.api.restore import CheckedBackup, Restore
from matriarch.controller.backup.context import OF_CLUSTER, BackupContext, gather, is_finished
from matriarch.controller.backup.restorability import record_attempt
from matriarch.controller.bootstrap.state import BOOTSTRAP_OF
from matriarch.controller.conversion.restore import is_conversion, reconcile_conversion
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import (
    REFUSALS,
    clean_up,
    create_if_absent,
    create_job,
    expire_soon,
    read_job,
    resume_job,
)
from matriarch.controller.jobs.status import ABSENT
from matriarch.controller.operations import admission
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.restore import application, credentials, live_jobs, recovery_target
from matriarch.controller.restore import gather as restore_gather
from matriarch.controller.restore import physical as restore_physical
from matriarch.controller.restore.jobs import RestoreJobs
from matriarch.controller.restore.new_cluster import new_cluster_manifest, scheduled_jobs_note
from matriarch.controller.restore.source import RestoreSourceState, source_of, started_as_physical
from matriarch.controller.restore.status import restore_status
from matriarch.controller.sqlite import litestream_restore
from matriarch.controller.sqlite.restore import release_volume
from matriarch.controller.topology import restore as topology_restore
from matriarch.controller.writes import apply_status
from matriarch.decide.backup.chain import MAX_CHAIN_LENGTH, NEW_CHAIN_AFTER
from matriarch.decide.jobs import Phase
from matriarch.decide.operations.holder import Operation
from matriarch.decide.restore import later_writes
from matriarch.decide.restore.facts import Mode, RestorePlan, RestoreStep
from matriarch.decide.restore.plan import plan_restore
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.kube.client import Object
from matriarch.resources.backup import RESTORE, backup_resource
from matriarch.resources.jobs.job import job_name
from matriarch.resources.members import PARENT_LABEL

_JOB_STEPS = (RestoreStep.VERIFY, RestoreStep.RESTORE, RestoreStep.TABLES, RestoreStep.UNDO)


@reconciles("Restore")
async def reconcile_restore(key: Key, env: Env) -> float | None:
    """Reconcile one Restore, and return the seconds until its next reconcile."""
    resource = await env.kube.get("Restore", key.namespace, key.name)
    if resource is None or resource["metadata"].get("deletionTimestamp"):
        await _release_deleted(key, env)
        return None
    target = resource["spec"]["target"]["cluster"]
    resource = await run_once.mark_started(env, resource)
    if is_finished(resource):
        await _end_job(env, resource)  # in case the previous controller exited before it cleaned up
        await credentials.revoke(env, resource, target)
        if resource["spec"].get("inPlace"):
            await application.restart_workloads(env, key.namespace)
        return None

    restore = Restore.model_validate(resource)
    is_whole = not restore.spec.is_live and restore.spec.database is None  # otherwise the check refuses members
    if is_whole and is_conversion(restore):
        return await reconcile_conversion(resource, restore, env)
    if is_whole and await topology_restore.concerns_members(restore, env):
        return await topology_restore.reconcile_restore(resource, restore, env)
    may_start = restore.spec.in_place is not None and restore.status.phase != Phase.RUNNING
    async with admission(env, key.namespace, target, needed=may_start) as operations:
        return await _advance(key, resource, restore, operations, env, is_whole=is_whole)


async def _advance(
    key: Key, resource: Object, restore: Restore, operations: tuple[Operation, ...], env: Env, *, is_whole: bool
) -> float | None:
    """Take one step, and return the seconds until the next. `is_whole` means that the whole cluster is restored."""
    target = restore.spec.target.cluster
    context = await gather(key.namespace, target, env)
    source = await source_of(restore, env)
    mode = _mode(restore, source)
    step = restore_gather.current_step(restore, mode)
    name = job_name(target, str(step), restore.metadata.uid, restore.status.attempt or 1)
    job_status = ABSENT
    if step in _JOB_STEPS:
        job_status = await read_job(env, key.namespace, name, restore.metadata.uid, context.now)
    facts = await restore_gather.facts(
        resource, restore, mode, context, source, name if step in _JOB_STEPS else None, job_status, env
    )

    # Before the check starts, ask the source how far its writes reach.
    if (
        step is RestoreStep.VERIFY
        and _is_physical_recovery(mode, source)
        and job_status.job is None
        and not facts.work.noted
    ):
        restore, unsettled = await recovery_target.resolve_source_wal(env, restore, source)
        facts = replace(facts, unsettled=unsettled)
    if step is RestoreStep.VERIFY and source.shipped and job_status.job is None:
        shipped_until, unsettled = await litestream_restore.ask_source(env, restore, source)
        facts = replace(facts, unsettled=unsettled)
        source = replace(source, shipped_until=shipped_until)

    plan = plan_restore(replace(facts, operations=operations))
    # With a recovery target or another copy of the store, a failure need not be the Backup's.
    if (
        is_whole
        and restore.spec.recovery_target is None
        and restore.spec.source.store is None
        and (plan.finished or plan.step is not step)
    ):
        await record_attempt(env, key.namespace, source.backup, job_status.report, f"Restore {key.name}")

    # Record the plan before acting on it, so that a restarted controller continues from the same step.
    is_copy = (
        mode in (Mode.NEW, Mode.RECOVER) and restore.status.target_uid and BOOTSTRAP_OF not in restore.metadata.labels
    )
    status = restore_status(
        resource,
        plan,
        mode,
        now=context.now,
        job=name,
        safety=facts.safety_name,
        report=job_status.report,
        scheduled_jobs=scheduled_jobs_note(context.cluster) if is_copy and context.cluster is not None else "",
        gone=source.cluster is None and BOOTSTRAP_OF not in restore.metadata.labels,
    )
    if restore.status.source_wal is not None:
        status["sourceWal"] = restore.status.source_wal.model_dump(by_alias=True)
    await _write(env, resource, status)
    await _record_events(env, resource, status, plan, step)

    try:
        await _execute_action(RestoreJobs(env, resource, restore, context, source, name), mode, plan)
    except REFUSALS as e:
        plan = plan_restore(replace(facts, refused=str(e)))
        status = restore_status(resource, plan, mode, now=context.now, job=name, safety=facts.safety_name, report=None)
        await _write(env, resource, status)
        await _record_events(env, resource, status, plan, step)

    # Clean up after a step that has ended, and wake the reconcilers that wait for it.
    if job_status.manifest is not None and (plan.step is not step or plan.finished):
        await release_volume(env, job_status.manifest)
        if mode.is_live and not context.is_sqlite:
            await expire_soon(env, job_status.manifest)
    await clean_up(env, job_status, delete=plan.finished and plan.phase is Phase.FAILED and job_status.active)
    if plan.finished:
        await credentials.revoke(env, resource, target)
    if plan.step is not step or plan.finished:
        env.enqueue(OF_CLUSTER, key.namespace, target)
        env.enqueue("DatabaseCluster", key.namespace, target)
    if plan.finished and mode.in_place:  # last, so that a workload that fails to start blocks nothing else
        await application.restart_workloads(env, key.namespace, done=restore.metadata.uid)
    return plan.requeue.total_seconds() if plan.requeue is not None else None


async def _end_job(env: Env, restore: Object) -> None:
    """Delete the Job of a failed Restore if it is still running."""
    metadata = restore["metadata"]
    status = restore.get("status") or {}
    if status.get("phase") != Phase.FAILED or not status.get("job"):
        return
    job_status = await read_job(env, metadata["namespace"], status["job"], metadata["uid"], env.now())
    await clean_up(env, job_status, delete=job_status.active)


async def _release_deleted(key: Key, env: Env) -> None:
    """Restart whatever a deleted Restore had stopped. Its target is unknown, so queue all clusters in the namespace."""
    await application.restart_workloads(env, key.namespace)
    for cluster in await env.kube.list("DatabaseCluster", key.namespace):
        env.enqueue("DatabaseCluster", key.namespace, cluster["metadata"]["name"])


def _mode(restore: Restore, source: RestoreSourceState) -> Mode:
    """Return the restore mode. Once the check has passed, the mode stays the same even if the Backup is deleted."""
    if restore.spec.is_live:
        return Mode.TABLES if restore.spec.tables is not None else Mode.UNDO
    begun = started_as_physical(restore)
    physical = source.physical if begun is None else begun
    if restore.spec.in_place is not None:
        return Mode.REPLACE if physical else Mode.IN_PLACE
    return Mode.RECOVER if physical else Mode.NEW


def _is_physical_recovery(mode: Mode, source: RestoreSourceState) -> bool:
    return source.physical if mode.is_live else mode in (Mode.RECOVER, Mode.REPLACE)


async def _execute_action(jobs: RestoreJobs, mode: Mode, plan: RestorePlan) -> None:
    env = jobs.env
    restore = jobs.restore
    context = jobs.context
    source = jobs.source
    namespace = context.namespace
    # A parent creates its members itself, and a cluster with `bootstrap.fromStore` exists already.
    if plan.create_cluster and not restore.metadata.labels.keys() & {PARENT_LABEL, BOOTSTRAP_OF}:
        checked = restore.status.checked or CheckedBackup()
        await create_if_absent(
            env, new_cluster_manifest(restore, source.cluster, checked, physical=mode is Mode.RECOVER)
        )
    elif plan.create_safety:
        await create_if_absent(env, _safety_backup(jobs.found, context, mode, plan.step))
    elif plan.make_job in (RestoreStep.TABLES, RestoreStep.UNDO):
        await live_jobs.create(jobs)
    elif plan.make_job is not None and source.place is not None:
        if plan.make_job is RestoreStep.VERIFY:
            await create_job(env, jobs.check(physical=_is_physical_recovery(mode, source)))
        elif _is_physical_recovery(mode, source):
            await create_job(env, await jobs.recover())
        else:
            if not context.is_sqlite:
                await credentials.grant(env, jobs.found, context.name, context.now)
            await create_job(env, jobs.load())
    elif plan.resume_job:
        await resume_job(env, namespace, jobs.name)
    elif plan.suspend:
        await restore_physical.suspend(env, context, restore, plan.suspend)
    elif plan.lift:
        await restore_physical.lift_hold(env, context, restore)
    elif plan.start:
        await application.restart_workloads(env, namespace, done=restore.metadata.uid)
    for workload in plan.scale:
        await application.stop(env, namespace, workload, restore.metadata.uid)


def _safety_backup(restore: Object, context: BackupContext, mode: Mode, step: RestoreStep | None) -> Object:
    is_base = step is RestoreStep.BASE_BACKUP
    backups = safety_backups(restore)
    # A replica may not have replayed every acknowledged commit.
    spec: Object = {"cluster": context.name, "target": "primary"}
    if mode is Mode.REPLACE:
        spec["method"] = "physical"
        spec["incremental"] = {"maxIncrements": NEW_CHAIN_AFTER if is_base else MAX_CHAIN_LENGTH}
    name = backups.base if is_base else backups.final
    return backup_resource(context.namespace, name, spec, {RESTORE: restore["metadata"]["name"]})


def _step_states(status: Object) -> list[str | None]:
    return [step.get("state") for step in status.get("steps") or ()]


async def _write(env: Env, restore: Object, status: Object) -> None:
    previous = {k: v for k, v in (restore.get("status") or {}).items() if k != "progress"}
    if status == previous:
        return
    has_advanced = _step_states(previous) != _step_states(status)
    # The precondition keeps these steps off a Restore that was deleted and recreated meanwhile.
    await apply_status(env, restore, status, if_same="resourceVersion" if has_advanced else None)


async def _record_events(
    env: Env, restore: Object, status: Object, plan: RestorePlan, step: RestoreStep | None
) -> None:
    if plan.phase is Phase.FAILED:
        await env.recorder.record(restore, plan.verdict.reason, plan.verdict.message, kind="Warning")
    elif plan.phase is Phase.COMPLETE:
        messages = {condition["type"]: condition["message"] for condition in status["conditions"]}
        await env.recorder.record(restore, "RestoreComplete", messages["Complete"], kind="Normal")
        if warning := messages.get(later_writes.CONDITION):
            await env.recorder.record(restore, later_writes.CONDITION, warning, kind="Warning")
    elif plan.step is not step and plan.step is not None:
        await env.recorder.record(restore, "StepBegins", f"Step {plan.step} has started.", kind="Normal")
