"""Check the health of a settled cluster without reading from the API server.

A full reconcile sends about twenty requests, which is too many for each health check interval. A cluster whose plan has
no actions is therefore *settled*. A health check then polls its agents, and decides again with their answers, the
current time and the remembered objects.

While a healthy cluster's answers differ only in WAL positions, the decision is repeated only once in a sync interval.

A health check never acts and never calls the API server. When WAL positions and lag are due in the status, it queues
their write. Any other result queues a full reconcile at once, as does every watch event. Full reconciles also continue
at a low rate, for changes that raise no event. A cluster that is not ready may be waiting for such a change, so it gets
them as often as the number of clusters allows.
"""

from __future__ import annotations

import json
import time
import zlib
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from matriarch.common.errors import Unavailable
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.backup.health import CHECK_INTERVAL
from matriarch.controller.cluster import facts as cluster_facts
from matriarch.controller.cluster import status
from matriarch.controller.cluster.credentials.certificates import status_credentials
from matriarch.controller.cluster.fingerprint import fingerprint
from matriarch.controller.cluster.gather import agent_addresses
from matriarch.controller.cluster.view import ClusterView, SettledCluster
from matriarch.controller.env import Env
from matriarch.controller.metrics.backup import archive_gauges
from matriarch.controller.metrics.cluster import lag_gauges
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.decide.cluster import old_image, rollout, upgrade
from matriarch.decide.cluster.actions import Plan
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.server_certificate import ServerCertificate
from matriarch.decide.verdict import Readiness
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError

KIND = "HealthCheck"
PROGRESS = "Progress"
SECONDS_PER_CLUSTER = 2.0  # between two periodic full reconciles, for all settled clusters together
READY_INTERVAL = 300.0  # seconds between two full reconciles of a ready cluster, however few there are
MAX_INTERVAL = 1800.0  # seconds between two full reconciles of a cluster, however many there are
OWN_CERTIFICATE_INTERVAL = 60.0  # seconds between full reconciles with `spec.tls`, whose Secret is not watched
GIVEN_PASSWORD_INTERVAL = 60.0  # the same with `spec.passwords`

_MAX_DECISION_INTERVAL = 30.0  # seconds, even with a longer sync interval
_BATCH = 0.25  # seconds; the checks within this time share a wake-up
_GATHERED = ("ready", "api_away", "architecture", "config_generation", "pending_restart", "password_record")
"""The fields of an agent's status from which `gather` derives other facts, which a health check cannot update."""


def settle(key: Key, view: ClusterView, plan: Plan, requeue: float | None, env: Env) -> float | None:
    """Start health checks after a full reconcile, if they can replace the next ones.

    Return the seconds until the next full reconcile.
    """
    if requeue is None:
        return None
    interval = min(len(env.settled) * SECONDS_PER_CLUSTER, MAX_INTERVAL)
    if plan.verdict.readiness is Readiness.READY:
        interval = max(interval, READY_INTERVAL)
    if view.certificate_condition is not None or view.server_certificate != ServerCertificate():
        interval = min(interval, OWN_CERTIFICATE_INTERVAL)
    if view.blueprint.cluster.password_sources:
        interval = min(interval, GIVEN_PASSWORD_INTERVAL)
    if interval <= requeue or plan.actions or _needs_polling(view):
        return requeue
    if _plan(view) != replace(plan, requeue=requeue):
        return requeue  # another part of the reconcile, such as a major upgrade, has its own verdict or pace
    own_status = status.own_fields(view.resource.get("status") or {})
    credentials = status_credentials(view)
    env.settled[key] = SettledCluster(
        view=_trimmed_view(view, own_status),
        resource=_trimmed_resource(view.resource),
        credentials=credentials,
        addresses=agent_addresses(view) if credentials is not None else {},
        gathered=_gathered(view.answers),
    )
    env.health_checks.add_after(key._replace(kind=KIND), requeue)
    return _seconds_until_slot(key, interval)


