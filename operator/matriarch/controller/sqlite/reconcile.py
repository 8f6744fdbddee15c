"""Reconcile a SQLite cluster: gather the facts, compute a plan, execute it, and report the status."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from matriarch.common.pod_namespace import namespace_variables
from matriarch.controller import restored_objects
from matriarch.controller.backup import context as backup_context
from matriarch.controller.backup import health
from matriarch.controller.bootstrap.initial_restore import follow_restore, note_creating_restore
from matriarch.controller.bootstrap.predecessor import require_no_predecessor
from matriarch.controller.bootstrap.search import STALLED_POLL
from matriarch.controller.bootstrap.state import awaited_restore
from matriarch.controller.cluster.objects.drift import has_stale_annotations, is_subset
from matriarch.controller.cluster.objects.metadata import sync_metadata
from matriarch.controller.cluster.status import refuse
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.operations import admission
from matriarch.controller.settings import MANAGER
from matriarch.controller.sqlite.gather import SqliteView, gather
from matriarch.controller.sqlite.restore import node_of_source
from matriarch.controller.sqlite.status import report
from matriarch.controller.writes import write_refused
from matriarch.decide.cluster import hibernation, storage_class
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.operations.holder import HIBERNATION, Operation, find_holder
from matriarch.decide.sqlite.cluster import SqlitePlan, plan_cluster, rejected_expansion_verdict
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, Invalid, WebhookUnavailable
from matriarch.resources import litestream, sqlite_objects
from matriarch.resources.rbac import job_access

WORKING_POLL = 2.0  # seconds between reconciles


async def reconcile_sqlite(resource: Object, env: Env) -> float:
    """Reconcile one cluster, and return the seconds until its next reconcile. Raises Unreadable."""
    view = await gather(resource, env)
    if waiting := restored_objects.await_restored_pods(view.existing.values(), env):
        await refuse(resource, waiting, env)
        return restored_objects.POLL
    if (waiting := await _await_origin(view, env)) is not None:
        await refuse(resource, waiting, env)
        return STALLED_POLL if waiting.readiness is Readiness.STALLED else WORKING_POLL
    if await _create_shipping_key(view, env):
        view = await gather(resource, env)
    health.wake(env, resource)
    blueprint = view.blueprint
    begins_to_stop = view.facts.hibernates and all(c.type != "Hibernated" for c in blueprint.cluster.status.conditions)
    async with admission(env, blueprint.namespace, blueprint.name, needed=begins_to_stop) as operations:
        if (holder := find_holder(Operation(HIBERNATION, blueprint.name, env.now()), operations)) is None:
            return await _execute_plan(plan_cluster(view.facts), view, env)
    view = replace(view, facts=replace(view.facts, hibernate=False))
    plan = plan_cluster(view.facts)
    return await _execute_plan(replace(plan, verdict=hibernation.postpone(plan.verdict, str(holder))), view, env)


async def _await_origin(view: SqliteView, env: Env) -> Verdict | None:
    """Return a verdict while it is unknown where the data comes from, or if its Restore has failed."""
    cluster = view.blueprint.cluster
    if awaited_restore(cluster) is not None:
        verdict = await follow_restore(view.resource, cluster, env)
        return verdict if verdict.readiness is Readiness.STALLED else None
    if not plan_cluster(view.facts).create_claim:
        return None
    waiting = await note_creating_restore(view.resource, cluster, env)
    return waiting or await require_no_predecessor(view.resource, view.blueprint, env)


async def _create_shipping_key(view: SqliteView, env: Env) -> bool:
    """Generate a volume's key before the first Backup would, so that the first Pod already has its sidecar."""
    shipping = view.shipping
    if shipping is None or shipping.place.key is None or shipping.sidecar is not None or view.facts.pod is not None:
        return False
    context = await backup_context.gather(view.blueprint.namespace, view.blueprint.name, env)
    with contextlib.suppress(Forbidden, Invalid, WebhookUnavailable):  # The condition Shipping names the Secret.
        await backup_context.ensure_key(env, context)
    return True


