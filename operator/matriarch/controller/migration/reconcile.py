"""Reconcile a Migration: gather the facts, record the plan in the status, and then carry out its action."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from matriarch.api.migration import Migration
from matriarch.controller.backup.restorability import record_attempt
from matriarch.controller.backup.store_probe import run_probe
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_if_absent, expire_soon
from matriarch.controller.metrics.registry import METRICS, forget
from matriarch.controller.migration import children, topology
from matriarch.controller.migration.gather import Gathered, gather, with_probe
from matriarch.controller.migration.locks import QUICK_STEP
from matriarch.controller.migration.poolers import announce_deploy
from matriarch.controller.migration.search_indexes import add_search_indexes
from matriarch.controller.migration.status import migration_gauges, migration_status
from matriarch.controller.migration.tool_login import grant_tool_login, revoke_tool_login
from matriarch.controller.operations import admission
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.restore import application
from matriarch.controller.writes import apply_status, record_verdict
from matriarch.decide.migration.advice import RESOLVE
from matriarch.decide.migration.facts import Action, MigrationFacts, MigrationPlan, MigrationStep, Run
from matriarch.decide.migration.plan import asks_for_turn, plan_migration
from matriarch.decide.migration.progress import WAITING_FOR_LOCK
from matriarch.decide.objects import status_of
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Readiness
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import FINISHED_TTL

RUNNING_POLL = 2.0
"""Seconds between reconciles during a run. The application's workloads, the Backup and the Restore are not watched."""
STOPPED_POLL = 0.25
"""The same while a stopped application waits for its own Pods or for the deploy. A Backup reports its end itself."""
WAITING_POLL = 5.0
IDLE_POLL = 20.0
"""Seconds between reconciles of a finished Migration. A changed ConfigMap is noticed within this time."""
FAILED_JOB_TTL = 7 * 24 * 3600
"""Seconds for which a failed Job stays, because the status leaves the full error to its log."""


@reconciles("Migration")
async def reconcile_migration(key: Key, env: Env) -> float | None:
    """Reconcile one Migration, and return the seconds until its next reconcile."""
    resource = await env.kube.get("Migration", key.namespace, key.name)
    if resource is None or resource["metadata"].get("deletionTimestamp"):
        forget(METRICS.migrations, key.namespace, key.name)
        await application.restart_workloads(env, key.namespace)
        return None

    migration = Migration.model_validate(resource)
    gathered = await with_probe(await gather(migration, env), resource, migration, env)
    other_operation = await topology.hold_operation(migration, gathered.facts.run, gathered.cluster, env)
    run = gathered.facts.run
    if run is not None and run.step is MigrationStep.REHEARSE:
        file = status_of(gathered.cluster.backup_named(gathered.facts.backup.name)).get("backupName")
        await record_attempt(env, key.namespace, file, gathered.job.report, "A rehearsal")

    # Plan and record under admission, so that two operations cannot both take their turn.
    may_wait = run is not None and asks_for_turn(run) and not gathered.job.active
    async with admission(env, key.namespace, migration.spec.cluster, needed=may_wait) as operations:
        gathered = replace(
            gathered, facts=replace(gathered.facts, other_operation=other_operation, operations=operations)
        )
        plan = plan_migration(gathered.facts)
        resource = await _record(env, resource, gathered, plan)

    try:
        await _execute_action(env, resource, migration, gathered, plan)
    except REFUSALS as error:
        plan = plan_migration(replace(gathered.facts, refused=str(error)))
        await _record(env, resource, gathered, plan)

    # Clean up the Job of a step that has ended.
    has_advanced = _position(gathered.facts) != _position(plan)
    await clean_up(env, gathered.job, delete=gathered.job.active and (has_advanced or plan.action is Action.DELETE_JOB))
    if has_advanced and gathered.job.manifest is not None:
        await expire_soon(env, gathered.job.manifest, _job_ttl(gathered.job.manifest, plan))
    if has_advanced:
        if (database := gathered.target.resource) is not None and run is not None and run.step is MigrationStep.DEPLOY:
            env.enqueue("Database", key.namespace, database.metadata.name)  # New tables may need its policies.
        return 0.0
    if plan.verdict.reason == OperationState.WAITING_FOR_STORE:
        return WAITING_POLL
    if plan.run is not None and plan.run.step is not None and plan.verdict.readiness is not Readiness.STALLED:
        return STOPPED_POLL if _is_urgent(plan.run, env.now()) else RUNNING_POLL
    return WAITING_POLL if plan.verdict.readiness is Readiness.WORKING else IDLE_POLL


