"""Gather the facts that the plan for one Restore is computed from.

`read_restore` reads what every step needs. `modes.py` assigns the other readers to the steps.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from matriarch.api.restore import Restore
from matriarch.common.reasons import Reason
from matriarch.controller.backup import store
from matriarch.controller.backup.context import (
    BackupContext,
    cluster_store_location,
    creation_order,
    creation_time,
    gather,
    is_finished,
)
from matriarch.controller.backup.store_probe import read_probe
from matriarch.controller.bootstrap.state import (
    AWAITING_DATA,
    BOOTSTRAP_OF,
    awaited_restore,
    is_searching,
    waits_for_any_restore,
)
from matriarch.controller.env import Env
from matriarch.controller.jobs import lifecycle, run_once
from matriarch.controller.operations import import_hold
from matriarch.controller.restore import application, physical, recovery_target, selection
from matriarch.controller.restore import source as restore_source
from matriarch.controller.restore.new_cluster import RESTORED_BY, new_cluster_image
from matriarch.controller.restore.source import RestoreSourceState, source_of, started_as_physical
from matriarch.controller.restore.view import RestoreView
from matriarch.controller.sqlite import shipped_restore
from matriarch.controller.sqlite.restore import read_sqlite_facts
from matriarch.decide.backup.outcome import backup_outcome
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import parse_time, status_of
from matriarch.decide.operations.holder import LIVE_RESTORE, RESTORE, Operation
from matriarch.decide.operations.resources import parent_migration
from matriarch.decide.releases import inherited_image_refusal, too_old_refusal
from matriarch.decide.restore import refusals
from matriarch.decide.restore.facts import STEPS, Mode, RestoreFacts, RestoreStep, StepJob, StepState, TargetFacts
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden
from matriarch.resources import names
from matriarch.resources.jobs.job import job_name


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


def _mode(restore: Restore, source: RestoreSourceState) -> Mode:
    """Return the restore mode. Once the check has passed, the mode stays the same even if the Backup is deleted."""
    if restore.spec.is_live:
        return Mode.TABLES if restore.spec.tables is not None else Mode.UNDO
    begun = started_as_physical(restore)
    return Mode.of(physical=source.physical if begun is None else begun, in_place=restore.spec.in_place is not None)


async def read_restore(
    env: Env, resource: Object, restore: Restore, operations: tuple[Operation, ...], unresolved: Verdict | None
) -> RestoreView:
    """Read the source and the target, and determine the mode and the current step.

    `unresolved` is why the source of the latest data is not known.
    """
    status = restore.status
    context = await gather(restore.metadata.namespace, restore.spec.target.cluster, env)
    source = RestoreSourceState(verdict=unresolved) if unresolved else await source_of(restore, env)
    mode = _mode(restore, source)
    step = current_step(restore, mode)

    base_name, safety_name = safety_backups(resource)
    base = context.backup_named(base_name)
    safety = context.backup_named(safety_name)
    started = next((entry.started_at for entry in status.steps if entry.state == StepState.RUNNING), None)
    rival, gives_way = _competing_restore(resource, context)
    facts = RestoreFacts(
        name=restore.metadata.name,
        uid=restore.metadata.uid,
        now=context.now,
        created=creation_time(resource),
        mode=mode,
        confirmation=_confirmed_cluster(restore),
        target_name=context.name,
        phase=Phase(status.phase) if status.phase else None,
        steps=steps_of(restore, mode),
        step_started=parse_time(started),
        source=source.verdict,
        target=_target(restore, context),
        target_uid=status.target_uid,
        rival=rival,
        rival_gives_way=gives_way,
        later=_later(resource, context),
        operations=operations,
        parent=parent_migration(resource["metadata"]),
        busy_heard=max(filter(None, map(_last_activity, context.backups)), default=None),
        safety_name=safety_name,
        safety=backup_outcome(safety_name, safety) if safety is not None else None,
        base=backup_outcome(base_name, base) if base is not None else None,
        system=status.recovered.system_identifier if status.recovered is not None else None,
        skip_safety=_skips_safety(restore),
        has_cache=context.cluster is not None and context.cluster.spec.cache is not None,
        stall_timeout=context.stall_timeout,
        size=max((status.checked.size_bytes or 0) if status.checked is not None else 0, source.size),
        sqlite=await read_sqlite_facts(env, restore, context, source, step),
    )
    return RestoreView(
        restore=restore,
        resource=resource,
        context=context,
        source=source,
        step=step,
        job_name=job_name(context.name, str(step), restore.metadata.uid, status.attempt or 1),
        facts=facts,
    )


async def read_prerequisites(env: Env, view: RestoreView) -> None:
    """Add the objects that the Jobs will mount, and the first reason why the Restore cannot pass its check."""
    context = view.context
    source = view.source
    needs = await store.needs(env.kube, context.namespace, source.place) if source.place is not None else ()
    verdict = source.verdict
    if source.shipped or source.physical:
        verdict = physical.check_recovery_target(view.restore) or verdict
    if view.facts.mode.in_place:
        verdict = verdict or _check_in_place(context, skip_safety=view.facts.skip_safety)
    verdict = (
        run_once.detect_recreation(view.resource)
        or _image_refusal(view, env)
        or await _import_refusal(context, view.facts.mode, env)
        or await selection.refusal(view.restore, context, source, env)
        or verdict
        or await restore_source.wait_for_retention(source, context.namespace, env)
    )
    view.facts = replace(view.facts, needs=needs, source=verdict)


async def read_leftovers(env: Env, view: RestoreView) -> None:
    """Add a claim or Lease left by a deleted cluster with the target's name.

    A new cluster would adopt that data instead of receiving the backup.
    """
    for kind in ("PersistentVolumeClaim", "Lease"):
        if objects := await env.kube.list(kind, view.context.namespace, {names.CLUSTER_LABEL: view.context.name}):
            view.facts = replace(view.facts, leftover=f"{kind} {objects[0]['metadata']['name']}")
            return


async def read_job(env: Env, view: RestoreView) -> None:
    """Add the step's Job and its result."""
    restore = view.restore
    job = await lifecycle.read_job(env, view.context.namespace, view.job_name, restore.metadata.uid, view.context.now)
    work = StepJob(
        made=restore.status.attempt or 0,
        noted=restore.status.job == view.job_name,
        job=job.job,
        suspended=job.suspended,
        result=job.result,
        began=_has_reported_progress(restore, view.facts.step_started),
    )
    view.job = job
    view.facts = replace(view.facts, work=work, missing_database=selection.missing_database(restore, job.report))


