"""Write the status of a DatabaseCluster with one server-side apply, and only when it has changed.

Values that change constantly, such as LSN and lag, are reported every `syncIntervalMilliseconds`, or less often in a
large fleet (`decide/cluster/progress.py`). Any other change is reported immediately.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, TypeVar

import msgspec

from matriarch.api.cluster.defaults import PoolerDefaults
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.bootstrap.state import unavailable_while_empty
from matriarch.controller.cluster.architecture import cluster_architecture
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.writes import apply_status, record_health_changes
from matriarch.decide.backup import archive_health, recoverable, recovery_point
from matriarch.decide.backup.proof import Proof, next_fault
from matriarch.decide.cluster import upgrade
from matriarch.decide.cluster.actions import Plan
from matriarch.decide.cluster.assessment import describe
from matriarch.decide.cluster.conditions import cluster_conditions, possible_loss
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, SavedState
from matriarch.decide.cluster.lag import lag_bytes, lag_seconds
from matriarch.decide.cluster.placement import spread_condition
from matriarch.decide.cluster.planned_absence import is_absence_planned
from matriarch.decide.cluster.progress import report_interval
from matriarch.decide.cluster.storage_class import has_no_volumes
from matriarch.decide.cluster.volume_growth import size_text
from matriarch.decide.conditions import Condition, common_status, hibernation_conditions, readiness_conditions
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.replica_cluster import status as replica_cluster_status
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import NotFound
from matriarch.resources import names
from matriarch.resources.archive import keys as archive_keys

T = TypeVar("T")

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
        "LoginsSucceed",
        "DataIntact",
        "ImageSupported",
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
    desired = desired_status(view, failed or plan.verdict, memory)
    if not has_changed(before, desired) and not is_progress_due(view, before, desired, env):
        return False
    view.resource = await write(resource, desired, env) or resource
    return True


def has_changed(before: Object, desired: Object) -> bool:
    """Return whether two statuses differ in more than the values that change constantly."""
    return _without_volatile(before) != _without_volatile(desired)


def is_progress_due(view: ClusterView, before: Object, desired: Object, env: Env, *, early: float = 0.0) -> bool:
    """Return whether the constantly changing values have changed, and are due in at most `early` seconds."""
    if _volatile_fields(before) == _volatile_fields(desired):
        return False
    if (reported := parse_time(before.get("reportedAt"))) is None:
        return True
    age = (view.now - reported).total_seconds()
    interval = view.blueprint.defaults.sync_interval_milliseconds / 1000
    replication = view.blueprint.cluster.spec.replication
    is_default = replication is None or replication.sync_interval_milliseconds is None
    if is_default and (fleet_interval := report_interval(interval, len(env.settled), before, desired)) > interval:
        return age > (view.now.timestamp() + _offset(view)) % fleet_interval
    return age + early >= interval


def _offset(view: ClusterView) -> float:
    """Return the cluster's own point in each interval, so that the writes of a fleet do not come in bursts."""
    return zlib.crc32(view.blueprint.cluster.metadata.uid.encode())