def _trimmed_view(view: ClusterView, own_status: Object) -> ClusterView:
    """Return the view without the large parts that a health check replaces or does not read."""
    cluster = view.blueprint.cluster
    unused: Object = {"conditions": [], "instance_statuses": [], "effective": None, "endpoints": None}
    cluster = cluster.model_copy(update={"status": cluster.status.model_copy(update=unused)})
    instances = tuple(replace(i, agent=None) for i in view.facts.instances)
    return replace(
        view,
        resource={},
        blueprint=replace(view.blueprint, cluster=cluster),
        facts=replace(view.facts, instances=instances, memory=cluster_facts.parse_saved_state(own_status)),
        wanted={},
        existing={},
        answers={},
        given_passwords={},
        lease=None if view.lease is None else replace(view.lease, manifest={}),
        lease_object=None,
    )


def _seconds_until_slot(key: Key, interval: float) -> float:
    """Return the seconds until the key's fixed point in each interval, which spreads out work that began in a burst."""
    offset = zlib.crc32(str(key).encode()) * _BATCH
    return interval - (time.monotonic() + offset) % interval


def _needs_polling(view: ClusterView) -> bool:
    """Return whether the cluster waits for something that neither raises an event nor shows in a health check."""
    facts = view.facts
    version = view.blueprint.defaults.version
    awaits_certificate = view.certificate_condition is not None and view.certificate_condition.status != "True"
    restores = facts.held or facts.suspended or facts.closed_for
    upgrades = str(view.resource["spec"].get("version", version)) != version
    checks_image = old_image.pending_check(facts)
    return bool(restores or upgrades or checks_image or facts.taken or facts.operations or awaits_certificate)


@reconciles(KIND)
async def check_health(check: Key, env: Env) -> float | None:
    """Poll the agents of a settled cluster. Return the seconds until the next check, or queue a full reconcile."""
    key = check._replace(kind="DatabaseCluster")
    if (settled := env.settled.get(key)) is None:
        return None
    answers = await _poll_agents(settled, env)
    if env.settled.get(key) is not settled:
        return None  # a full reconcile has begun meanwhile
    interval = settled.view.facts.desired.health_interval
    requeue: float | None = interval
    if (current := fingerprint(answers)) != settled.fingerprint or _is_decision_due(settled, env.now()):
        if (unchanged := _decide_again(key, settled, answers, env)) is None:
            return None
        view, plan, desired = unchanged
        requeue = plan.requeue
        settled.fingerprint = current if _is_settled(view, plan) else None
        settled.decided_at = view.now
        METRICS.progress[key.namespace, key.name] = _progress_gauges(view, desired)
        # The last write followed its own decision, so it is always a little less than a whole interval ago.
        if status.is_progress_due(view, status.own_fields(view.resource["status"]), desired, env, early=interval / 2):
            env.queue.add(key._replace(kind=PROGRESS), urgent=False)
    if settled.view.blueprint.cluster.spec.backup is not None:
        env.queue.add_after(key._replace(kind=OF_CLUSTER), CHECK_INTERVAL)
    return _seconds_until_slot(check, interval) if requeue == interval else requeue


@reconciles(PROGRESS)
async def report_progress(report: Key, env: Env) -> None:
    """Write a settled cluster's WAL positions and lag. They are polled again, because the key may have waited."""
    key = report._replace(kind="DatabaseCluster")
    if (settled := env.settled.get(key)) is None:
        return
    with env.worker_slots.waiting():
        answers = await _poll_agents(settled, env)
    if env.settled.get(key) is not settled or (unchanged := _decide_again(key, settled, answers, env)) is None:
        return
    view, _, desired = unchanged
    try:
        written = await status.write(view.resource, desired, env, if_unchanged=True)
    except (ApiError, Unavailable):
        written = None
    if written is None:  # the resource has changed or is deleted, or the API server is unavailable
        env.queue.add(key, urgent=False)
    else:
        settled.resource = _trimmed_resource(written)


