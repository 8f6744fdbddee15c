"""Gather the facts that the plan for one Restore is computed from."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from matriarch.api.restore import Restore
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext, creation_order, creation_time, is_finished
from matriarch.controller.bootstrap.state import AWAITING_DATA, BOOTSTRAP_OF, awaited_restore, is_searching
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.status import JobStatus
from matriarch.controller.operations import import_hold
from matriarch.controller.restore import application, physical, selection
from matriarch.controller.restore import source as restore_source
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.controller.sqlite.restore import read_sqlite_facts
from matriarch.decide.backup.outcome import backup_outcome
from matriarch.decide.jobs import JobDependency, Phase
from matriarch.decide.objects import condition_of, parse_time, status_of
from matriarch.decide.operations.holder import LIVE_RESTORE, RESTORE
from matriarch.decide.operations.resources import parent_migration
from matriarch.decide.restore.facts import (
    NO_JOB,
    STEPS,
    Mode,
    RestoreFacts,
    RestoreStep,
    StepJob,
    StepState,
    TargetFacts,
)
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden
from matriarch.resources import names

_STEPS_THAT_NEED_PODS = (RestoreStep.CHECK, RestoreStep.VERIFY, RestoreStep.CLOSE, RestoreStep.OPEN, RestoreStep.STOP)


def steps_of(restore: Restore, mode: Mode) -> Mapping[RestoreStep, StepState]:
    """Return the state of each step from the Restore's status.

    A Restore that began under an earlier operator version continues with that version's steps. Steps that were added
    since count as done.
    """
    recorded = {RestoreStep(step.name): StepState(step.state) for step in restore.status.steps}
    if recorded.get(RestoreStep.CHECK) is StepState.DONE:
        added_since = {step: StepState.DONE for step in STEPS[mode] if step not in recorded}
        return {**added_since, **recorded}
    return recorded


def current_step(restore: Restore, mode: Mode) -> RestoreStep | None:
    states = steps_of(restore, mode)
    return next((step for step in STEPS[mode] if states.get(step) is not StepState.DONE), None)


async def facts(
    found: Object,
    restore: Restore,
    mode: Mode,
    context: BackupContext,
    source: RestoreSourceState,
    job_of_step: str | None,
    job_status: JobStatus,
    env: Env,
) -> RestoreFacts:
    status = restore.status
    namespace = context.namespace
    step = current_step(restore, mode)
    checking = step is RestoreStep.CHECK
    needs: tuple[JobDependency, ...] = ()
    if checking and source.place is not None:
        needs = await store.needs(env.kube, namespace, source.place)
    base_name, safety_name = safety_backups(found)
    base = context.backup_named(base_name)
    safety = context.backup_named(safety_name)
    started = next((s.started_at for s in status.steps if s.state == "running"), None)
    verdict = await _check_verdict(found, restore, mode, context, source, env) if checking else source.verdict
    rival, gives_way = _competing_restore(found, context)
    work = NO_JOB
    if job_of_step is not None:
        work = StepJob(
            made=status.attempt or 0,
            noted=status.job == job_of_step,
            job=job_status.job,
            suspended=job_status.suspended,
            result=job_status.result,
            began=_has_reported_progress(found, parse_time(started)),
        )
    common = RestoreFacts(
        name=restore.metadata.name,
        uid=restore.metadata.uid,
        now=context.now,
        created=creation_time(found),
        mode=mode,
        confirmation=_confirmed_cluster(restore),
        target_name=context.name,
        phase=Phase(status.phase) if status.phase else None,
        steps=steps_of(restore, mode),
        step_started=parse_time(started),
        source=verdict,
        needs=needs,
        target=_target(restore, context),
        target_uid=status.target_uid,
        leftover=await _leftover(context, env) if checking and mode in (Mode.NEW, Mode.RECOVER) else None,
        rival=rival,
        rival_gives_way=gives_way,
        later=_later(found, context),
        parent=parent_migration(found["metadata"]),
        busy_heard=max(filter(None, map(_last_activity, context.backups)), default=None),
        safety_name=safety_name,
        safety=backup_outcome(safety_name, safety) if safety is not None else None,
        base=backup_outcome(base_name, base) if base is not None else None,
        work=work,
        system=status.recovered.system_identifier if status.recovered is not None else None,
        skip_safety=_skips_safety(restore),
        other_version=_other_version(context, source, job_status) if mode is Mode.REPLACE else None,
        missing_database=selection.missing_database(restore, job_status.report),
        size=max((status.checked.size_bytes or 0) if status.checked is not None else 0, source.size),
        sqlite=await read_sqlite_facts(env, restore, context, source, step),
    )
    if mode is Mode.RECOVER or mode.in_place:
        common = await _with_hold(common, context, step, env)
    return await _with_workloads(common, restore, step, env)


async def _check_verdict(
    resource: Object, restore: Restore, mode: Mode, context: BackupContext, source: RestoreSourceState, env: Env
) -> Verdict | None:
    """Return the first reason why the Restore cannot pass its check step, or None."""
    verdict = source.verdict
    if source.shipped or source.physical:
        verdict = physical.check_recovery_target(restore) or verdict
    if mode.in_place:
        verdict = verdict or _not_in_place(context, safety=not _skips_safety(restore))
    return (
        run_once.detect_recreation(resource)
        or await _import_refusal(context, mode, env)
        or await selection.refusal(restore, context, source, env)
        or verdict
        or await restore_source.wait_for_retention(source, context.namespace, env)
    )


async def _with_hold(
    gathered: RestoreFacts, context: BackupContext, step: RestoreStep | None, env: Env
) -> RestoreFacts:
    """Add the Lease and, in the steps of an in-place Restore that need them, the instances."""
    if (hold := await physical.read_hold(env, context.namespace, context.name)) is None:
        return gathered
    replaced_folder = ""
    if hold.replaced and context.stores:
        replaced_folder = store.folder(context.namespace, context.name, hold.replaced)
    gathered = replace(gathered, hold=hold, left=replaced_folder)
    if not gathered.mode.in_place or step not in _STEPS_THAT_NEED_PODS:
        return gathered

    ask_agents = step is not RestoreStep.STOP or hold.restore != gathered.uid
    pods = await physical.read_pods(env, context, hold.instance, ask=ask_agents)
    return replace(
        gathered,
        pods=pods.there,
        stopping_since=pods.stopping_since,
        # Wait for unresponsive agents only before the instances are stopped, and not with `skipSafetyBackup`, where the
        # cluster may be broken.
        unaware=(*pods.old, *pods.silent) if step is RestoreStep.STOP and not gathered.skip_safety else pods.old,
        client_access=pods.client_access,
        room=pods.room,
    )


async def _with_workloads(gathered: RestoreFacts, restore: Restore, step: RestoreStep | None, env: Env) -> RestoreFacts:
    namespace = restore.metadata.namespace
    chosen = application.selector(restore)
    if chosen is None or step not in (RestoreStep.CHECK, RestoreStep.STOP_APPLICATION, RestoreStep.START_APPLICATION):
        return gathered
    try:
        workloads = await application.read_workloads(env, namespace, chosen, ends=step is RestoreStep.STOP_APPLICATION)
    except Forbidden as e:  # the operator still has the RBAC permissions of an older version
        return replace(gathered, refused=str(e))
    selector = ",".join(f"{label}={value}" for label, value in sorted(chosen.items()))
    return replace(gathered, selects=selector, workloads=workloads)


def _confirmed_cluster(restore: Restore) -> str | None:
    """The schema has checked the database that follows the cluster's name."""
    return restore.spec.in_place.confirm.partition("/")[0] if restore.spec.in_place else None


