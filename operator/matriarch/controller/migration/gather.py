"""Read everything that the next decision about a Migration needs."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace

from matriarch.api.migration import Migration
from matriarch.api.model import refusals
from matriarch.common.digests import short_digest
from matriarch.controller.backup import context
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.store_probe import StoreProbe, read_probe
from matriarch.controller.database.availability import is_changing_data
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import read_job
from matriarch.controller.jobs.status import ABSENT, JobStatus, is_stuck
from matriarch.controller.migration import topology
from matriarch.controller.migration.locks import read_lock_wait
from matriarch.controller.migration.policies import awaited_policies, declares_policies
from matriarch.controller.migration.status import read_run
from matriarch.controller.migration.target import TargetDatabase, awaited_extensions, read_target, target_obstacle
from matriarch.controller.operations import import_hold
from matriarch.controller.restore.application import read_workloads
from matriarch.decide.backup.outcome import backup_outcome
from matriarch.decide.jobs import Phase, Result
from matriarch.decide.migration.advice import RESOLVE, RETRY
from matriarch.decide.migration.facts import JOB_STEPS, ChildFacts, MigrationFacts, MigrationStep, Run
from matriarch.decide.migration.plan import REPLICA_CLUSTER, awaits_application
from matriarch.decide.migration.revision import current_revision
from matriarch.decide.objects import condition_of, has_ended, is_owned_by, parse_time, status_of
from matriarch.decide.operations.holder import ALL, HIBERNATION, MIGRATION, RESTORE, Operation, find_holder, waiting_for
from matriarch.decide.operations.resources import operations_of
from matriarch.decide.releases import too_old_refusal
from matriarch.decide.sqlite.backup import unsupported_option
from matriarch.decide.verdict import Verdict
from matriarch.jobs.migration_spec import MigrationResult
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import job_name
from matriarch.resources.jobs.migration_job import SOURCE_CONTAINER

_MAX_ERROR_LENGTH = 500  # characters


@dataclass(frozen=True, slots=True)
class Gathered:
    facts: MigrationFacts
    cluster: BackupContext
    target: TargetDatabase
    job: JobStatus = ABSENT
    report: MigrationResult | None = None
    probe: StoreProbe | None = None


def child_name(migration: Migration, run: Run, purpose: str = "migrate") -> str:
    """Return the name of the run's Backup or Restore or, with a step as the purpose, of that step's Job."""
    return job_name(migration.spec.cluster, purpose.lower(), migration.metadata.uid[:6], run.number)


def backup_name(migration: Migration, run: Run) -> str:
    """Return the name of the run's current Backup."""
    name = child_name(migration, run)
    return f"{name}-{run.early_backups}" if run.is_preparing else name


