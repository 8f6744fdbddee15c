"""Write the status of a DatabaseCluster with one server-side apply, and only when it has changed.

Values that change constantly, such as LSN and lag, are reported every `syncIntervalMilliseconds`, or less often in a
large fleet (`decide/cluster/progress.py`). Any other change is reported immediately.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from matriarch.api.cluster.defaults import PoolerDefaults
from matriarch.common.jsonclass import decode
from matriarch.controller.bootstrap.state import unavailable_while_empty
from matriarch.controller.cluster.architecture import cluster_architecture
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.writes import apply_status, record_health_changes
from matriarch.decide.backup import archive_health, recoverable, recovery_point
from matriarch.decide.cluster import upgrade
from matriarch.decide.cluster.actions import Plan
from matriarch.decide.cluster.assessment import describe
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, SavedState
from matriarch.decide.cluster.lag import lag_bytes, lag_seconds
from matriarch.decide.cluster.placement import spread_condition
from matriarch.decide.cluster.progress import report_interval
from matriarch.decide.cluster.storage_class import has_no_volumes
from matriarch.decide.cluster.volume_growth import size_text
from matriarch.decide.conditions import (
    Condition,
    cluster_conditions,
    common_status,
    hibernation_conditions,
    possible_loss,
    readiness_conditions,
)
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.replica_cluster import status as replica_cluster_status
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import NotFound
from matriarch.resources import names
from matriarch.resources.archive import keys as archive_keys

_OTHERS = frozenset({"autoscaling", "backup", "bootstrap", "comparison", "majorUpgrade", "objectives", "restorePoints"})
"""The fields of other field managers."""
_VOLATILE = ("lsn", "lagBytes", "lagSeconds", "summariesBehindBytes")
OWN_CONDITIONS = frozenset(
    {
        "Ready",
        "Reconciling",
        "Stalled",
        "Waiting",
        "Available",
        "SyncDegraded",
        "PrimarySlow",
        "PoolerAvailable",
        "OwnCertificate",
        "ReplicasHealthy",
        "PossibleLoss",
        "ReplacedDataKept",
        "VolumePressure",
        "VolumesExpanded",
        "ArchivingWal",
        "Advice",
        "InstanceWarnings",
        "InstancesSpread",
        "FollowsSource",
        "Shipping",
        "Hibernated",
    }
)


async def report(view: ClusterView, plan: Plan, memory: SavedState, env: Env, *, failed: Verdict | None = None) -> bool:
    """Write the status if it changed, and return whether it was written. `failed` overrides the plan's verdict."""
    resource = view.resource
    before = own_fields(status_of(resource))
    wanted = desired_status(view, failed or plan.verdict, memory)
    if not has_changed(before, wanted) and not is_progress_due(view, before, wanted, env):
        return False
    view.resource = await write(resource, wanted, env) or resource
    return True


def has_changed(before: Object, wanted: Object) -> bool:
    """Return whether two statuses differ in more than the values that change constantly."""
    return _without_volatile(before) != _without_volatile(wanted)


def is_progress_due(view: ClusterView, before: Object, wanted: Object, env: Env, *, early: float = 0.0) -> bool:
    """Return whether the constantly changing values have changed, and are due in at most `early` seconds."""
    if _moving(before) == _moving(wanted):
        return False
    if (reported := parse_time(before.get("reportedAt"))) is None:
        return True
    age = (view.now - reported).total_seconds()
    usual = view.blueprint.defaults.sync_interval_milliseconds / 1000
    replication = view.blueprint.cluster.spec.replication
    is_default = replication is None or replication.sync_interval_milliseconds is None
    if is_default and (longer := report_interval(usual, len(env.settled), before, wanted)) > usual:
        return age > (view.now.timestamp() + _offset(view)) % longer
    return age + early >= usual


def _offset(view: ClusterView) -> float:
    """Return the cluster's own point in each interval, so that the writes of a fleet do not come in bursts."""
    return zlib.crc32(view.blueprint.cluster.metadata.uid.encode())


async def refuse(resource: Object, verdict: Verdict, env: Env) -> None:
    """Report in the status why a resource cannot be reconciled, when no view of it could be built."""
    before = own_fields(status_of(resource))
    wanted = before | common_status(resource, verdict.reason, readiness_conditions(verdict), env.now())
    if wanted != before:
        await write(resource, wanted, env)