async def refuse(resource: Object, verdict: Verdict, env: Env) -> None:
    """Report in the status why a resource cannot be reconciled, when no view of it could be built."""
    before = own_fields(status_of(resource))
    desired = before | common_status(resource, verdict.reason, readiness_conditions(verdict), env.now())
    if desired != before:
        await write(resource, desired, env)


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
    blueprint = view.blueprint
    facts = view.facts
    before = status_of(view.resource)
    lease = facts.lease
    instances = [
        i for i in facts.instances if i.pod is not None or i.claim is not None or i.name in blueprint.instances
    ]
    primary_status = view.answers.get(facts.holder or "")
    continuous = _from_archiver(primary_status, "continuous", recoverable.ContinuousWal)
    own_conditions = [*_conditions(facts, verdict, memory, view.now), *filter(None, [view.certificate_condition])]
    own_conditions = unavailable_while_empty(blueprint.cluster, own_conditions)
    site = lease.site if lease is not None else None
    largest_volume = max((i.claim.requested for i in instances if i.claim is not None), default=0)
    status: Object = {
        **common_status(view.resource, phase(verdict), own_conditions, view.now),
        "instances": sum(i.pod is not None for i in instances),
        "readyInstances": sum(_is_pod_ready(i) for i in instances),
        "volumeSize": size_text(largest_volume),
        "storage": _storage(memory),
        "awaitsVolumes": has_no_volumes(facts) or None,
        "architecture": cluster_architecture(view),
        "hibernation": _hibernation(memory),
        "selector": names.selector_text(blueprint.name),
        "instanceStatuses": [_instance(i, view, memory) for i in instances],
        "effective": _effective(view),
        "endpoints": _endpoints(view),
        "reportedAt": rfc3339(view.now),
        "primary": facts.holder if facts.serving and not facts.follows else None,
        "replica": _replica(facts),
        "demotionToken": site.demoted if site is not None and site.demoted else None,
        "walArchive": _wal_archive(facts, continuous),
        **_recovery(view, before, continuous, _from_archiver(primary_status, "proof", Proof)),
        "archiveKeys": [key.model_dump(by_alias=True, exclude_none=True) for key in archive_keys(blueprint)] or None,
        "systemIdentifier": memory.system_identifier or None,
        "timeline": (primary_status or {}).get("timeline"),
        "postgresVersion": (primary_status or {}).get("postgres_version") or before.get("postgresVersion"),
        "lastFailoverAt": rfc3339(memory.failed_over),
        "lastFailoverCause": memory.failover_cause or None,
        "switchover": _switchover(memory),
        "sync": view.sync,
        "handled": _handled(memory),
        "rollout": _rollout(facts, memory),
        "pendingRestart": _pending_parameters(instances) or None,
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
    return "Ready" if verdict.readiness is Readiness.READY and verdict.reason != "Hibernated" else verdict.reason


def _pending_parameters(instances: list[Instance]) -> list[str]:
    parameters: set[str] = set()
    for instance in instances:
        if instance.agent is not None:
            parameters.update(instance.agent.pending)
    return sorted(parameters)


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
    state = memory.hibernation
    return {"state": state.state, "since": rfc3339(state.since)} if state is not None else None


def _conditions(facts: ClusterSnapshot, verdict: Verdict, memory: SavedState, now: datetime) -> list[Condition]:
    if facts.desired.hibernate and memory.hibernation is not None and memory.hibernation.state != "Waking":
        stopped = memory.hibernation.state == "Hibernated"
        return [*hibernation_conditions(verdict, stopped=stopped), *filter(None, [possible_loss(facts)])]
    own_conditions = cluster_conditions(facts, verdict, now)
    own_conditions += filter(None, [archive_health.condition(facts), spread_condition(facts)])
    return [*own_conditions, *replica_cluster_status.conditions(facts)] if facts.follows else own_conditions


def _replica(facts: ClusterSnapshot) -> Object | None:
    lease = facts.lease
    if lease is None or (lease.site is None and not facts.follows):
        return None
    site = facts.primary_agent.site if facts.primary_agent else None
    fields: Object = {}
    if facts.follows:
        fields["source"] = facts.desired.source
        fields["designatedPrimary"] = facts.holder
        fields["streaming"] = site is not None and site.streaming
        fields["lastTransactionAt"] = rfc3339(site.last_commit) if site is not None else None
    if site is not None:
        fields["message"] = (site.message or site.problem)[:MAX_STATUS_TEXT] or None
    if lease.site is not None:
        fields["forcedAt"] = lease.site.forced or None
    return without_none(fields) or None


def _from_archiver(response: Mapping[str, Any] | None, key: str, kind: type[T]) -> T | None:
    try:
        report = ((response or {}).get("archive") or {}).get(key)
        return msgspec.convert(report, kind) if report else None
    except ValueError:  # from an agent of another version
        return None


def _recovery(
    view: ClusterView, before: Object, continuous: recoverable.ContinuousWal | None, proof: Proof | None
) -> Object:
    backup = view.blueprint.cluster.status.backup
    bases = backup.bases.model_dump(by_alias=True) if backup is not None and backup.bases is not None else None
    fault = next_fault(before.get("recoveryFault"), bases, proof)
    # The earlier window would otherwise stay, although it reaches past the loss.
    window = None if fault else recoverable.next_window(before.get("recoveryWindow"), bases, continuous)
    until = window["until"] if window else None
    return {
        "recoverableUntil": recovery_point.of_cluster({**before, "recoveryFault": fault}, until),
        "recoveryWindow": window,
        "recoveryGap": recoverable.next_gap(before.get("recoveryGap"), bases, continuous, view.now),
        "recoveryFault": fault,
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
            "message": archive.error[:MAX_STATUS_TEXT] or None,
        }
    )


