"""Decide where the data of a new PostgreSQL cluster comes from, as a part of its reconcile.

A cluster that a logical Restore created only waits for it. Any other carries out `spec.bootstrap.fromStore`:

- Searching: the cluster has only the ServiceAccount of its Jobs. They search the stores, and a Restore checks the
  chosen backup. Every problem in this phase can be corrected in place.
- Restoring: the cluster is created as the target of that Restore. A physical restore fills the first volume before any
  instance starts. A logical one loads the data while the instances refuse clients.
- BackingUp: clients are admitted. The restored data has a new folder, whose WAL is useless until it has a backup.

Each phase is recorded in the status, and takes effect in the next reconcile.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from matriarch.api.cluster.bootstrap import BootstrapStatus, ClusterBootstrap
from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.units import quantity
from matriarch.controller.backup.base_backup import backup_manifest
from matriarch.controller.backup.context import (
    OF_CLUSTER,
    BackupContext,
    cluster_store_location,
    creation_time,
    gather,
    is_finished,
)
from matriarch.controller.backup.store import restore_source
from matriarch.controller.bootstrap import larger_volume, search
from matriarch.controller.bootstrap.initial_restore import follow_restore, note_creating_restore
from matriarch.controller.bootstrap.state import BOOTSTRAP_OF, BootstrapPhase, child_name, is_requested
from matriarch.controller.bootstrap.status import forget_search, refresh_conditions, write_status
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, create_if_absent
from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.cluster.actions import Apply, CreateLease, Plan
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.cluster.volume_size import initial_size_note, largest_bytes, reached_size, restored_volume_size
from matriarch.decide.database.libraries import PRELOADED_FOR, PRELOADED_FOR_UNKNOWN
from matriarch.decide.objects import child_metadata
from matriarch.decide.restore.facts import RestoreStep
from matriarch.decide.restore.predecessor import BootstrapRequest, Choice, choose
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.members import PARENT_LABEL

POLL = 2.0
READY_WAITS = timedelta(minutes=5)
"""How long `Ready` waits for the first backup. A large one must not hold up the applications that wait for `Ready`."""


async def advance_bootstrap(view: ClusterView, plan: Plan, env: Env) -> Plan:
    """Take the next step, and return the part of the cluster's plan that may be carried out."""
    cluster = view.blueprint.cluster
    status = cluster.status.bootstrap
    if status is not None and status.phase == BootstrapPhase.RESTORING:
        return await _await_restore(view, plan, env)
    if status is not None and status.phase == BootstrapPhase.BACKING_UP:
        return await _await_backup(view, plan, status, env)
    if status is not None and status.phase != BootstrapPhase.SEARCHING:
        await refresh_conditions(env, view.resource, status)
        return plan
    if status is not None and larger_volume.has_leftovers(view, status):
        return _hold(view, plan, await larger_volume.delete_leftovers(view, status, env))
    if (interrupted := _interrupted(view)) is not None:
        return _hold(view, plan, interrupted)
    is_new = any(isinstance(action, CreateLease) for action in plan.actions)
    # A parent keeps clients away from its members, and a physical Restore keeps the instances from starting.
    is_guarded = PARENT_LABEL in cluster.metadata.labels or view.facts.desired.restore
    if is_new and not is_guarded and (waiting := await note_creating_restore(view.resource, cluster, env)):
        return _hold(view, plan, waiting)
    if not is_requested(cluster):
        await forget_search(env, view.resource)
        return plan
    if _is_unused(view) and view.lease_object is not None:
        await env.kube.delete("Lease", view.blueprint.namespace, cluster.name, uid=view.lease_object["metadata"]["uid"])
        return _hold(view, plan, search.PREPARING)
    if not is_new:
        return plan  # the cluster has data, or cannot be created at all
    if status is None:
        await write_status(env, view.resource, status := BootstrapStatus(phase=BootstrapPhase.SEARCHING))
    if Ref("ServiceAccount", names.backup_account(cluster.name)) not in view.existing:
        return _hold(view, plan, search.PREPARING)  # the store may grant access to this account
    context = await gather(view.blueprint.namespace, cluster.name, env)
    if context.cluster is None or context.cluster.metadata.uid != cluster.metadata.uid:
        return _hold(view, plan, search.PREPARING)
    restore = await _read_restore(view, env)
    verdict = await (_search(view, context, env) if restore is None else _await_check(view, restore, status, env))
    return _hold(view, plan, verdict)