async def write(resource: Object, status: Object, env: Env, *, if_unchanged: bool = False) -> Object | None:
    """Apply all status fields that this reconciler owns. Return the resource, or None if it has been deleted.

    With `if_unchanged`, raise Conflict if the resource has changed since it was read.
    """
    try:
        written = await apply_status(env, resource, status, if_same="resourceVersion" if if_unchanged else None)
    except NotFound:
        return None
    await record_health_changes(env, resource, written, OWN_CONDITIONS)
    return written


def desired_status(view: ClusterView, verdict: Verdict, memory: SavedState) -> Object:
    """Return the desired status."""
    b = view.blueprint
    facts = view.facts
    before = status_of(view.resource)
    lease = facts.lease
    mine = [i for i in facts.instances if i.pod is not None or i.claim is not None or i.name in b.instances]
    holder = view.answers.get(facts.holder or "")
    continuous = _continuous_wal(holder)
    own_conditions = [*_conditions(facts, verdict, memory, view.now), *filter(None, [view.certificate_condition])]
    own_conditions = unavailable_while_empty(b.cluster, own_conditions)
    status: Object = {
        **common_status(view.resource, phase(verdict), own_conditions, view.now),
        "instances": sum(i.pod is not None for i in mine),
        "readyInstances": sum(_is_pod_ready(i) for i in mine),
        "volumeSize": size_text(max((i.claim.requested for i in mine if i.claim is not None), default=0)),
        "storage": _storage(memory),
        "awaitsVolumes": has_no_volumes(facts) or None,
        "architecture": cluster_architecture(view),
        "hibernation": _hibernation(memory),
        "selector": names.selector_text(b.name),
        "instanceStatuses": [_instance(i, view) for i in mine],
        "effective": _effective(view),
        "endpoints": _endpoints(view),
        "reportedAt": rfc3339(view.now),
        "primary": facts.holder if facts.serving and not facts.follows else None,
        "replica": _replica(facts),
        "demotionToken": lease.site.demoted or None if lease is not None and lease.site is not None else None,
        "walArchive": _wal_archive(facts, continuous),
        **_recovery(view, before, continuous),
        "archiveKeys": [key.model_dump(by_alias=True, exclude_none=True) for key in archive_keys(b)] or None,
        "systemIdentifier": memory.system_identifier or None,
        "timeline": (holder or {}).get("timeline"),
        "postgresVersion": (holder or {}).get("postgres_version") or before.get("postgresVersion"),
        "lastFailoverAt": rfc3339(memory.failed_over),
        "lastFailoverCause": memory.failover_cause or None,
        "switchover": _switchover(memory),
        "sync": view.sync,
        "handled": _handled(memory),
        "rollout": _rollout(facts, memory),
        "pendingRestart": sorted({p for i in mine if i.agent is not None for p in i.agent.pending}) or None,
    }
    if lease is not None:
        status["leadership"] = without_none(
            {
                "epoch": lease.epoch,
                "holder": memory.holder or facts.holder,
                "mode": lease.mode,
                "voters": [v.instance for v in lease.voters],
                "number": lease.k,
            }
        )
    return without_none(status)


def phase(verdict: Verdict) -> str:
    return "Ready" if verdict.standing is Readiness.READY and verdict.reason != "Hibernated" else verdict.reason


def _storage(memory: SavedState) -> Object | None:
    if (state := memory.storage) is None:
        return None
    return without_none(
        {
            "size": size_text(state.size),
            "storageClassName": state.storage_class,
            "changingClass": state.changing_class,  # also when false, so that the object is never empty
            "shrinkingFrom": size_text(state.shrinking_from),
            "temporaryInstance": state.temporary_instance or None,
        }
    )


def _hibernation(memory: SavedState) -> Object | None:
    found = memory.hibernation
    return {"state": found.state, "since": rfc3339(found.since)} if found is not None else None


def _conditions(facts: ClusterSnapshot, verdict: Verdict, memory: SavedState, now: datetime) -> list[Condition]:
    if facts.desired.hibernate and memory.hibernation is not None and memory.hibernation.state != "Waking":
        stopped = memory.hibernation.state == "Hibernated"
        return [*hibernation_conditions(verdict, stopped=stopped), *filter(None, [possible_loss(facts)])]
    mine = cluster_conditions(facts, verdict, now)
    mine += filter(None, [archive_health.condition(facts), spread_condition(facts)])
    return [*mine, *replica_cluster_status.conditions(facts)] if facts.follows else mine