async def _import_refusal(context: BackupContext, mode: Mode, env: Env) -> Verdict | None:
    if not (mode.in_place or mode.is_live):
        return None
    held = await import_hold(env, context.namespace, context.name, LIVE_RESTORE if mode.is_live else RESTORE)
    message = f"An Import uses {context.name}, and its two sides would diverge. Finish or delete the Import first."
    return Verdict.stalled(held.reason, message) if held else None


def _has_reported_progress(restore: Object, since: datetime | None) -> bool:
    """Return whether a Job has reported progress in the step that began at `since`.

    The status keeps the previous step's progress until then, so the timestamps are compared.
    """
    updated_at = parse_time((status_of(restore).get("progress") or {}).get("updatedAt"))
    return updated_at is not None and since is not None and updated_at > since


def _skips_safety(restore: Restore) -> bool:
    return restore.spec.in_place is not None and bool(restore.spec.in_place.skip_safety_backup)


def _not_in_place(context: BackupContext, *, safety: bool) -> Verdict | None:
    """Return why the cluster cannot be restored in place, or None if it can.

    A replica cluster holds its source's data. A cluster without a store cannot take the safety backup that must precede
    the replacement.
    """
    cluster = context.cluster
    replica = context.defaults.replica if context.defaults is not None else None
    if replica is not None and replica.enabled:
        message = (
            f"DatabaseCluster {context.name} is a replica cluster and gets its data from {replica.source}: "
            "restore the source, or promote this cluster first."
        )
        return Verdict.stalled("ReplicaCluster", message)
    if not safety or cluster is None or context.stores:
        return None
    message = (
        f"DatabaseCluster {context.name} has no backup store, and its data is replaced only after a safety backup: set "
        "its spec.backup.stores, or restore into a new cluster."
    )
    return Verdict.stalled("NoStore", message)


