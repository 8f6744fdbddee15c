"""Reconcile a DatabaseCluster: gather the facts, compute a plan, execute it, and report the status."""

from __future__ import annotations

import logging
from dataclasses import replace

from matriarch.api.cluster.topology import has_members
from matriarch.common.errors import Corrupt, Refused
from matriarch.controller import cache, restored_objects
from matriarch.controller.autoscaling import reconcile as autoscaler
from matriarch.controller.backup import bucket_key, encryption_key, health
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.bootstrap.reconcile import advance_bootstrap
from matriarch.controller.cluster import dependants, image_release
from matriarch.controller.cluster.cleanup import sweep
from matriarch.controller.cluster.execute import ExpansionRejected, execute
from matriarch.controller.cluster.gather import gather, resource_of
from matriarch.controller.cluster.health_check import settle
from matriarch.controller.cluster.objects.metadata import sync_metadata
from matriarch.controller.cluster.replica_sync import advance_sync, shorten_requeue_delay
from matriarch.controller.cluster.spec import Unreadable, parse
from matriarch.controller.cluster.status import refuse, report
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.maintenance.windows import read_windows
from matriarch.controller.major_upgrade.reconcile import advance_upgrade
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.operations import admission
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.restore import client_access
from matriarch.controller.sqlite.reconcile import reconcile_sqlite
from matriarch.controller.topology.reconcile import reconcile_topology
from matriarch.controller.writes import write_refused
from matriarch.decide.cluster import hibernation, planned_steps, rollout, upgrade, volume_replacement
from matriarch.decide.cluster.actions import Plan
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.volume_growth import with_rejected_expansion
from matriarch.decide.maintenance.window import closed_until
from matriarch.decide.major_upgrade.facts import Phase, UpgradeStep
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, Conflict, WebhookUnavailable
from matriarch.resources.autoscaling import with_autoscaling
from matriarch.resources.names import labels

log = logging.getLogger(__name__)


REJECTED_RETRY_DELAY = 30.0  # seconds until a rejected write is retried; other changes trigger their own reconcile
SHORT_RETRY_DELAY = 5.0


@reconciles("DatabaseCluster")
async def reconcile_cluster(key: Key, env: Env) -> float | None:
    """Reconcile one cluster, and return the seconds until its next reconcile."""
    env.settled[key] = None
    try:
        return await _reconcile(key, env)
    finally:
        if env.settled.get(key) is None:  # no health check will update these
            METRICS.progress.pop((key.namespace, key.name), None)


async def _reconcile(key: Key, env: Env) -> float | None:
    resource = await resource_of(key, env)
    if resource is None or "deletionTimestamp" in resource["metadata"]:
        env.enqueue(OF_CLUSTER, key.namespace, key.name)  # removes the cluster's backup metrics
        env.upgrades.seen(key, None)
        env.settled.pop(key, None)
        return await sweep(key, env)

    if copied := await restored_objects.refuse_copied_member(resource, env):
        await refuse(resource, copied, env)
        return REJECTED_RETRY_DELAY

    autoscaler.wake(env, resource)
    cache.wake(env, resource)
    dependants.wake(env, resource)

    resource = with_autoscaling(resource)
    try:
        if keyless := await bucket_key.hold_new_cluster(env.kube, parse(resource)):
            await refuse(resource, keyless, env)
            health.wake(env, resource)
            return SHORT_RETRY_DELAY
        if resource["spec"].get("engine") == "sqlite":
            return await reconcile_sqlite(resource, env)
        if has_members(resource):
            return await reconcile_topology(resource, env)
        closed_by = await client_access.update_client_access(resource, env)
        view = await gather(resource, env, closed_by=closed_by)
    except Unreadable as e:
        await refuse(resource, Verdict.stalled("InvalidSpec", str(e)), env)
        return None

    if waiting := restored_objects.await_restored_pods(view.existing.values(), env):
        await refuse(resource, waiting, env)
        return restored_objects.POLL

    health.wake(env, resource)
    view.sync = await advance_sync(view, env)
    if upgrade.unfinished(view.facts) or volume_replacement.is_running(view.facts):
        windows = await read_windows(env.kube, key.namespace, key.name, holding_restarts=True)
        held_until = closed_until(windows, view.now)
        view.facts = replace(view.facts, restarts_held_until=held_until, has_restart_window=bool(windows))

    # Plan, and plan again if other operations are found when a step would stop instances.
    plan = decide(view.facts, view.now)
    async with admission(env, key.namespace, key.name, needed=_may_stop_instances(view, plan)) as operations:
        if operations:
            view.facts = replace(view.facts, operations=operations)
            plan = decide(view.facts, view.now)
        return await _execute_plan(key, resource, view, plan, env)


def _may_stop_instances(view: ClusterView, plan: Plan) -> bool:
    """Return whether a planned step is due, which must first ask whether another operation holds the cluster."""
    major = view.blueprint.cluster.status.major_upgrade
    return (
        planned_steps.has_planned_step(view.facts, plan.actions)
        or (hibernation.is_stopping(plan.memory) and not hibernation.is_stopping(view.facts.memory))
        or (major is not None and major.phase == Phase.RUNNING and major.step in (UpgradeStep.WAIT, UpgradeStep.STOP))
    )


async def _execute_plan(key: Key, resource: Object, view: ClusterView, plan: Plan, env: Env) -> float | None:
    plan = replace(plan, verdict=rollout.note_hold(view.facts, plan.verdict))
    plan = await advance_bootstrap(view, plan, env)
    plan = await advance_upgrade(resource, view, plan, env)

    # Execute. These steps return a refused write instead of raising it, so that the later ones still run.
    try:
        pruning_error = (
            await encryption_key.protect_from_pruning(env.kube, view.authority, labels(key.name))
            if view.authority
            else None
        )
        metadata_error = (
            None if view.facts.refusals else await sync_metadata(view.blueprint.cluster, view.existing, env)
        )
        memory, refused = await execute(plan, view, env)
        refused = refused or pruning_error or metadata_error
        await image_release.sync_check(view, env)
    except Conflict:
        raise  # a concurrent write won; this is retried and not reported
    except (ApiError, Corrupt, Refused) as e:
        await report(view, plan, view.facts.memory, env, failed=write_refused(e))
        raise

    # Report the first refusal, and choose when to reconcile again.
    failed = None
    if refused is not None:
        failed = (
            _rejected_expansion_verdict(refused, plan, view)
            if isinstance(refused, ExpansionRejected)
            else write_refused(refused)
        )
    if await report(view, plan, memory, env, failed=failed):
        env.enqueue(OF_CLUSTER, key.namespace, key.name)  # update the backup conditions as well
    if isinstance(refused, ExpansionRejected) and plan.verdict.readiness is Readiness.WORKING:
        return SHORT_RETRY_DELAY  # the volume may never grow, and other work is in progress
    if isinstance(refused, WebhookUnavailable):
        return SHORT_RETRY_DELAY  # the webhook is usually just restarting
    return (
        settle(key, view, plan, shorten_requeue_delay(view, plan.requeue), env)
        if refused is None
        else REJECTED_RETRY_DELAY
    )


def _rejected_expansion_verdict(error: ExpansionRejected, plan: Plan, view: ClusterView) -> Verdict:
    claim = view.existing.get(Ref("PersistentVolumeClaim", error.instance)) or {"spec": {}}
    return with_rejected_expansion(
        view.facts, plan.verdict, error.instance, claim["spec"].get("storageClassName") or "", error.server_message
    )