def _job_ttl(job: Object, plan: MigrationPlan) -> int:
    """Even a finished Pod keeps its claims from being deleted, so a Job that has one never stays long."""
    volumes = job["spec"]["template"]["spec"].get("volumes") or ()
    has_claim = any("ephemeral" in volume or "persistentVolumeClaim" in volume for volume in volumes)
    return FINISHED_TTL if plan.step_failure is None or has_claim else FAILED_JOB_TTL


def _is_urgent(run: Run, now: datetime) -> bool:
    polled = (MigrationStep.STOP_APPLICATION, MigrationStep.DEPLOY, MigrationStep.AWAIT_POLICIES)
    is_polled = run.selector is not None and run.step in polled
    return is_polled and run.step_started_at is not None and abs(now - run.step_started_at) < QUICK_STEP


async def _execute_action(
    env: Env, resource: Object, migration: Migration, gathered: Gathered, plan: MigrationPlan
) -> None:
    run = plan.run
    namespace = migration.metadata.namespace
    uid = migration.metadata.uid
    if run is None:
        return
    if plan.probe is not None and gathered.probe is not None:
        await run_probe(env, gathered.probe, plan.probe)
    match plan.action:
        case Action.CREATE_JOB:
            members = await topology.read_topology(gathered.cluster, env)
            login = await grant_tool_login(env, migration, run, gathered.cluster, gathered.target)
            job = children.step_job(
                env, resource, migration, run, gathered.cluster, gathered.target, members, tool_login=login
            )
            if run.step is MigrationStep.CHECK:
                await add_search_indexes(env, job, gathered.cluster, gathered.target)
            await create_if_absent(env, job)
        case Action.CREATE_BACKUP:
            await create_if_absent(env, children.backup_manifest(migration, run))
        case Action.CREATE_RESTORE:
            await create_if_absent(env, children.restore_manifest(migration, run))
        case Action.STOP_APPLICATION:
            for workload in gathered.facts.workloads:
                await application.stop(env, namespace, workload, uid)
        case Action.START_APPLICATION:
            await application.restart_workloads(env, namespace, done=uid)


async def _record(env: Env, resource: Object, gathered: Gathered, plan: MigrationPlan) -> Object:
    """Write the status, the metrics and an Event for the plan, and return the updated Migration."""
    run = gathered.facts.run
    is_checked = run is not None and run.step is MigrationStep.CHECK and gathered.facts.result is not None
    is_job_over = (is_checked and not gathered.job.active) or _position(gathered.facts) != _position(plan)
    if run is not None and is_job_over:
        # These come first. The status lets the next Migration create the same login, and the application start.
        migration = Migration.model_validate(resource)
        await revoke_tool_login(env, migration, run, gathered.cluster, gathered.target)
        if run.step is MigrationStep.DEPLOY:
            await announce_deploy(env, migration, run)
    metadata = resource["metadata"]
    previous = status_of(resource)
    resolve = (metadata.get("annotations") or {}).get(RESOLVE)
    status = migration_status(resource, gathered.facts, plan, gathered.report, resolve=resolve)
    METRICS.migrations[metadata["namespace"], resource["spec"]["cluster"], metadata["name"]] = migration_gauges(status)
    if status == previous:
        dependants.notify(env, resource, status)
        return resource
    # The precondition keeps a plan from being recorded for a spec that has changed meanwhile.
    before = resource
    resource = await apply_status(env, resource, status, if_same="resourceVersion")
    dependants.notify(env, before, status)
    if plan.verdict.reason in (OperationState.WAITING_FOR_STORE, WAITING_FOR_LOCK):
        await env.recorder.record(resource, plan.verdict.reason, plan.verdict.message, kind="Warning")
    elif _position(gathered.facts) != _position(plan) or status["phase"] != previous.get("phase"):
        await record_verdict(env, resource, plan.verdict)
    return resource


def _position(state: MigrationFacts | MigrationPlan) -> tuple[int, str | None] | None:
    """Return the run's number and step, or None without a run."""
    return (state.run.number, state.run.step) if state.run is not None else None