def _endpoints(view: ClusterView) -> Object:
    blueprint = view.blueprint
    suffixes = blueprint.defaults.pooler.suffixes if blueprint.defaults.pooler is not None else ()
    return without_none(
        {
            "write": names.write_host(blueprint.name, blueprint.namespace),
            "read": f"{blueprint.name}-ro.{blueprint.namespace}.svc",
            "any": f"{blueprint.name}-r.{blueprint.namespace}.svc",
            "pooledWrite": names.pooler_host(blueprint.name, blueprint.namespace, "rw") if "rw" in suffixes else None,
            "pooledRead": names.pooler_host(blueprint.name, blueprint.namespace, "ro") if "ro" in suffixes else None,
            "secret": blueprint.app_secret,
        }
    )


def _instance(instance: Instance, view: ClusterView, memory: SavedState) -> Object:
    response = view.answers.get(instance.name) or {}
    lease = view.facts.lease
    stopped = view.facts.desired.hibernate and instance.pod is None
    voters = lease.voters if lease is not None else ()
    incarnation = response.get("incarnation")
    is_voter = any(voter.instance == instance.name and voter.incarnation == incarnation for voter in voters)
    is_planned = not stopped and is_absence_planned(instance, memory, view.now)
    fields = {
        "name": instance.name,
        "role": response.get("role") or "none",
        "state": response.get("state") or ("hibernated" if stopped else "unreachable"),
        "ready": _is_pod_ready(instance),
        "plannedAbsence": is_planned or None,
        "timeline": response.get("timeline"),
        "lsn": response.get("lsn"),
        "lagBytes": lag_bytes(view.facts, instance),
        "lagSeconds": lag_seconds(view.facts, instance, view.now),
        "summariesBehindBytes": response.get("summaries_behind_bytes"),
        "epoch": response.get("epoch"),
        "incarnation": incarnation or None,
        "voter": is_voter,
        "upstream": response.get("upstream") or None,
        "node": (instance.pod.node if instance.pod is not None else "") or None,
        "address": (instance.pod.ip if instance.pod is not None else "") or None,
        "connectionBackups": response.get("connection_backups") or None,
        "pendingRestart": bool(instance.agent is not None and instance.agent.pending),
        "message": None if stopped else _message(instance) or None,
    }
    return without_none(fields)


def _message(instance: Instance) -> str:
    if _is_pod_ready(instance) and instance.agent is not None:
        return instance.agent.reason[:MAX_STATUS_TEXT]
    return describe(instance)[:MAX_STATUS_TEXT]


def _effective(view: ClusterView) -> Object:
    defaults = view.blueprint.defaults
    key = defaults.backup_keys.get(defaults.backup_store or "")
    return without_none(
        {
            "engine": defaults.engine,
            "version": defaults.version,
            "image": view.blueprint.image or None,
            "mode": defaults.mode,
            "sync": {
                "mode": defaults.sync.mode,
                "number": defaults.sync.number,
                "durability": defaults.sync.durability,
            },
            "reads": defaults.reads,
            "failover": defaults.failover,
            "healthCheck": {
                "intervalMilliseconds": defaults.health_interval_milliseconds,
                "timeoutMilliseconds": defaults.health_timeout_milliseconds,
            },
            "syncIntervalMilliseconds": defaults.sync_interval_milliseconds,
            "deletionPolicy": defaults.deletion_policy,
            "database": defaults.database,
            "owner": defaults.owner,
            "backupStore": defaults.backup_store,
            "backupKeySecret": key.name if key else None,
            "pooler": _effective_pooler(defaults.pooler),
        }
    )


