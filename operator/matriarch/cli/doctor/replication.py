"""Diagnose replication: the network, the nodes' settings, synchronization, and the nodes' health."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.cli.doctor.check import Check, listed, or_pass
from matriarch.cli.doctor.problems import checks_of
from matriarch.common.progress import size
from matriarch.decide.health.assessment import Node
from matriarch.reports.health import Problem


@dataclass(frozen=True, slots=True)
class ReplicationFacts:
    cluster: str | None = None  # in Kubernetes
    nodes: tuple[Node, ...] = ()
    pending_restart: tuple[str, ...] = ()
    is_stale: bool = False
    lag_age: str = ""  # such as " (as of 3m ago)", if the lag is not current
    last_failover: str = ""  # its time and cause


def check_replication(facts: ReplicationFacts, problems: Sequence[Problem]) -> list[Check]:
    found = checks_of(problems, "replication")
    if facts.pending_restart:
        step = f"matriarch restart {facts.cluster}" if facts.cluster else "Restart PostgreSQL."
        found.append(Check("settings", "warn", f"Changes wait for a restart: {listed(facts.pending_restart)}.", step))

    details = _details_of_passed_checks(facts)
    checks = []
    for name in ("network", "settings", "sync", "nodes"):
        faults = [check for check in found if check.name == name]
        if name in details:
            checks += or_pass(name, faults, details[name])
        else:
            checks += faults or [Check(name, "skip", _reason_to_skip(facts))]
    if facts.last_failover:
        checks.append(Check("failover", "pass", facts.last_failover))
    return checks


def _details_of_passed_checks(facts: ReplicationFacts) -> dict[str, str]:
    """Return what each check reports if it finds no problem. A check that lacks the facts to pass is left out."""
    if not facts.nodes or facts.is_stale:
        return {}
    node_names = listed(node.name for node in facts.nodes)
    details = {"settings": "No setting needs attention."}
    if all(node.connected for node in facts.nodes):
        details["nodes"] = f"Healthy: {node_names}."

    replicas = [node for node in facts.nodes if node.is_replica]
    if replicas:
        replica_names = listed(node.name for node in replicas)
        lag = max(node.lag_bytes or 0 for node in replicas)
        details["network"] = f"Connected replicas: {replica_names}."
        details["sync"] = f"The largest lag is {size(lag)}{facts.lag_age}."
    return details


def _reason_to_skip(facts: ReplicationFacts) -> str:
    if facts.is_stale:
        return "The status is stale."
    if not all(node.connected for node in facts.nodes):
        return "Not every node is connected."
    return "There is no replica." if facts.nodes else "No node has reported its state."