def _other_version(context: BackupContext, source: RestoreSourceState, job_status: JobStatus) -> Verdict | None:
    """Return why a physical backup cannot replace the cluster's data, if its major version differs."""
    checked = job_status.report.backup if job_status.report is not None else None
    backup_version = source.version or restore_source.major(checked.server_version if checked else None)
    cluster_version = context.defaults.version if context.defaults is not None else None
    if not backup_version or not cluster_version or backup_version == cluster_version:
        return None
    message = (
        f"The physical backup is from PostgreSQL {backup_version}, but DatabaseCluster {context.name} runs "
        f"{cluster_version}. Nothing was changed. Restore it into a new cluster, which gets the backup's version."
    )
    return Verdict.stalled("VersionUnsupported", message)


def _target(restore: Restore, context: BackupContext) -> TargetFacts | None:
    if context.cluster is None:
        return None
    if restore.metadata.labels.get(BOOTSTRAP_OF) == context.cluster.metadata.uid and is_searching(context.cluster):
        return None  # the cluster has no Lease or volume yet, and becomes the target once the backup is checked
    _, awaited = awaited_restore(context.cluster) or ("", "")
    metadata = context.cluster.metadata
    status = context.cluster.status
    available = any(
        c.type == "Available"
        and (c.status == "True" or (c.reason == AWAITING_DATA and awaited == restore.metadata.uid))
        for c in status.conditions
    )
    return TargetFacts(
        uid=metadata.uid,
        deleting=metadata.deletion_timestamp is not None,
        ready=available and status.system_identifier is not None,
        made_by=awaited or metadata.annotations.get(RESTORED_BY),
        system=status.system_identifier,
    )


async def _leftover(context: BackupContext, env: Env) -> str | None:
    """Return the name of a claim or Lease left by a deleted cluster with the target's name.

    A new cluster would adopt that data instead of receiving the backup.
    """
    for kind in ("PersistentVolumeClaim", "Lease"):
        objects = await env.kube.list(kind, context.namespace, {names.CLUSTER_LABEL: context.name})
        if objects:
            return f"{kind} {objects[0]['metadata']['name']}"
    return None


def _competing_restore(restore: Object, context: BackupContext) -> tuple[str | None, bool]:
    """Return the earlier Restore that competes for the same cluster, and whether it yields to this one.

    The first Restore wins. Later ones are rejected instead of queued, because the situation will have changed by their
    turn. An earlier Restore yields if the Backup that it names is missing, since this one may be its correction.
    """
    # The Restore of a lone shard has a child with the same target.
    owners = restore["metadata"].get("ownerReferences", ())
    related_uids = {restore["metadata"]["uid"], *(owner["uid"] for owner in owners)}
    competitors = [
        other
        for other in sorted(context.restores, key=creation_order)
        if other["metadata"]["uid"] not in related_uids
        and not is_finished(other)
        and (creation_order(other) < creation_order(restore) or status_of(other).get("phase") == Phase.RUNNING)
    ]
    if not competitors:
        return None, False
    for competitor in competitors:
        if not _lacks_backup(competitor):
            return str(competitor["metadata"]["name"]), False
    return str(competitors[0]["metadata"]["name"]), True


def _later(restore: Object, context: BackupContext) -> str | None:
    later = (
        str(r["metadata"]["name"])
        for r in context.restores
        if not is_finished(r) and creation_order(r) > creation_order(restore)
    )
    return next(later, None)


def _lacks_backup(restore: Object) -> bool:
    is_pending = status_of(restore).get("phase") == Phase.PENDING
    return is_pending and condition_of(restore, "Ready").get("reason") == "MissingBackup"


def _last_activity(backup: Object) -> datetime | None:
    status = status_of(backup)
    progress_at = (status.get("progress") or {}).get("updatedAt")
    return parse_time(status.get("finishedAt") or progress_at or status.get("startedAt"))