def _replica(facts: ClusterSnapshot) -> Object | None:
    lease = facts.lease
    if lease is None or (lease.site is None and not facts.follows):
        return None
    site = facts.primary_agent.site if facts.primary_agent else None
    message = (site.message or site.problem)[:1024] if site is not None else ""
    found = {
        "source": facts.desired.source if facts.follows else None,
        "designatedPrimary": facts.holder if facts.follows else None,
        "streaming": site is not None and site.streaming if facts.follows else None,
        "lastTransactionAt": rfc3339(site.last_commit) if site is not None and facts.follows else None,
        "message": message or None,
        "forcedAt": (lease.site.forced if lease.site is not None else "") or None,
    }
    return without_none(found) or None


def _continuous_wal(answer: Mapping[str, Any] | None) -> recoverable.ContinuousWal | None:
    try:
        report = ((answer or {}).get("archive") or {}).get("continuous")
        return decode(recoverable.ContinuousWal, report) if report else None
    except ValueError:  # from an agent of another version
        return None


def _recovery(view: ClusterView, before: Object, continuous: recoverable.ContinuousWal | None) -> Object:
    backup = view.blueprint.cluster.status.backup
    bases = backup.bases.model_dump(by_alias=True) if backup is not None and backup.bases is not None else None
    window = recoverable.next_window(before.get("recoveryWindow"), bases, continuous)
    backed_up_until = rfc3339(backup.covered_until) if backup is not None else None
    return {
        "recoverableUntil": recovery_point.latest(backed_up_until, window["until"] if window else None),
        "recoveryWindow": window,
        "recoveryGap": recoverable.next_gap(before.get("recoveryGap"), bases, continuous, view.now),
    }


def _wal_archive(facts: ClusterSnapshot, continuous: recoverable.ContinuousWal | None) -> Object | None:
    archive = facts.primary_agent.archive if facts.primary_agent and facts.desired.archives else None
    if archive is None:
        return None
    stored = datetime.fromtimestamp(archive.last_stored, UTC) if archive.last_stored is not None else None
    return without_none(
        {
            "store": archive.store or None,
            "place": continuous.place if continuous is not None else None,
            "lastSegment": archive.last_segment or None,
            "lastLsn": archive.last_lsn or None,
            "lastStoredAt": rfc3339(stored),
            "pending": archive.pending,
            "oldestPendingSeconds": int(archive.oldest_pending),
            "message": archive.error[:1024] or None,
        }
    )


def _endpoints(view: ClusterView) -> Object:
    b = view.blueprint
    suffixes = b.defaults.pooler.suffixes if b.defaults.pooler is not None else ()
    return without_none(
        {
            "write": names.write_host(b.name, b.namespace),
            "read": f"{b.name}-ro.{b.namespace}.svc",
            "any": f"{b.name}-r.{b.namespace}.svc",
            "pooledWrite": names.pooler_host(b.name, b.namespace, "rw") if "rw" in suffixes else None,
            "pooledRead": names.pooler_host(b.name, b.namespace, "ro") if "ro" in suffixes else None,
            "secret": b.app_secret,
        }
    )


def _instance(i: Instance, view: ClusterView) -> Object:
    answer = view.answers.get(i.name) or {}
    lease = view.facts.lease
    stopped = view.facts.desired.hibernate and i.pod is None
    named = lease is not None and answer.get("incarnation") in {
        v.incarnation for v in lease.voters if v.instance == i.name
    }
    found = {
        "name": i.name,
        "role": answer.get("role") or "none",
        "state": answer.get("state") or ("hibernated" if stopped else "unreachable"),
        "ready": _is_pod_ready(i),
        "timeline": answer.get("timeline"),
        "lsn": answer.get("lsn"),
        "lagBytes": lag_bytes(view.facts, i),
        "lagSeconds": lag_seconds(view.facts, i, view.now),
        "summariesBehindBytes": answer.get("summaries_behind_bytes"),
        "epoch": answer.get("epoch"),
        "incarnation": answer.get("incarnation") or None,
        "voter": named,
        "upstream": answer.get("upstream") or None,
        "node": (i.pod.node if i.pod is not None else "") or None,
        "address": (i.pod.ip if i.pod is not None else "") or None,
        "pendingRestart": bool(i.agent is not None and i.agent.pending),
        "message": None if stopped else _message(i) or None,
    }
    return without_none(found)