def _hold(view: ClusterView, plan: Plan, verdict: Verdict) -> Plan:
    """Return a plan that creates nothing but the account of the cluster's Jobs."""
    account = names.backup_account(view.blueprint.name)
    allowed = [Apply(Ref(kind, account)) for kind in ("ServiceAccount", "Role", "RoleBinding")]
    actions = tuple(action for action in plan.actions if action in allowed)
    requeue = search.STALLED_POLL if verdict.readiness is Readiness.STALLED else POLL
    return Plan(actions, verdict, view.facts.memory, requeue)


def _is_unused(view: ClusterView) -> bool:
    """Return whether the Lease was left by a cluster that never had a volume."""
    facts = view.facts
    return facts.lease is not None and facts.lease.epoch == 0 and not any(i.claim or i.pod for i in facts.instances)


def _interrupted(view: ClusterView) -> Verdict | None:
    """Detect volumes that an earlier resource left in the middle of its restore. They must not pass for its data."""
    notes = (view.lease_object or {}).get("metadata", {}).get("annotations") or {}
    has_volumes = any(i.claim is not None and not i.claim.terminating for i in view.facts.instances)
    if notes.get(names.AWAITS_DATA) != "true" or not has_volumes:
        return None
    message = (
        "The volumes are from a restore that did not finish, and no client has used them. To start again, run "
        f"`kubectl delete pod,pvc,lease -l {names.CLUSTER_LABEL}={view.blueprint.name}`."
    )
    return Verdict.stalled("RestoreFailed", message)


async def _read_restore(view: ClusterView, env: Env) -> Restore | None:
    restore = await env.kube.get("Restore", view.blueprint.namespace, child_name(view.blueprint.cluster))
    return Restore.model_validate(restore) if restore is not None else None


async def _search(view: ClusterView, context: BackupContext, env: Env) -> Verdict:
    cluster = view.blueprint.cluster
    spec = cluster.spec.bootstrap or ClusterBootstrap()
    request = BootstrapRequest(
        required=spec.from_store == "Required",
        folder=spec.from_folder,
        major=int(view.blueprint.defaults.version),
        volume_bytes=largest_bytes(view.resource["spec"]),
    )
    searched = await search.run_jobs(env, context, "search")
    choice = searched.obstacle or choose(searched.results, request)
    if isinstance(choice, Verdict):
        return await search.report_obstacle(env, context, "search", searched, choice)
    if choice is None:
        return await search.start_empty(env, context, "search")
    message = f"The data comes from {choice.candidate.folder} in store {choice.store}. {choice.warning}".strip()
    status = BootstrapStatus(
        phase=BootstrapPhase.SEARCHING,
        store=choice.store,
        folder=choice.candidate.folder,
        method=choice.candidate.method,
        restore=child_name(cluster),
        message=message,
        not_restored=choice.warning or None,
    )
    await write_status(env, view.resource, status)
    try:
        await create_if_absent(env, restore_manifest(context, choice))
    except REFUSALS as error:
        return Verdict.stalled("RestoreFailed", f"Restore {status.restore} was refused: {error}")
    await env.recorder.record(view.resource, "Restoring", message, kind="Warning" if choice.warning else "Normal")
    await search.delete_jobs(env, context, "search")
    return Verdict.working("Restoring", message)