def _decide_again(
    key: Key, settled: SettledCluster, answers: dict[str, Mapping[str, Any]], env: Env
) -> tuple[ClusterView, Plan, Object] | None:
    """Return the view, plan and status if only progress has changed. Otherwise queue a full reconcile."""
    view = _updated_view(key, settled, answers, env)
    plan = _plan(view)
    held_until = view.facts.restarts_held_until
    before = status.own_fields(view.resource["status"])
    desired = status.desired_status(view, plan.verdict, plan.memory)
    window_opened = held_until is not None and held_until <= view.now
    if plan.actions or window_opened or _gathered(answers) != settled.gathered or status.has_changed(before, desired):
        env.queue.add(key)
        return None
    return view, plan, desired


def _is_settled(view: ClusterView, plan: Plan) -> bool:
    """Return whether the cluster is ready and waits for nothing, so that the same answers lead to the same plan."""
    is_ready = plan.verdict.readiness is Readiness.READY and plan.requeue == view.facts.desired.health_interval
    return is_ready and not upgrade.unfinished(view.facts)


def _is_decision_due(settled: SettledCluster, now: datetime) -> bool:
    """Return whether this is the health check that is nearest to a sync interval after the last decision."""
    interval = min(settled.view.blueprint.defaults.sync_interval_milliseconds / 1000, _MAX_DECISION_INTERVAL)
    latest = interval - settled.view.facts.desired.health_interval / 2
    return settled.decided_at is None or not 0 <= (now - settled.decided_at).total_seconds() < latest


def _progress_gauges(view: ClusterView, current: Object) -> dict[str, float]:
    replication = view.blueprint.cluster.spec.replication
    delays = replication.delayed if replication is not None else None
    delayed = {delay.instance for delay in delays or ()}
    return lag_gauges(current, delayed) | archive_gauges(current)


def _plan(view: ClusterView) -> Plan:
    plan = decide(view.facts, view.now)
    return replace(plan, verdict=rollout.note_hold(view.facts, plan.verdict))


async def _poll_agents(settled: SettledCluster, env: Env) -> dict[str, Mapping[str, Any]]:
    """Return the answers by instance. A missing answer is itself a fact for the plan."""
    if settled.credentials is None:
        return {}
    limit = settled.view.blueprint.defaults.health_timeout_milliseconds / 1000
    return await env.agents.poll_all(settled.credentials, settled.addresses, limit=limit)


def _updated_view(key: Key, settled: SettledCluster, answers: dict[str, Mapping[str, Any]], env: Env) -> ClusterView:
    view = settled.view
    now = env.now()
    facts = replace(
        view.facts,
        instances=tuple(
            replace(i, agent=cluster_facts.agent(answers[i.name]) if i.name in answers else None)
            for i in view.facts.instances
        ),
        crowded=env.upgrades.crowded(key, now, env.settings.updates_at_once),
        tried_by=env.image_canary.tried_by(key, view.blueprint.image, now),
    )
    return replace(view, resource=json.loads(settled.resource), now=now, facts=facts, answers=answers)


def _gathered(answers: Mapping[str, Mapping[str, Any]]) -> dict[str, list[Any]]:
    return {instance: [response.get(name) for name in _GATHERED] for instance, response in answers.items()}


def _trimmed_resource(resource: Object) -> str:
    """Return the parts of the resource that are needed to compute and write its status.

    That includes the fields of other reconcilers, because the recovery point depends on what they report of backups.
    """
    metadata = {name: resource["metadata"][name] for name in ("namespace", "name", "generation", "resourceVersion")}
    trimmed = {
        "apiVersion": resource["apiVersion"],
        "kind": resource["kind"],
        "metadata": metadata,
        "status": resource.get("status") or {},
    }
    return json.dumps(trimmed, separators=(",", ":"))
