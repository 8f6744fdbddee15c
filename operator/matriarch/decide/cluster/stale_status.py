"""Correct a DatabaseCluster's status from the Leases, for the command line and the REST API.

Only the operator writes the status, but the agents fail over without it. The status is therefore stale if the cluster's
Lease is ahead of it, or if no operator is active. Its age alone proves nothing, because an unchanged status is not
written again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from matriarch.decide.condition_types import ConditionType

Object = dict[str, Any]

CONDITION = ConditionType.STATUS_CURRENT
"""Added as False to a stale status. It is never stored."""
PHASE = "StatusStale"
LEASE_AHEAD = "LeaseAhead"
_MAX_RENEWAL_AGE = timedelta(minutes=1)  # a serving primary renews its Lease at least every 10 s


@dataclass(frozen=True, slots=True)
class ClusterLease:
    holder: str
    epoch: int
    renewed: datetime
    follows: bool = False  # the holder is the designated primary of a replica cluster


@dataclass(frozen=True, slots=True)
class OperatorLease:
    renewed: datetime
    expires: datetime
    watch_namespace: str = ""  # empty if it may watch all


@dataclass(frozen=True, slots=True)
class Leases:
    """The Leases that the caller may read. Those of the clusters are keyed by namespace and name."""

    now: datetime
    clusters: Mapping[tuple[str, str], ClusterLease]
    operators: Sequence[OperatorLease]


def is_stale(cluster: Object) -> bool:
    """Return whether `corrected` has found the status stale."""
    return (cluster.get("status") or {}).get("phase") == PHASE


def corrected(cluster: Object, leases: Leases) -> Object:
    """Return the cluster itself if its status is current, or else a copy with the Lease's primary and Ready Unknown."""
    if not (status := cluster.get("status")):
        return cluster
    namespace = cluster["metadata"]["namespace"]
    cluster_lease = leases.clusters.get((namespace, cluster["metadata"]["name"]))
    is_ahead = cluster_lease is not None and cluster_lease.epoch > (status.get("leadership") or {}).get("epoch", 0)
    moved = _moved_primaries(status, namespace, leases)
    newer_leases = [cluster_lease] if cluster_lease is not None and is_ahead else list(moved.values())
    causes = [f"the Lease names {lease.holder} as primary at epoch {lease.epoch}" for lease in newer_leases]
    if since := _without_operator_since(status, namespace, leases):
        causes.append(f"no operator has been active since {since:%Y-%m-%dT%H:%M:%SZ}")
    if not causes:
        return cluster

    status = deepcopy(status)
    for member in _members(status):
        if member.get("primary") in moved:
            member["primary"] = moved[member["primary"]].holder
    has_recovered = False
    if lease := cluster_lease or moved.get(status.get("primary")):
        is_renewed = leases.now - lease.renewed < _MAX_RENEWAL_AGE
        has_recovered = is_renewed and not lease.follows and status.get("primary") != lease.holder
        if newer_leases or is_renewed:
            _set_primary(status, lease)
    reported = f" It was last written at {status['reportedAt']}." if "reportedAt" in status else ""
    message = f"The status is stale: {', and '.join(causes)}.{reported}"
    _mark_stale(status, LEASE_AHEAD if newer_leases else "NoActiveOperator", message, has_recovered=has_recovered)
    return {**cluster, "status": status}


def _moved_primaries(status: Object, namespace: str, leases: Leases) -> dict[str, ClusterLease]:
    """Return the Leases of the members that have another primary now, by the primary that the status names."""
    moved = {}
    for member in _members(status):
        lease = leases.clusters.get((namespace, member["cluster"]))
        if lease and member.get("primary") not in (None, lease.holder):
            moved[member["primary"]] = lease
    return moved


def _members(status: Object) -> list[Object]:
    return (status.get("topology") or {}).get("members") or []


def _without_operator_since(status: Object, namespace: str, leases: Leases) -> datetime | None:
    responsible = [lease for lease in leases.operators if lease.watch_namespace in ("", namespace)]
    last = max(responsible, key=lambda lease: lease.expires, default=None)
    if last is None or leases.now <= last.expires or "reportedAt" not in status:
        return None
    # A later status comes from an operator whose Lease the caller cannot see. This one was left by an old installation.
    return last.renewed if datetime.fromisoformat(status["reportedAt"]) <= last.expires else None


def _set_primary(status: Object, lease: ClusterLease) -> None:
    if lease.follows:
        status.pop("primary", None)
        status.setdefault("replica", {})["designatedPrimary"] = lease.holder
    else:
        status["primary"] = lease.holder
    if "leadership" in status:
        status["leadership"] |= {"holder": lease.holder, "epoch": lease.epoch}
    for instance in status.get("instanceStatuses") or ():
        if instance["name"] == status.get("primary"):
            instance["role"] = "primary"
        elif instance.get("role") == "primary":
            instance["role"] = "none"


def _mark_stale(status: Object, reason: str, message: str, *, has_recovered: bool) -> None:
    """A reported outage stays, unless the Lease shows that a primary has taken over since."""
    status["phase"] = PHASE
    status.pop("timeline", None)
    for instance in status.get("instanceStatuses") or ():
        instance["state"] = "unknown"
        for key in ("timeline", "lagBytes", "lagSeconds", "upstream"):
            instance.pop(key, None)
    conditions = status.setdefault("conditions", [])
    for condition in conditions:
        is_uncertain = condition["type"] == "Available" and (condition["status"] == "True" or has_recovered)
        if condition["type"] == "Ready" or is_uncertain:
            condition.update(status="Unknown", reason=PHASE, message=message)
    conditions.append({"type": str(CONDITION), "status": "False", "reason": reason, "message": message})
