"""Diagnose replication: the network, the nodes' settings, synchronization, and the nodes' health."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from matriarch.cli.doctor.check import Check, Problem, Result, listed, or_pass
from matriarch.common.progress import duration, size
from matriarch.decide.cluster import stale_status

MAX_LAG_BYTES = 256 << 20
MAX_LAG_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class Node:
    name: str
    is_replica: bool = True
    connected: bool = True
    fault: str | None = None  # why it is not ready
    lag_bytes: int | None = None
    lag_seconds: float | None = None
    delayed: bool = False  # on purpose


@dataclass(frozen=True, slots=True)
class ReplicationFacts:
    cluster: str | None = None  # in Kubernetes
    nodes: tuple[Node, ...] = ()
    pending_restart: tuple[str, ...] = ()
    conditions: Mapping[str, Problem] = field(default_factory=dict)
    """The faults, by a DatabaseCluster's condition types. A server outside Kubernetes uses the same terms."""
    lag_age: str = ""  # such as " (as of 3m ago)", if the lag is not current
    last_failover: str = ""  # its time and cause


# For each condition type: the check, its result, and the next step.
_CONDITIONS: Mapping[str, tuple[str, Result, str]] = {
    "FollowsSource": ("network", "fail", "Check the source's address, its pg_hba.conf and the network path to it."),
    "Advice": ("settings", "warn", "Review the setting."),
    "InstanceWarnings": ("settings", "warn", "Correct what the message names."),
    "SyncDegraded": ("sync", "warn", "Bring the missing replicas back."),
    "PossibleLoss": ("sync", "warn", "Check which writes are missing, then acknowledge the loss."),
    "PrimarySlow": ("nodes", "warn", "A failover would not help; remove the cause."),
    "Available": ("nodes", "fail", "Read the primary's log."),
    "Stalled": ("nodes", "fail", "This needs manual intervention, as the message describes."),
    "ReplicasHealthy": ("nodes", "fail", "Read the replica's log."),
    "InstancesSpread": ("nodes", "warn", "Spread the instances, one replica at a time."),
    "VolumePressure": ("nodes", "warn", "Grow the volume."),
    "VolumesExpanded": ("nodes", "warn", "If this lasts, read the PVC's events. Some volumes grow only on a restart."),
}
_REASONS: Mapping[str, tuple[str, Result, str]] = {
    "AgentsUnreachable": ("network", "fail", "Allow port 7443 from the operator in your NetworkPolicies."),
    "NoStream": ("network", "fail", "Check the network path from the replica to its upstream, and the replica's log."),
    "Unreachable": ("network", "fail", "Check the URL and the server."),
    "InvalidSpec": ("settings", "fail", "Correct the spec."),
    "ExpansionFailed": ("nodes", "fail", "Raise the provider's quota or wait for its rate limit; see the PVC."),
    "TooFewReplicas": ("sync", "fail", "Commits wait until enough synchronous replicas are back."),
}
_REPORTED_ELSEWHERE = ("Autoscaling", "Maintained", "TablesProtected")  # they can have one of these reasons too


def check_replication(facts: ReplicationFacts) -> list[Check]:
    found = [*_condition_checks(facts), *_node_checks(facts)]
    if facts.pending_restart:
        step = f"matriarch restart {facts.cluster}" if facts.cluster else "Restart PostgreSQL."
        found.append(Check("settings", "warn", f"Changes wait for a restart: {listed(facts.pending_restart)}.", step))

    details = _details_of_passed_checks(facts)
    checks = []
    for name in ("network", "settings", "sync", "nodes"):
        problems = [check for check in found if check.name == name]
        if name in details:
            checks += or_pass(name, problems, details[name])
        else:
            checks += problems or [Check(name, "skip", _reason_to_skip(facts))]
    if facts.last_failover:
        checks.append(Check("failover", "pass", facts.last_failover))
    return checks


def _details_of_passed_checks(facts: ReplicationFacts) -> dict[str, str]:
    """Return what each check reports if it finds no problem. A check that lacks the facts to pass is left out."""
    if not facts.nodes or stale_status.CONDITION in facts.conditions:
        return {}
    node_names = listed(node.name for node in facts.nodes)
    details = {"settings": "No setting needs attention.", "nodes": f"Healthy: {node_names}."}

    replicas = [node for node in facts.nodes if node.is_replica]
    if replicas:
        replica_names = listed(node.name for node in replicas)
        lag = max(node.lag_bytes or 0 for node in replicas)
        details["network"] = f"Connected replicas: {replica_names}."
        details["sync"] = f"The largest lag is {size(lag)}{facts.lag_age}."
    return details


def _reason_to_skip(facts: ReplicationFacts) -> str:
    if stale_status.CONDITION in facts.conditions:
        return "The status is stale."
    return "There is no replica." if facts.nodes else "No node has reported its state."


def _condition_checks(facts: ReplicationFacts) -> Iterator[Check]:
    reported = set()
    for kind, problem in facts.conditions.items():
        rule = _REASONS.get(problem.reason) or _CONDITIONS.get(kind)
        if kind in _REPORTED_ELSEWHERE:
            continue
        if rule is not None and problem not in reported and problem.reason != "ReplicaCluster":
            reported.add(problem)
            name, result, next_step = rule
            yield Check(name, result, problem.message, next_step)


def _node_checks(facts: ReplicationFacts) -> Iterator[Check]:
    for node in facts.nodes:
        logs = f"kubectl logs {node.name}" if facts.cluster else f"Read the log of {node.name}."
        if not node.connected:
            step = f"kubectl describe pod {node.name}" if facts.cluster else "Start it, or drop its slot if it is gone."
            yield Check("network", "fail", f"{node.name} is not connected.", step)
        if node.fault is not None or not node.connected:
            yield Check("nodes", "fail", f"{node.name} is not ready: {node.fault or 'not connected'}.", logs)
        lag_bytes = node.lag_bytes or 0
        is_late = lag_bytes and (node.lag_seconds or 0) >= MAX_LAG_SECONDS
        if not node.delayed and (lag_bytes >= MAX_LAG_BYTES or is_late):
            seconds = f" and {duration(node.lag_seconds)}" if node.lag_seconds else ""
            step = "Check the replica's disk, CPU and network, and look for long queries that hold up its replay."
            yield Check("sync", "warn", f"{node.name} is {size(lag_bytes)}{seconds} behind.", step)
