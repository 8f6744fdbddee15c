"""Stop a cluster while keeping its volumes, and start it again with the same primary. Pure.

Stopping disconnects the clients, lets the replicas receive the remaining WAL, stops them, and stops the primary last.
No replica is then left that could be elected. Waking starts the primary first for the same reason: the replicas would
take an absent primary for a failed one.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster.actions import Action, CreatePod, DeletePod, Plan
from matriarch.decide.cluster.assessment import describe
from matriarch.decide.cluster.facts import ClusterSnapshot, Hibernation, SavedState
from matriarch.decide.cluster.terminating_pvcs import has_terminating_pvc
from matriarch.decide.operations.holder import HIBERNATION, Operation, find_holder
from matriarch.decide.verdict import Readiness, Verdict

CLOSED_BY = "hibernation"
"""The value of `closed_by` in the agents' configuration that makes them refuse clients."""
DRAIN_TIMEOUT = timedelta(minutes=1)
"""How long the replicas get to catch up. The primary's volume has every write in any case."""
PRIMARY_TIMEOUT = timedelta(minutes=5)
"""How long the replicas wait for a waking primary. After that they start, and the usual failover rules apply."""
_POLL = 1.0  # seconds

HIBERNATED = Verdict.ready(
    "Hibernated", "No instance runs, and the data is kept. Set spec.hibernate to false to start it."
)


def is_stopping(memory: SavedState) -> bool:
    """Return whether the cluster is hibernated or is being stopped for that."""
    return memory.hibernation is not None and memory.hibernation.state != "Waking"


def obstacle(facts: ClusterSnapshot, memory: SavedState, now: datetime) -> str:
    """Return what the cluster has to wait for before it stops, or an empty string."""
    if deleted := [i.name for i in facts.instances if i.pod is not None and has_terminating_pvc(i)]:
        return f"the replacement of {', '.join(deleted)}, whose PVC would be deleted with its Pod"
    if is_stopping(memory):
        return ""
    if memory.switchover is not None and memory.switchover.state == "running":
        return "the switchover"
    return facts.closed_for or str(
        find_holder(Operation(HIBERNATION, facts.desired.cluster, now), facts.operations) or ""
    )


def stop(facts: ClusterSnapshot, memory: SavedState, actions: Iterable[Action], now: datetime) -> Plan:
    """Return the next step towards hibernation, after `actions`."""
    memory = replace(memory, updating_since=None, holding_since=None)  # nothing must wait for its rollout
    pods = {i.name: i.pod for i in facts.instances if i.pod is not None}
    if not pods:
        return Plan(tuple(actions), HIBERNATED, _enter(memory, "Hibernated", now), facts.desired.health_interval)
    memory = _enter(memory, "Stopping", now)
    assert memory.hibernation is not None
    if now - memory.hibernation.since < DRAIN_TIMEOUT and not _is_drained(facts):
        message = "Disconnecting clients, and waiting for the replicas to receive all WAL."
        return Plan(tuple(actions), Verdict.working("Hibernating", message), memory, _POLL)
    to_stop = {name: pod for name, pod in pods.items() if name != facts.holder} or pods
    deletions = [
        DeletePod(name, pod.uid, "the cluster hibernates") for name, pod in to_stop.items() if not pod.terminating
    ]
    verdict = Verdict.working("Hibernating", f"Stopping {', '.join(to_stop)}.")
    return Plan((*actions, *deletions), verdict, memory, _POLL)


def postpone(verdict: Verdict, waits_for: str) -> Verdict:
    """Amend the ordinary verdict of a cluster that cannot hibernate yet."""
    message = f"Hibernation waits for {waits_for}."
    if verdict.readiness is Readiness.READY:
        return Verdict(Readiness.WORKING, "HibernationPending", message, queued=True)
    return replace(verdict, message=f"{verdict.message.rstrip('.')}. {message}", queued=True)


def wake(plan: Plan, facts: ClusterSnapshot, now: datetime) -> Plan:
    """Amend the ordinary plan of a cluster that has hibernated, until its primary serves again."""
    if plan.memory.hibernation is None:
        return plan
    primary = facts.primary
    stopping = primary is not None and primary.pod is not None and primary.pod.terminating
    if primary is None or primary.claim is None or (facts.serving and not stopping):
        return replace(plan, memory=replace(plan.memory, hibernation=None))
    memory = _enter(plan.memory, "Waking", now)
    assert memory.hibernation is not None
    if now - memory.hibernation.since >= PRIMARY_TIMEOUT:
        return replace(plan, memory=replace(memory, hibernation=None))
    started = primary.agent is not None and primary.agent.role != "none" and not stopping
    actions = tuple(a for a in plan.actions if started or not isinstance(a, CreatePod) or a.instance == primary.name)
    message = "The replicas are starting." if started else f"{primary.name} starts first: {describe(primary)}"
    return Plan(actions, Verdict.working("Waking", message), memory, _POLL)


def _is_drained(facts: ClusterSnapshot) -> bool:
    """Return whether no client can write any more, and every streaming replica has all WAL."""
    primary = facts.primary
    if primary is None or primary.agent is None or primary.agent.role != "primary":
        return True
    return primary.agent.closed_by == CLOSED_BY and not any(stream.lag_bytes for stream in primary.agent.streams)


def _enter(memory: SavedState, state: str, now: datetime) -> SavedState:
    if memory.hibernation is not None and memory.hibernation.state == state:
        return memory
    return replace(memory, hibernation=Hibernation(state, now))