async def ask_source_wal(env: Env, view: RestoreView) -> None:
    """Before a physical backup is checked, ask the source's primary how far its WAL reaches."""
    work = view.facts.work
    if view.is_physical and work.job is None and not work.noted:
        view.restore, unsettled = await recovery_target.resolve_source_wal(env, view.restore, view.source)
        view.facts = replace(view.facts, unsettled=unsettled)


async def ask_source_shipping(env: Env, view: RestoreView) -> None:
    """Before SQLite's shipped changes are checked, ask the source how far it has shipped."""
    if view.source.shipped and view.facts.work.job is None:
        shipped_until, unsettled = await shipped_restore.ask_source(env, view.restore, view.source)
        view.source = replace(view.source, shipped_until=shipped_until)
        view.facts = replace(view.facts, unsettled=unsettled)


async def compare_versions(_env: Env, view: RestoreView) -> None:
    """Without a Backup resource, the backup's version is known only from the result of its check."""
    context = view.context
    checked = view.job.report.backup if view.job.report is not None else None
    backup_version = view.source.version or refusals.major(checked.server_version if checked else None)
    cluster_version = context.defaults.version if context.defaults is not None else None
    verdict = refusals.check_versions(context.name, backup_version, cluster_version)
    view.facts = replace(view.facts, other_version=verdict)


async def read_hold(env: Env, view: RestoreView) -> None:
    """Add the target's Lease, if it has one."""
    context = view.context
    hold = await physical.read_hold(env, context.namespace, context.name)
    replaced_folder = ""
    if hold is not None and hold.replaced and context.stores:
        replaced_folder = cluster_folder(context.namespace, context.name, hold.replaced)
    view.facts = replace(view.facts, hold=hold, left=replaced_folder)


async def read_instances(env: Env, view: RestoreView) -> None:
    """Add the Lease, and what the target's agents report about clients and free space."""
    await read_hold(env, view)
    if (hold := view.facts.hold) is None:
        return
    pods = await physical.read_pods(env, view.context, hold.instance, ask=True)
    view.facts = replace(view.facts, client_access=pods.client_access, room=pods.room)


async def read_stopping_instances(env: Env, view: RestoreView) -> None:
    """Add the Lease and the Pods that have yet to stop. Their agents are asked only until the hold is set."""
    await read_hold(env, view)
    if (hold := view.facts.hold) is None:
        return
    pods = await physical.read_pods(env, view.context, hold.instance, ask=hold.restore != view.facts.uid)
    # With `skipSafetyBackup` the cluster may be broken, so the Restore does not wait for unresponsive agents.
    silent = () if view.facts.skip_safety else pods.silent
    view.facts = replace(view.facts, pods=pods.there, stopping_since=pods.stopping_since, silent=silent, room=pods.room)


async def read_workloads(env: Env, view: RestoreView) -> None:
    """Add the application's workloads, if the Restore selects any."""
    labels = application.selector(view.restore)
    if labels is None:
        return
    is_stopping = view.step is RestoreStep.STOP_APPLICATION
    try:
        workloads = await application.read_workloads(env, view.context.namespace, labels, ends=is_stopping)
    except Forbidden as error:  # the operator still has the RBAC permissions of an older version
        view.facts = replace(view.facts, refused=str(error))
        return
    selector = ",".join(f"{label}={value}" for label, value in sorted(labels.items()))
    view.facts = replace(view.facts, selects=selector, workloads=workloads)


