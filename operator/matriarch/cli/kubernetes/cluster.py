"""The commands that work through Kubernetes. They only read status and write resources.

The controller decides whether a cluster is healthy; these commands show its conditions.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

import msgspec

from matriarch.cli import terminal
from matriarch.cli.health_output import advice_lines, assessment_lines
from matriarch.cli.kubernetes.kubeconfig import connect
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.terminal import Exit, ProgressNotes, show, show_json, show_result, table
from matriarch.common import console
from matriarch.common.console import ago, printable
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import size
from matriarch.decide.backup.recovery_point import recovery_windows
from matriarch.decide.cluster import stale_status
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.releases import too_old_refusal
from matriarch.kube.client import Kube, Object
from matriarch.kube.current_status import list_leases, with_current_status
from matriarch.kube.errors import Conflict, Forbidden, NotFound
from matriarch.reports.health import Assessment
from matriarch.resources.homes import homes
from matriarch.resources.members import members, total_instances
from matriarch.resources.names import RESTART

T = TypeVar("T")
API = "matriarch.dev/v1alpha1"
POLL_SECONDS = 2.0
_CURRENT_LAG = timedelta(minutes=1)


def call(
    work: Callable[[PodClient, str], Awaitable[T]],
    namespace: str | None,
    *,
    interrupted: str = "any request already sent to Kubernetes stays in effect",
) -> T:
    """Connect to Kubernetes, run `work`, and report API errors in one sentence. Print `interrupted` on Ctrl-C."""

    async def connect_and_work() -> T:
        try:
            async with connect() as kube:
                return await work(kube, namespace or kube.namespace)
        except NotFound as error:
            raise Refused(
                f"Kubernetes resource not found: {error} Is Matriarch installed?", reason="NotFound"
            ) from error
        except Forbidden as error:
            raise Refused(f"Kubernetes denied permission: {error}", reason="Forbidden") from error
        except Conflict as error:
            raise Refused(
                f"Another client changed the resource at the same time: {error}", reason="Conflict"
            ) from error

    return terminal.run(connect_and_work(), interrupted=interrupted)


def condition(obj: Object, kind: str) -> Mapping[str, Any]:
    conditions = obj.get("status", {}).get("conditions") or []
    return next((c for c in conditions if c.get("type") == kind), {})


def is_true(obj: Object, kind: str) -> bool:
    return condition(obj, kind).get("status") == "True"


async def get_cluster(kube: Kube, namespace: str, name: str) -> Object:
    cluster = await kube.get("DatabaseCluster", namespace, name)
    if cluster is None:
        raise Refused(f"There is no DatabaseCluster {name} in namespace {namespace}.", reason="NotFound")
    return cluster


async def get_current_cluster(kube: Kube, namespace: str, name: str) -> Object:
    """Like `get_cluster`, but take the primary from the Lease and mark a stale status."""
    return await with_current_status(kube, await get_cluster(kube, namespace, name))


async def get_replicated_cluster(kube: Kube, namespace: str, name: str) -> Object:
    """Like `get_cluster`, but refuse a cluster without replicas of its own."""
    cluster = await get_cluster(kube, namespace, name)
    if cluster.get("spec", {}).get("engine") == "sqlite":
        raise Refused(f"{name} has engine sqlite, which has no replicas to promote.", reason="UnsupportedByEngine")
    if names := ", ".join(member["cluster"] for member in members(cluster)):
        raise Refused(f"Each member of {name} has its own primary. Name one of them: {names}.", reason="HasMembers")
    return cluster


async def poll(
    kube: Kube, kind: str, namespace: str, name: str, timeout: float, interval: float | None = None
) -> AsyncIterator[Object]:
    """Yield the resource every `interval` seconds, and end after `timeout`. Raises Refused if it is deleted.

    Polling continues while the API server is unavailable.
    """
    deadline = time.monotonic() + timeout
    outage = ProgressNotes()
    while time.monotonic() < deadline:
        try:
            resource = await kube.get(kind, namespace, name)
        except Unavailable as error:
            outage.update(f"{error}; retrying, the operation continues in Kubernetes")
        else:
            if resource is None:
                raise Refused(f"{kind} {name} was deleted.", reason="NotFound")
            outage = ProgressNotes()
            yield resource
        await asyncio.sleep(interval or POLL_SECONDS)


async def annotate(kube: Kube, namespace: str, name: str, annotation: str, value: str | None) -> Object:
    """Set an annotation of a cluster, or remove it with None."""
    return await kube.patch("DatabaseCluster", namespace, name, {"metadata": {"annotations": {annotation: value}}})


def _readiness_label(obj: Object) -> str:
    """Return READY or HIBERNATED, or STALE, STALLED or NOT READY with the reason."""
    if stale_status.is_stale(obj):
        return f"STALE ({condition(obj, stale_status.CONDITION)['reason']})"
    ready = condition(obj, "Ready")
    if is_true(obj, "Stalled"):
        return f"STALLED ({condition(obj, 'Stalled').get('reason', '?')})"
    if ready.get("status") == "True":
        return "HIBERNATED" if is_true(obj, "Hibernated") else "READY"
    return f"NOT READY ({ready.get('reason', 'Unknown')})"


def _ready_count(obj: Object) -> str:
    ready = "?" if stale_status.is_stale(obj) else obj.get("status", {}).get("readyInstances", 0)
    return f"{ready}/{total_instances(obj)}"


def list_clusters(namespace: str | None, *, all_namespaces: bool, as_json: bool) -> None:
    async def work(kube: Kube, current_namespace: str) -> list[Object]:
        scope = None if all_namespaces else current_namespace
        clusters = await kube.list("DatabaseCluster", scope)
        leases = await list_leases(kube, scope)
        return [stale_status.corrected(cluster, leases) for cluster in clusters]

    found = call(work, namespace)
    if as_json:
        show_json(found)
        return
    rows = []
    for obj in sorted(found, key=lambda o: (o["metadata"]["namespace"], o["metadata"]["name"])):
        status = obj.get("status", {})
        rows.append(
            (
                obj["metadata"]["namespace"],
                obj["metadata"]["name"],
                _readiness_label(obj),
                str(status.get("primary") or "-"),
                _ready_count(obj),
                ago(status.get("backup", {}).get("lastSuccessAt") or "-"),
            )
        )
    show(table(("NAMESPACE", "NAME", "STATE", "PRIMARY", "READY", "LAST BACKUP"), rows))


def status(name: str, namespace: str | None, *, as_json: bool) -> None:
    obj = call(lambda kube, current_namespace: get_current_cluster(kube, current_namespace, name), namespace)
    now = datetime.now(UTC)
    if as_json:
        show_json(status_document(obj, now))
    else:
        show(render_status(obj, now))
    if not is_true(obj, "Ready") or assess_cluster(obj, now).is_data_at_risk:
        raise SystemExit(Exit.DEGRADED)


def status_document(obj: Object, now: datetime) -> Object:
    return {"assessment": msgspec.to_builtins(assess_cluster(obj, now)), **obj}


def render_status(obj: Object, now: datetime) -> str:
    """Format the output of `matriarch status`: the possible loss, the problems, the instances and the last backup."""
    state = obj.get("status", {})
    assessment = assess_cluster(obj, now)
    lines = [*assessment_lines(assessment), "", _headline(obj)]
    stale = stale_status.is_stale(obj)
    lines += [
        f"home        {home.cluster}   connect to {home.host}   Secret {home.secret}, key {home.uri_key}"
        for home in homes(obj)
    ]
    lines += _member_lines(state.get("topology") or {}, stale=stale)
    if not members(obj):
        instances = state.get("instanceStatuses") or ()
        lines += [_instance_line(instance, state, now, stale=stale) for instance in instances]
    lines.append("backup      " + _backup_line(obj, assessment, now))
    lines += [f"recovery    {since} to {until}" for since, until in recovery_windows(state)]
    if members(obj):
        lines += _recovery_lines(obj, now)
    if is_true(obj, "ImportHealthy"):
        lines.append(f"import      {condition(obj, 'ImportHealthy')['message']}")
    if is_true(obj, "Migrating"):
        lines.append(f"release     {condition(obj, 'Migrating')['message']}")
    switchover = state.get("switchover") or {}
    if switchover.get("state") == "running":
        lines.append(f"switchover  to {switchover.get('to')} is running")
    lines += advice_lines(assessment)
    return "\n".join(console.printable(line).rstrip() for line in lines)


def _headline(obj: Object) -> str:
    meta = obj["metadata"]
    spec = obj["spec"]
    state = obj.get("status", {})
    if spec.get("engine") == "sqlite":
        file = state.get("sqlite") or {}
        engine = f"SQLite {file.get('version', '')}".rstrip()
    else:
        version = state.get("postgresVersion") or spec.get("version")
        engine = f"PostgreSQL {version}"

    generation = meta.get("generation")
    observed = state.get("observedGeneration", -1)
    generations = f"gen {generation} seen" if observed == generation else f"gen {generation}, seen {observed}"
    title = f"{meta['name']} ({meta['namespace']})"
    return "   ".join([title, engine, _readiness_label(obj), _ready_count(obj), generations])


def _instance_line(instance: Object, state: Object, now: datetime, *, stale: bool) -> str:
    role = instance.get("role") or "none"
    activity = "" if stale else instance.get("state") or ""
    parts = [f"{role:<9}", instance["name"], instance.get("node") or "-", _ready_label(instance, stale=stale), activity]

    file = state.get("sqlite") or {}
    if "sizeBytes" in file:
        parts.append(f"{size(file['sizeBytes'])}, {size(file['freeBytes'])} free")
    elif role == "primary" and not file and not stale:
        parts.append(f"timeline {instance.get('timeline')}")
    elif instance.get("lagBytes") is not None:
        lag = f"lag {size(instance['lagBytes'])}"
        if instance.get("lagSeconds") is not None:
            lag += f" / {instance['lagSeconds']:.1f} s"
        parts.append(lag + lag_age(state, now))

    leader = state.get("primary") or (state.get("replica") or {}).get("designatedPrimary")
    upstream = instance.get("upstream")
    if upstream and upstream != leader:
        parts.append(f"from {upstream}")
    if instance.get("message"):
        parts.append(instance["message"])
    return "   ".join(parts)


def lag_age(status: Object, now: datetime) -> str:
    """Return the text to put after a lag, which is empty if the lag is current.

    The status of an idle cluster, or one of a large fleet, is not updated for minutes.
    """
    reported = status.get("reportedAt")
    if reported and now - datetime.fromisoformat(reported) > _CURRENT_LAG:
        return f" (as of {ago(reported, now)})"
    return ""


def _ready_label(entry: Object, *, stale: bool) -> str:
    if stale:
        return "unknown"
    return "ready" if entry.get("ready") else "not ready"


def _member_lines(topology: Object, *, stale: bool) -> list[str]:
    lines = []
    for member in topology.get("members") or ():
        parts = [f"{member['role']:<11}", member["cluster"], _ready_label(member, stale=stale), member["state"]]
        parts += [f"{key} {member[key]}" for key in ("primary", "buckets", "conflicts") if key in member]
        lines.append(f"{parts[0]} " + "   ".join(parts[1:]))
    for link in topology.get("links") or ():
        lag = f"   lag {link['lagMilliseconds']} ms" if "lagMilliseconds" in link else ""
        link_state = "up" if link["up"] else "DOWN"
        lines.append(f"link        {link['source']} to {link['target']}   {link_state}{lag}")
    if operation := topology.get("operation"):
        lines.append(f"operation   {operation['type']} {operation.get('subject', '')}   {operation.get('message', '')}")
    return lines


def _recovery_lines(obj: Object, now: datetime) -> list[str]:
    points = obj["status"].get("restorePoints") or {}
    objectives = obj["status"].get("objectives") or {}
    parts: list[str] = []
    if "coveredUntil" in points:
        parts.append(f"restore point has the writes until {ago(points['coveredUntil'], now)}")
    if "measuredRpoSeconds" in objectives:
        parts.append(f"drilled RPO {objectives['measuredRpoSeconds']} s")
    if "measuredRtoSeconds" in objectives:
        parts.append(f"drilled RTO {objectives['measuredRtoSeconds']} s")
    if points.get("message"):
        parts.append(points["message"])
    return ["recovery    " + "   ".join(parts)] if parts else []


def _backup_line(obj: Object, assessment: Assessment, now: datetime) -> str:
    last = obj.get("status", {}).get("backup") or {}
    health = "ok" if is_true(obj, "BackupHealthy") else "unknown"
    if assessment.has_critical("backups"):
        health = "NOT OK"
    bases = (last.get("bases") or {}).get("backups") or [{}]  # They outlast their Backup resources.
    finished_at = last.get("lastSuccessAt") or bases[-1].get("finishedAt")
    last_success = f"last {ago(finished_at, now)}" if finished_at else "none yet"
    return f"{health}   {last_success}"


def restart(name: str, namespace: str | None, *, as_json: bool) -> None:
    async def work(kube: Kube, current_namespace: str) -> Object:
        if too_old := too_old_refusal(await get_cluster(kube, current_namespace, name)):
            raise Refused(too_old.message, reason=too_old.reason)
        request = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"  # any value that the Pods do not have yet
        return await annotate(kube, current_namespace, name, RESTART, request)

    patched = call(work, namespace)
    show_result(
        patched, printable(f"Requested a rolling restart of {name}; see `matriarch status {name}`."), as_json=as_json
    )