def _message(i: Instance) -> str:
    if _is_pod_ready(i) and i.agent is not None:
        return i.agent.reason[:1024]
    return describe(i)[:1024]


def _effective(view: ClusterView) -> Object:
    d = view.blueprint.defaults
    return without_none(
        {
            "engine": d.engine,
            "version": d.version,
            "image": view.blueprint.image or None,
            "mode": d.mode,
            "sync": {"mode": d.sync.mode, "number": d.sync.number, "durability": d.sync.durability},
            "reads": d.reads,
            "failover": d.failover,
            "healthCheck": {
                "intervalMilliseconds": d.health_interval_milliseconds,
                "timeoutMilliseconds": d.health_timeout_milliseconds,
            },
            "syncIntervalMilliseconds": d.sync_interval_milliseconds,
            "deletionPolicy": d.deletion_policy,
            "database": d.database,
            "owner": d.owner,
            "backupStore": d.backup_store,
            "backupKeySecret": key.name if (key := d.backup_keys.get(d.backup_store or "")) else None,
            "pooler": _effective_pooler(d.pooler),
        }
    )


def _effective_pooler(d: PoolerDefaults | None) -> Object | None:
    if d is None:
        return None
    return {
        "mode": "both" if len(d.suffixes) > 1 else d.suffixes[0],
        "instances": d.instances,
        "poolMode": d.pool_mode,
        "minConnections": d.min_connections,
        "maxConnections": d.max_connections,
        "maxClients": d.max_clients,
        "acquireTimeoutMilliseconds": d.acquire_timeout_milliseconds,
        "connectTimeoutMilliseconds": d.connect_timeout_milliseconds,
        "idleTimeoutMilliseconds": d.idle_timeout_milliseconds,
        "lifetimeMilliseconds": d.lifetime_milliseconds,
        "pauseTimeoutMilliseconds": d.pause_timeout_milliseconds,
    }


def _handled(memory: SavedState) -> Object | None:
    found = {
        "primary": memory.primary_handled,
        "switchover": memory.request_handled,
        "forcedTakeover": memory.takeover_handled,
    }
    return without_none(found) or None


def _rollout(facts: ClusterSnapshot, memory: SavedState) -> Object | None:
    found = {
        "currentGeneration": memory.current_generation,
        "beganAt": rfc3339(memory.updating_since),
        "holdingSince": rfc3339(memory.holding_since),
        "placingSince": rfc3339(memory.placing_since),
        "outdated": upgrade.unfinished(facts) or None,
    }
    return without_none(found) or None


def _switchover(memory: SavedState) -> Object | None:
    s = memory.switchover
    if s is None:
        return None
    return without_none(
        {
            "to": s.to,
            "state": s.state,
            "startedAt": rfc3339(s.started),
            "finishedAt": rfc3339(s.finished),
            "why": s.why or None,
            "message": s.message[:1024] or None,
        }
    )


def own_fields(status: Object) -> Object:
    """Return the fields and conditions of a status that this reconciler owns."""
    found: Object = json.loads(json.dumps({k: v for k, v in status.items() if k not in _OTHERS}))  # a fast deep copy
    if "conditions" in found:
        found["conditions"] = [c for c in found["conditions"] if c.get("type") in OWN_CONDITIONS]
    return found


def _without_volatile(status: Object) -> Object:
    """Return the status without its volatile values and with its keyed lists sorted, for comparison."""
    found = {k: v for k, v in status.items() if k not in ("reportedAt", "walArchive")}
    found["recoveryWindow"] = status.get("recoveryWindow", {}) | {"until": None}
    if "recoveryWindow" in status:
        found.pop("recoverableUntil", None)  # it advances with the window
    instances = [{k: v for k, v in i.items() if k not in _VOLATILE} for i in status.get("instanceStatuses") or ()]
    found["instanceStatuses"] = sorted(instances, key=lambda i: str(i["name"]))
    found["conditions"] = sorted(status.get("conditions") or (), key=lambda c: str(c["type"]))
    return found


def _moving(status: Object) -> Any:
    moving = {i["name"]: [i.get(k) for k in _VOLATILE] for i in status.get("instanceStatuses") or ()}
    return moving, status.get("walArchive"), status.get("recoveryWindow"), status.get("recoverableUntil")


def _is_pod_ready(instance: Instance) -> bool:
    """Unlike `is_instance_ready`, this does not depend on the operator reaching the agent."""
    return instance.pod is not None and instance.pod.ready and not instance.pod.terminating