async def read_store_probe(env: Env, view: RestoreView) -> None:
    """Add the probe of the safety backup's store, unless a Job of this Restore has just reached it."""
    facts = view.facts
    has_stopped = any(workload.stopped_by == facts.uid for workload in facts.workloads)
    if facts.skip_safety or has_stopped or _has_reached_safety_store(view):
        return
    name = job_name(view.context.name, "probe", facts.uid, 1)
    view.probe = await read_probe(env, view.context, None, view.resource, name)
    view.facts = replace(facts, probe=view.probe.facts if view.probe is not None else None)


def _has_reached_safety_store(view: RestoreView) -> bool:
    """A store that responds but refuses writes fails the safety backup within seconds, so reading it is enough."""
    if view.facts.base is not None:
        return view.facts.base.reason != Reason.STORE_UNAVAILABLE
    safety = cluster_store_location(view.context, None)
    source = view.source.place
    if safety is None or source is None:
        return False
    return store.address(replace(safety, folder="")) == store.address(replace(source, folder=""))


def _confirmed_cluster(restore: Restore) -> str | None:
    """The schema has checked the database that follows the cluster's name."""
    return restore.spec.in_place.confirm.partition("/")[0] if restore.spec.in_place else None


def _image_refusal(view: RestoreView, env: Env) -> Verdict | None:
    """Restored tables and the preview of an undo replace nothing, so an old image does not rule them out."""
    spec = view.restore.spec
    if view.facts.mode.in_place or (spec.undo is not None and spec.undo.confirm is not None):
        return too_old_refusal(view.context.cluster_object)
    if view.context.cluster is not None or view.source.cluster is None:
        return None
    image = new_cluster_image(view.restore, view.source.cluster, env.settings)
    return inherited_image_refusal(view.source.cluster.model_dump(by_alias=True, exclude_none=True), image)


async def _import_refusal(context: BackupContext, mode: Mode, env: Env) -> Verdict | None:
    if mode.creates_cluster:
        return None
    held = await import_hold(env, context.namespace, context.name, LIVE_RESTORE if mode.is_live else RESTORE)
    return refusals.used_by_import(context.name, held) if held else None


def _has_reported_progress(restore: Restore, since: datetime | None) -> bool:
    """Return whether a Job has reported progress in the step that began at `since`.

    The status keeps the previous step's progress until then, so the timestamps are compared.
    """
    progress = restore.status.progress
    updated_at = parse_time(progress.updated_at) if progress is not None else None
    return updated_at is not None and since is not None and updated_at > since


def _skips_safety(restore: Restore) -> bool:
    return restore.spec.in_place is not None and bool(restore.spec.in_place.skip_safety_backup)


def _check_in_place(context: BackupContext, *, skip_safety: bool) -> Verdict | None:
    if context.defaults is None:  # The plan reports the missing cluster.
        return None
    replica = context.defaults.replica
    return refusals.check_in_place(
        context.name,
        replica_of=str(replica.source) if replica is not None and replica.enabled else None,
        has_store=bool(context.stores),
        skip_safety=skip_safety,
    )


def _target(restore: Restore, context: BackupContext) -> TargetFacts | None:
    if context.cluster is None:
        return None
    if restore.metadata.labels.get(BOOTSTRAP_OF) == context.cluster.metadata.uid and is_searching(context.cluster):
        return None  # the cluster has no Lease or volume yet, and becomes the target once the backup is checked
    metadata = context.cluster.metadata
    status = context.cluster.status
    is_unclaimed = metadata.annotations.get(RESTORED_BY) != restore.metadata.uid
    if context.is_sqlite and is_unclaimed and waits_for_any_restore(context.cluster):
        return None
    _, awaited = awaited_restore(context.cluster) or ("", "")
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
        waited_for=status.bootstrap.restore_uid if status.bootstrap is not None else None,
        still_waits=bool(awaited) or any((c.type, c.reason) == ("Ready", "Restoring") for c in status.conditions),
    )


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
        if not refusals.lacks_backup(competitor):
            return str(competitor["metadata"]["name"]), False
    return str(competitors[0]["metadata"]["name"]), True


def _later(restore: Object, context: BackupContext) -> str | None:
    later = (
        str(r["metadata"]["name"])
        for r in context.restores
        if not is_finished(r) and creation_order(r) > creation_order(restore)
    )
    return next(later, None)


def _last_activity(backup: Object) -> datetime | None:
    status = status_of(backup)
    progress_at = (status.get("progress") or {}).get("updatedAt")
    return parse_time(status.get("finishedAt") or progress_at or status.get("startedAt"))