def restore_manifest(context: BackupContext, choice: Choice) -> Object:
    cluster = context.cluster
    location = cluster_store_location(context, choice.store)
    candidate = choice.candidate
    assert cluster is not None
    assert location is not None
    source = restore_source(replace(location, folder=candidate.folder), candidate.method, candidate.backup or None)
    target = {"recoveryTarget": {"to": "latest"}} if candidate.method == "physical" else {}
    return {
        "kind": "Restore",
        "metadata": child_metadata(cluster.reference, child_name(cluster), {BOOTSTRAP_OF: cluster.metadata.uid}),
        "spec": {"source": source, "target": {"cluster": cluster.name}, **target},
    }


async def _await_check(view: ClusterView, restore: Restore, status: BootstrapStatus, env: Env) -> Verdict:
    """Wait until the Restore has checked the backup, and then become its target."""
    namespace = view.blueprint.namespace
    name = restore.metadata.name
    if (error := restore.status.error) is not None:
        message = f"Restore {name} failed: {error.message} To try again, run `kubectl delete rst {name}`."
        return Verdict.stalled("RestoreFailed", message)
    if restore.status.step == RestoreStep.CREATE:
        checked = restore.status.checked or CheckedBackup()
        spec = view.resource["spec"]
        size = restored_volume_size(spec, None, checked.size_bytes or 0, physical=status.method == "physical")
        size = max(size, reached_size(view.resource), key=quantity)  # An earlier attempt may have needed more.
        notes = {PRELOADED_FOR: checked.preloaded_for or PRELOADED_FOR_UNKNOWN, **initial_size_note(spec, size)}
        await env.kube.patch("DatabaseCluster", namespace, view.blueprint.name, {"metadata": {"annotations": notes}})
        await search.run_jobs(env, await gather(namespace, view.blueprint.name, env), "record")
        change = {"phase": BootstrapPhase.RESTORING, "restore_uid": restore.metadata.uid}
        await write_status(env, view.resource, status.model_copy(update=change))
    return Verdict.working("Restoring", f"Restore {name} is checking the backup. {status.message}")


async def _await_restore(view: ClusterView, plan: Plan, env: Env) -> Plan:
    lease = view.facts.lease
    is_filled = lease is not None and not lease.held
    verdict = await follow_restore(view.resource, view.blueprint.cluster, env, volume_filled=is_filled)
    if verdict.readiness is Readiness.STALLED:
        again = await larger_volume.begin(view, await _read_restore(view, env), env)
        return replace(plan, verdict=verdict) if again is None else _hold(view, plan, again)
    return _not_ready(plan, verdict.reason, verdict.message)


async def _await_backup(view: ClusterView, plan: Plan, status: BootstrapStatus, env: Env) -> Plan:
    blueprint = view.blueprint
    name = child_name(view.blueprint.cluster)
    context = await gather(blueprint.namespace, blueprint.name, env)
    if context.cluster is None:
        return plan
    waiting = _not_ready(plan, "FirstBackup", f"The data is restored; waiting for its first Backup, {name}.")
    backup = context.backup_named(name)
    warning = ""
    if backup is None:
        try:
            await create_if_absent(env, backup_manifest(context, name, status.method or "logical", status.store))
        except REFUSALS as error:
            warning = f"Backup {name} was refused ({error}). New writes cannot be restored until there is a backup."
        else:
            env.enqueue(OF_CLUSTER, blueprint.namespace, blueprint.name)
            return waiting
    elif not is_finished(backup) and context.now - creation_time(backup) < READY_WAITS:
        return waiting
    elif not BackupRecord.parse(backup).is_good:
        warning = f"Backup {name} has not succeeded. New writes cannot be restored until there is a backup."
    await write_status(env, view.resource, status.model_copy(update={"phase": BootstrapPhase.RESTORED}))
    message = f"{status.message} {warning}".strip()
    await env.recorder.record(view.resource, "Restored", message, kind="Warning" if warning else "Normal")
    return plan


def _not_ready(plan: Plan, reason: str, message: str) -> Plan:
    verdict = Verdict.working(reason, message) if plan.verdict.readiness is Readiness.READY else plan.verdict
    return replace(plan, verdict=verdict, requeue=min(plan.requeue, POLL))