async def _execute_plan(plan: SqlitePlan, view: SqliteView, env: Env) -> float:
    verdict = plan.verdict
    interval = view.blueprint.defaults.health_interval_milliseconds / 1000
    try:
        if plan.manage:
            unpatched = await sync_metadata(view.blueprint.cluster, view.existing, env)
            verdict = await _execute(plan, view, env)
            if unpatched is not None:
                raise unpatched
            if view.facts.awaits_volume and not plan.delete_pod:
                verdict = storage_class.diagnose(view.facts.claim, view.facts.pod, env.now()) or verdict
    except (Forbidden, Invalid, WebhookUnavailable) as error:
        await report(view, write_refused(error), env)
        return interval
    await report(view, verdict, env)
    working = verdict.readiness is Readiness.WORKING or (view.shipping is not None and view.shipping.facts.is_starting)
    return min(WORKING_POLL, interval) if working else interval


async def _execute(plan: SqlitePlan, view: SqliteView, env: Env) -> Verdict:
    """Execute the plan. Return its verdict, or another one if the volume cannot grow."""
    blueprint = view.blueprint
    facts = view.facts
    if plan.create_claim:
        claim = await env.kube.create(sqlite_objects.new_claim(blueprint, view.identifier))
    else:
        claim = view.existing[Ref("PersistentVolumeClaim", facts.instance)]
    uid = claim["metadata"]["uid"]
    metadata = {"uid": uid, "annotations": sqlite_objects.claim_annotations(blueprint, view.identifier, uid)}
    if not is_subset(metadata, claim["metadata"]):
        await env.kube.patch("PersistentVolumeClaim", blueprint.namespace, facts.instance, {"metadata": metadata})
    for desired in (*job_access(blueprint), *([sqlite_objects.app_secret(blueprint)] if plan.publish_secret else [])):
        await _apply(desired, view, env)
    if view.shipping is not None and view.shipping.missing_claim is not None:
        await create_if_absent(env, view.shipping.missing_claim)
    if plan.create_pod:
        sidecar = view.shipping.sidecar if view.shipping is not None else None
        node = await node_of_source(env, view.restore) if view.restore is not None else None
        pod = sqlite_objects.pod(blueprint, create_database=not facts.established, prefer_node=node, sidecar=sidecar)
        for container in pod["spec"]["containers"]:
            if container["name"] in (litestream.CONTAINER, sqlite_objects.PAGES_CONTAINER):
                container["env"] = container.get("env", []) + namespace_variables(blueprint.namespace)
        await env.kube.create(pod)
    if plan.delete_pod and facts.pod is not None:
        await env.kube.delete("Pod", blueprint.namespace, facts.instance, uid=facts.pod.uid)
        message = f"Pod {facts.instance}: {plan.why_deleted}."
        await env.recorder.record(view.resource, "PodDeleted", message, kind="Normal")
    if plan.discard_claim:
        await env.kube.delete("PersistentVolumeClaim", blueprint.namespace, facts.instance, uid=uid)
    if plan.grow_claim:
        larger = {"spec": {"resources": {"requests": {"storage": blueprint.cluster.spec.storage.size}}}}
        try:
            await env.kube.patch("PersistentVolumeClaim", blueprint.namespace, facts.instance, larger)
        except (Forbidden, Invalid) as error:
            return rejected_expansion_verdict(facts, error.server_message)
    return plan.verdict


async def _apply(desired: Object, view: SqliteView, env: Env) -> None:
    """Apply an object that is missing or differs. A foreign object that has appeared meanwhile is not overwritten."""
    existing = view.existing.get(Ref(desired["kind"], desired["metadata"]["name"]))
    now = env.now()
    if (
        is_subset(desired, existing) or env.mutated_objects.expected(desired, existing, now)
    ) and not has_stale_annotations(desired, existing):
        return
    write = env.kube.apply_new if existing is None else env.kube.apply
    env.mutated_objects.applied(desired, await write(desired, manager=MANAGER), now)