async def gather(migration: Migration, env: Env) -> Gathered:
    spec = migration.spec
    metadata = migration.metadata
    cluster = await context.gather(metadata.namespace, spec.cluster, env)
    target = await read_target(spec, cluster, env)
    config_map = None
    if spec.source.config_map is not None:
        config_map = await env.kube.get("ConfigMap", metadata.namespace, spec.source.config_map.name)
    run = read_run(migration.status.run)
    resolve = metadata.annotations.get(RESOLVE)
    others = [r for r in cluster.restores if not is_owned_by(r, metadata.uid)]
    replacing = [r for r in others if r["spec"].get("database") in (None, target.name)]
    completed = [r["status"].get("finishedAt") for r in replacing if status_of(r).get("phase") == Phase.COMPLETE]
    # No run starts beside these two. It queues for the others once it has a number.
    own = Operation(MIGRATION, metadata.name, cluster.now, ALL - {RESTORE, HIBERNATION})
    holder = find_holder(own, operations_of(filter(None, [*others, cluster.cluster_object]), cluster.now))
    history = migration.status.history
    inputs = _revision(migration, cluster, config_map, target)
    facts = MigrationFacts(
        now=cluster.now,
        uid=metadata.uid,
        revision=current_revision(inputs, topology.settings_digest(cluster), run),
        name=metadata.name,
        run=run,
        backs_up=spec.backs_up,
        physical=spec.backup_method == "physical",
        rehearse=False if cluster.has_members else spec.rehearse,  # A copy has only one server.
        restores=spec.on_failure == "restore",
        stall_timeout=cluster.stall_timeout,
        restores_one_database=spec.restored_database is not None,
        own_tool=spec.tool == "command",
        selector=spec.application_selector.match_labels if spec.application_selector else None,
        resolve=resolve if resolve != migration.status.resolved else None,
        obstacle=_obstacle(migration, cluster, config_map, holder)
        or target_obstacle(spec, cluster, target)
        or await import_hold(env, metadata.namespace, spec.cluster, MIGRATION),
        awaited_extensions=awaited_extensions(target.resource),
        declares_policies=declares_policies(target),
        failed_migrations=tuple(history.failed or ()) if history is not None else (),
        rolled_back=tuple(history.rolled_back or ()) if history is not None else (),
        cluster_exists=cluster.cluster is not None,
        restoring=_interrupting_restore(holder, replacing, run),
        data_replaced=any("inPlace" in r["spec"] and is_changing_data(r) for r in others),
        restored_at=parse_time(max(filter(None, completed), default=None)),
    )
    if facts.selector and awaits_application(run):
        facts = replace(facts, workloads=await read_workloads(env, metadata.namespace, facts.selector, ends=True))
    if run is None or run.step is None:
        return Gathered(facts, cluster, target)
    backup = backup_name(migration, run)
    selector = run.selector or facts.selector
    facts = replace(
        facts,
        workloads=await read_workloads(env, metadata.namespace, selector, ends=True) if selector else (),
        backup=backup_outcome(backup, cluster.backup_named(backup)),
        restore=_child(child_name(migration, run), cluster.restores),
    )
    if run.step is MigrationStep.AWAIT_POLICIES:
        awaited = await awaited_policies(env, cluster, target, has_failed=run.error is not None)
        facts = replace(facts, awaited_policies=awaited)
    if run.step not in JOB_STEPS:
        return Gathered(facts, cluster, target)
    return await _with_job(facts, cluster, target, child_name(migration, run, run.step), env)


async def with_probe(gathered: Gathered, resource: Object, migration: Migration, env: Env) -> Gathered:
    """Add the store's probe, once the check has ended and the run may stop the application for a backup."""
    facts = gathered.facts
    run = facts.run
    if run is None or run.step is not MigrationStep.CHECK or facts.result is None:
        return gathered
    if facts.selector is None or not facts.backs_up:
        return gathered
    store = migration.spec.backup.store if migration.spec.backup else None
    probe = await read_probe(env, gathered.cluster, store, resource, child_name(migration, run, "probe"))
    return replace(gathered, probe=probe, facts=replace(facts, probe=probe.facts if probe else None))


def _interrupting_restore(holder: Operation | None, replacing: list[Object], run: Run | None) -> str | None:
    """A Restore of another database disconnects all clients too, but a run that is still queued can wait for it."""
    if holder is None or holder.kind is not RESTORE:
        return None
    is_queued = run is not None and run.step is MigrationStep.CHECK and not run.created
    if is_queued and all(restore["metadata"]["name"] != holder.name for restore in replacing):
        return None
    return holder.name


async def _with_job(
    facts: MigrationFacts, cluster: BackupContext, target: TargetDatabase, name: str, env: Env
) -> Gathered:
    job = await read_job(env, cluster.namespace, name, facts.uid, cluster.now)
    if facts.run is not None and facts.run.step is MigrationStep.DEPLOY:
        job = job.with_early_success()  # A stopped application may be waiting.
    if job.active:
        lock_wait = await read_lock_wait(env, cluster, target.name, facts.run, name) if facts.run else None
        return Gathered(replace(facts, job=job.job, lock_wait=lock_wait), cluster, target, job)
    pods = await env.kube.list("Pod", cluster.namespace, {"batch.kubernetes.io/job-name": name})
    report = job.report.migration if job.report is not None else None
    pending = None
    if report is not None:  # the user's own tool counts as one migration, which is pending until it has succeeded
        pending = max(report.history.pending_count, int(report.unfinished)) if report.history is not None else 1
    unreadable = _source_failure(pods) if job.job is not None and job.result is None else None
    facts = replace(
        facts,
        job=job.job,
        job_has_pods=any(not has_ended(pod) and not is_stuck(pod, cluster.now) for pod in pods),
        result=job.result or unreadable,
        untouched=report is not None and report.untouched,
        harmless=report is not None and report.harmless,
        pending=pending,
    )
    if report is not None and report.history is not None:
        facts = replace(facts, failed_migrations=report.history.failed, rolled_back=report.history.rolled_back)
    return Gathered(facts, cluster, target, job, report)