def _effective_pooler(defaults: PoolerDefaults | None) -> Object | None:
    if defaults is None:
        return None
    return {
        "mode": "both" if len(defaults.suffixes) > 1 else defaults.suffixes[0],
        "instances": defaults.instances,
        "poolMode": defaults.pool_mode,
        "minConnections": defaults.min_connections,
        "maxConnections": defaults.max_connections,
        "maxClients": defaults.max_clients,
        "acquireTimeoutMilliseconds": defaults.acquire_timeout_milliseconds,
        "connectTimeoutMilliseconds": defaults.connect_timeout_milliseconds,
        "idleTimeoutMilliseconds": defaults.idle_timeout_milliseconds,
        "lifetimeMilliseconds": defaults.lifetime_milliseconds,
        "pauseTimeoutMilliseconds": defaults.pause_timeout_milliseconds,
    }


def _handled(memory: SavedState) -> Object | None:
    fields = {
        "primary": memory.primary_handled,
        "switchover": memory.request_handled,
        "forcedTakeover": memory.takeover_handled,
    }
    return without_none(fields) or None


def _rollout(facts: ClusterSnapshot, memory: SavedState) -> Object | None:
    fields = {
        "currentGeneration": memory.current_generation,
        "beganAt": rfc3339(memory.updating_since),
        "holdingSince": rfc3339(memory.holding_since),
        "placingSince": rfc3339(memory.placing_since),
        "outdated": upgrade.unfinished(facts) or None,
    }
    return without_none(fields) or None


def _switchover(memory: SavedState) -> Object | None:
    switchover = memory.switchover
    if switchover is None:
        return None
    return without_none(
        {
            "to": switchover.to,
            "state": switchover.state,
            "startedAt": rfc3339(switchover.started),
            "finishedAt": rfc3339(switchover.finished),
            "why": switchover.why or None,
            "message": switchover.message[:MAX_STATUS_TEXT] or None,
        }
    )


def own_fields(status: Object) -> Object:
    """Return the fields and conditions of a status that this reconciler owns."""
    fields: Object = json.loads(json.dumps({k: v for k, v in status.items() if k not in _OTHERS}))  # a fast deep copy
    if "conditions" in fields:
        fields["conditions"] = [c for c in fields["conditions"] if c.get("type") in OWN_CONDITIONS]
    return fields


def _without_volatile(status: Object) -> Object:
    """Return the status without its volatile values and with its keyed lists sorted, for comparison."""
    fields = {k: v for k, v in status.items() if k not in ("reportedAt", "walArchive")}
    fields["recoveryWindow"] = status.get("recoveryWindow", {}) | {"until": None}
    if "recoveryWindow" in status:
        fields.pop("recoverableUntil", None)  # it advances with the window
    instances = [{k: v for k, v in i.items() if k not in _VOLATILE} for i in status.get("instanceStatuses") or ()]
    fields["instanceStatuses"] = sorted(instances, key=lambda i: str(i["name"]))
    fields["conditions"] = sorted(status.get("conditions") or (), key=lambda c: str(c["type"]))
    return fields


def _volatile_fields(status: Object) -> Any:
    positions = {
        instance["name"]: [instance.get(key) for key in _VOLATILE] for instance in status.get("instanceStatuses") or ()
    }
    return positions, status.get("walArchive"), status.get("recoveryWindow"), status.get("recoverableUntil")


def _is_pod_ready(instance: Instance) -> bool:
    """Unlike `is_instance_ready`, this does not depend on the operator reaching the agent."""
    return instance.pod is not None and instance.pod.ready and not instance.pod.terminating
