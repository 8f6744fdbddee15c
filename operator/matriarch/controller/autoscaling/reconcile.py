"""Run a cluster's autoscaler: read its history, decide, and record each decision with an Event."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from matriarch.api.cluster.autoscaling import Autoscaling, ReplicaAutoscaling, StorageAutoscaling
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.topology import has_members
from matriarch.common.errors import Unavailable
from matriarch.common.units import quantity
from matriarch.controller.cluster import facts as cluster_facts
from matriarch.controller.env import Env
from matriarch.controller.maintenance.windows import read_windows
from matriarch.controller.monitor_client import Monitor, find_monitor
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.writes import report_part
from matriarch.decide.autoscaling import replicas, requests, volume
from matriarch.decide.autoscaling.decision import Change, Obstacle
from matriarch.decide.cluster.facts import Claim
from matriarch.decide.cluster.volume_growth import size_text, unfinished_expansion
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.maintenance.window import is_open
from matriarch.decide.objects import condition_of, parse_time, rfc3339
from matriarch.kube.client import Object
from matriarch.reports.forecast import FORECAST_PATH, Forecasts
from matriarch.reports.insights import History
from matriarch.resources.autoscaling import with_autoscaling
from matriarch.resources.names import CLUSTER_LABEL

KIND = "Autoscaler"
MANAGER = "matriarch-autoscaler"
CONDITION = ConditionType.AUTOSCALING
INTERVAL = 30.0  # seconds
FORECAST_TIMEOUT = 20.0

_DEFAULT_SCALE_DOWN_MINUTES = 15
_DEFAULT_THRESHOLD_PERCENT = 80
_DEFAULT_COOLDOWN_MINUTES = 360
_DEFAULT_MAX_CONNECTIONS = 100
_HISTORY_MARGIN_SECONDS = 300  # so that the samples cover the whole scale-down period
_MIN_CAPACITY_SHARE = 0.9  # of the requested size


@dataclass(slots=True)
class _Round:
    """The input of one reconcile, and the status, Events and obstacles that it collects."""

    cluster: DatabaseCluster  # with the earlier decisions applied
    minimum: int
    now: datetime
    status: Object
    events: list[tuple[str, str]] = field(default_factory=list)
    obstacles: list[Obstacle] = field(default_factory=list)


def wake(env: Env, resource: Object) -> None:
    """Queue the autoscaler if the cluster has one, or had one until now."""
    if "autoscaling" in resource["spec"] or condition_of(resource, CONDITION):
        env.queue.add_after(Key(KIND, resource["metadata"]["namespace"], resource["metadata"]["name"]), INTERVAL)


@reconciles(KIND)
async def reconcile_autoscaler(key: Key, env: Env) -> float | None:
    resource = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if resource is None or has_members(resource) or resource["spec"].get("hibernate"):
        return None
    cluster = DatabaseCluster.model_validate(with_autoscaling(resource))
    if (settings := cluster.spec.autoscaling) is None:
        await report_part(env, resource, MANAGER, [CONDITION], [], autoscaling=None)
        return None
    state = _Round(cluster, resource["spec"].get("instances", 1), env.now(), _effective_decisions(resource, cluster))
    try:
        await _decide(state, settings, await find_monitor(env, resource), env)
        first = next(iter(state.obstacles), None)
        condition = Condition(CONDITION, "True", "Active", "The cluster is within its autoscaling targets.")
        if first is not None:
            condition = Condition(CONDITION, "False", first.reason, " ".join(o.message for o in state.obstacles))
    except Unavailable as error:
        condition = Condition(CONDITION, "Unknown", "NoMetrics", f"{error} Autoscaling needs spec.monitoring.")
    await report_part(env, resource, MANAGER, [CONDITION], [condition], autoscaling=state.status or None)
    for reason, message in state.events:
        await env.recorder.record(resource, reason, message, kind="Normal")
    if state.events:
        env.enqueue("DatabaseCluster", key.namespace, key.name)
    return INTERVAL


def _effective_decisions(resource: Object, effective: DatabaseCluster) -> Object:
    """Return the recorded decisions, without those that the spec has switched off or overtaken since."""
    decided = dict(resource.get("status", {}).get("autoscaling") or {})
    settings = resource["spec"]["autoscaling"]
    if "instances" in decided:
        decided["instances"] = effective.spec.instances
    off = {
        "instances": "replicas" not in settings,
        "recommended": "resources" not in settings,
        "requests": settings.get("resources") != "Apply",
    }
    return {key: value for key, value in decided.items() if not off.get(key)}


async def _decide(state: _Round, settings: Autoscaling, monitor: Monitor, env: Env) -> None:
    minutes = (settings.replicas and settings.replicas.scale_down_minutes) or _DEFAULT_SCALE_DOWN_MINUTES
    history_seconds = minutes * 60 + _HISTORY_MARGIN_SECONDS
    with env.worker_slots.waiting():
        history = await monitor.read(History, f"/v1/history?seconds={history_seconds}")
        if settings.storage is not None:
            _grow_volumes(state, settings.storage, history, await _forecast(monitor), await _claims(state.cluster, env))
        if settings.replicas is not None:
            _scale_replicas(state, settings.replicas, history, minutes * 60)
        if settings.resources is not None:
            week = await monitor.read(History, f"/v1/history?seconds={requests.HISTORY_SECONDS}")
            await _adjust_requests(state, week, env, apply=settings.resources == "Apply")


async def _forecast(monitor: Monitor) -> Forecasts:
    with suppress(Unavailable):  # the threshold still applies
        return await monitor.read(Forecasts, FORECAST_PATH, FORECAST_TIMEOUT)
    return Forecasts(0)


async def _claims(cluster: DatabaseCluster, env: Env) -> dict[str, Claim]:
    claims = await env.kube.list("PersistentVolumeClaim", cluster.metadata.namespace, {CLUSTER_LABEL: cluster.name})
    return {claim["metadata"]["name"]: cluster_facts.claim(claim) for claim in claims}


def _grow_volumes(
    state: _Round, settings: StorageAutoscaling, history: History, forecasts: Forecasts, claims: dict[str, Claim]
) -> None:
    cluster = state.cluster
    grown_at = parse_time(state.status.get("grownAt"))
    requested = int(quantity(cluster.spec.storage.size))
    current = {i.name for i in cluster.status.instance_statuses}
    disk = forecasts.disk
    growth = forecasts.volume_growth
    sizes = {name: claim.size for name, claim in claims.items()}
    latest_points = {point.instance: point for point in history.points if point.instance in current}
    min_capacity = int(requested * _MIN_CAPACITY_SHARE)
    usages = [
        volume.VolumeUsage(
            instance=point.instance,
            # The point may predate an expansion, or reflect the free space of a disk that the volume shares.
            capacity_bytes=max(min(point.volume_bytes, sizes.get(point.instance, requested)), min_capacity),
            used_bytes=point.volume_used_bytes or 0,
            inactive_slot_bytes=point.inactive_slot_bytes or 0,
            forecast_bytes=disk.next_day.value if disk and point.instance == cluster.status.primary else None,
            growth_per_second=growth.per_second if growth else 0,
        )
        for point in latest_points.values()
        if point.volume_bytes
    ]
    policy = volume.GrowthPolicy(
        max_bytes=int(quantity(settings.max_size)),
        threshold=(settings.threshold_percent or _DEFAULT_THRESHOLD_PERCENT) / 100,
        cooldown=timedelta(minutes=settings.cooldown_minutes or _DEFAULT_COOLDOWN_MINUTES),
    )
    expansion = unfinished_expansion({name: claims.get(name) for name in current}, requested)
    decision = volume.next_size(usages, requested, policy, state.now - grown_at if grown_at else None, expansion)
    if isinstance(decision, Change):
        state.status |= {"volumeSize": size_text(decision.value), "grownAt": rfc3339(state.now)}
        state.events.append(
            ("VolumesGrown", f"Growing the volumes to {size_text(decision.value)}: {decision.evidence}")
        )
    elif decision is not None:
        state.obstacles.append(decision)


def _scale_replicas(state: _Round, settings: ReplicaAutoscaling, history: History, scale_down_seconds: int) -> None:
    spec = state.cluster.spec
    status = state.cluster.status
    delayed = {entry.instance for entry in (spec.replication and spec.replication.delayed) or ()}
    readers = frozenset(i.name for i in status.instance_statuses if i.name != status.primary and i.name not in delayed)
    if status.ready_instances != spec.instances or status.instances != spec.instances or not readers:
        return  # a failover, a rolling update or the last change is in progress
    if status.storage is not None and status.storage.temporary_instance:
        return  # the counts also match while a volume replacement recreates a Pod
    reported_limits = (point.max_connections for point in history.points if point.max_connections)
    max_connections = next(reported_limits, _DEFAULT_MAX_CONNECTIONS)
    policy = replicas.ReplicaPolicy(
        minimum=state.minimum,
        maximum=settings.max_instances,
        connections=settings.connections_per_replica or max(max_connections // 2, 1),
        cpu_cores=float(quantity(settings.cpu_per_replica)) if settings.cpu_per_replica else None,
        scale_down_seconds=scale_down_seconds,
    )
    scaled_at = parse_time(state.status.get("scaledAt"))
    decision = replicas.next_count(
        replicas.total_load(history.points, readers),
        spec.instances or 1,
        len(readers),
        policy,
        now=state.now.timestamp(),
        scaled_at=scaled_at.timestamp() if scaled_at else 0,
    )
    if isinstance(decision, Change):
        state.status |= {"instances": decision.value, "scaledAt": rfc3339(state.now)}
        state.events.append(("ReplicasScaled", f"Scaling to {decision.value} instances. {decision.evidence}"))
    elif decision is not None:
        state.obstacles.append(decision)


async def _adjust_requests(state: _Round, history: History, env: Env, *, apply: bool) -> None:
    cluster = state.cluster
    resources = state.cluster.spec.resources
    recommended = requests.recommend(history, _numbers(resources.limits if resources else None))
    if recommended is None:
        return
    amounts = requests.as_quantities(recommended.value)
    summary = f"cpu {amounts['cpu']} and memory {amounts['memory']}. {recommended.evidence}"
    if amounts != state.status.get("recommended"):
        state.status["recommended"] = amounts
        state.events.append(("RequestsRecommended", f"Recommending {summary}"))
    if not apply:
        return
    current_requests = _numbers(resources.requests if resources else None)
    if not requests.is_worth_a_restart(current_requests, recommended.value):
        return
    windows = await read_windows(env.kube, cluster.metadata.namespace, cluster.name)
    if not windows:
        state.obstacles.append(Obstacle("NoWindow", "New requests restart the Pods: add a MaintenanceSchedule."))
    elif any(is_open(window, state.now) for window in windows):
        state.status["requests"] = amounts
        state.events.append(("RequestsApplied", f"Restarting the instances with {summary}"))


def _numbers(amounts: dict[str, str] | None) -> dict[str, float]:
    return {name: float(quantity(amount)) for name, amount in (amounts or {}).items()}