def _source_failure(pods: list[Object]) -> Result | None:
    """Return the error of the init container that copies the migrations out of the image, if it failed."""
    for pod in pods:
        for container in status_of(pod).get("initContainerStatuses") or ():
            ended = (container.get("state") or {}).get("terminated") or {}
            if container["name"] == SOURCE_CONTAINER and ended.get("exitCode"):
                cause = " ".join((ended.get("message") or ended.get("reason") or "").split())[:_MAX_ERROR_LENGTH]
                message = (
                    f"The migrations cannot be copied from the image ({cause}). Check source.image.path. The image "
                    "needs cp, and the files must be readable by every user."
                )
                return Result(ok=False, reason="SourceUnreadable", message=message)
    return None


def _revision(migration: Migration, cluster: BackupContext, config_map: Object | None, target: TargetDatabase) -> str:
    inputs = [
        migration.metadata.generation,
        cluster.cluster.metadata.uid if cluster.cluster else None,
        [migration.metadata.annotations.get(name) for name in (RETRY, RESOLVE)],
        [(config_map or {}).get(part) for part in ("data", "binaryData")],
    ]
    if not target.is_application:  # A Database that is created again may be empty.
        inputs.append(target.resource.metadata.uid if target.resource else None)
    return short_digest(json.dumps(inputs, sort_keys=True))


def _obstacle(
    migration: Migration, cluster: BackupContext, config_map: Object | None, holder: Operation | None
) -> Verdict | None:
    spec = migration.spec
    name = migration.spec.cluster
    if invalid := refusals(spec, "spec"):
        return Verdict.stalled("InvalidSpec", "; ".join(invalid))
    if cluster.cluster is None:
        return Verdict.working("MissingCluster", f"There is no DatabaseCluster {name} in this namespace.")
    if (refused := topology.unsupported(migration, cluster)) is not None:
        return refused
    if cluster.is_sqlite and (refused := unsupported_option(spec.backup_method, None)) is not None:
        return refused
    if spec.source.config_map is not None and config_map is None:
        message = f"There is no ConfigMap {spec.source.config_map.name} in this namespace."
        return Verdict.working("MissingConfigMap", message)
    store = spec.backup.store if spec.backup else None
    if spec.backs_up and context.cluster_store_location(cluster, store) is None:
        message = (
            f"DatabaseCluster {name} has no backup store{f' named {store}' if store else ''}. Add one to its "
            "spec.backup.stores, or set backup.enabled to false in this Migration."
        )
        return Verdict.stalled("NoStore", message)
    if holder is not None:
        return waiting_for(holder, "ClusterNotReady")
    if cluster.cluster.is_replica:  # GitOps tools would otherwise wait until a promotion.
        return Verdict.ready(REPLICA_CLUSTER, f"{name} has the schema of its source. This runs once it is promoted.")
    if (too_old := too_old_refusal(cluster.cluster_object)) is not None:  # Its backup could not be restored in place.
        return too_old
    if not any(c.type == "Available" and c.status == "True" for c in cluster.cluster.status.conditions):
        return Verdict.working("ClusterNotReady", f"Waiting for DatabaseCluster {name} to accept writes.")
    return None


def _child(name: str, candidates: tuple[Object, ...]) -> ChildFacts:
    child = next((c for c in candidates if c["metadata"]["name"] == name), None)
    if child is None:
        return ChildFacts(name=name)
    phase = Phase(status_of(child).get("phase") or Phase.PENDING)
    return ChildFacts(name=name, phase=phase, message=condition_of(child, "Ready").get("message", ""))
