"""Handle an instance that cannot be scheduled because another instance runs where its volume is. Pure.

`scheduling_order.py` prevents this, but waits only for a while, and earlier releases did not wait at all. If the other
instance's volume is empty and there is no primary to fill it, that volume is deleted. A volume with data never is: the
status then names the command.

The operator cannot read PersistentVolumes, so the evidence is the scheduler's message and the node on the PVC.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster.actions import Action, DeletePod, DiscardClaim, Plan, RecordEvent
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance
from matriarch.decide.cluster.terminating_pvcs import has_terminating_pvc, keeps_replaced
from matriarch.decide.verdict import Readiness, Verdict

BLOCKED_AFTER = timedelta(seconds=30)
"""The scheduler retries with a back-off, so a younger Pod's message may be about a Pod that has left since."""

# Parts of the scheduler's message. It checks a node's resources, then the volume, then anti-affinity, and reports the
# first check that fails. A node that fails on anti-affinity can therefore reach the volume.
_ANTI_AFFINITY = "anti-affinity rules"
_NODE_IS_FULL = ("Insufficient ", "Too many pods")


def resolve(plan: Plan, facts: ClusterSnapshot, now: datetime) -> Plan:
    """Return the plan with the steps or the instructions that end a conflict, if there is one."""
    for blocked in sorted(facts.instances, key=lambda i: i.name != only_possible_primary(facts)):
        if not (blockers := _blockers(facts, blocked, now)):
            continue
        blocker_names = " or ".join(i.name for i in blockers)
        problem = f"{blocked.name} cannot be scheduled, because {blocker_names} has its place."
        if has_running_primary(facts):
            return _advise_reclone(plan, facts, blocked, problem)
        if all(_is_disposable(facts, i) for i in blockers):
            return _discard(plan, blockers, problem)
        # A deleted PVC loses its data together with the Pod.
        if blocked.name == only_possible_primary(facts) and not any(map(has_terminating_pvc, blockers)):
            return _advise_restart(plan, blocked, blockers, problem)
    return plan


def is_crowded_out(instance: Instance) -> bool:
    """Return whether the scheduler rejects the instance's Pod because of other Pods."""
    if instance.pod is None or instance.pod.node:
        return False
    return any(text in instance.pod.waiting for text in (_ANTI_AFFINITY, *_NODE_IS_FULL))


def only_possible_primary(facts: ClusterSnapshot) -> str | None:
    """Return the instance without which there can be no primary, or None if another can be elected."""
    lease = facts.lease
    if lease is None:
        return None
    if lease.holder is None or lease.replacing:
        return lease.bootstrap
    return facts.holder if lease.mode == "alone" else None


def has_running_primary(facts: ClusterSnapshot) -> bool:
    return facts.serving or (facts.primary_agent is not None and facts.primary_agent.role == "primary")


def _blockers(facts: ClusterSnapshot, blocked: Instance, now: datetime) -> list[Instance]:
    """Return the instance that keeps this one from its volume, or all candidates if that is not known."""
    pod = blocked.pod
    claim = blocked.claim
    if pod is None or claim is None or not claim.bound or claim.terminating or not is_crowded_out(blocked):
        return []
    if pod.created is None or now - pod.created < BLOCKED_AFTER:
        return []
    placed = [(i, i.pod.node) for i in facts.instances if i.pod is not None and i.pod.node]
    on_node = [i for i, node in placed if node == claim.node]
    if on_node or _ANTI_AFFINITY not in pod.waiting:
        return on_node
    if zone := facts.zones.get(claim.node):
        return [i for i, node in placed if facts.zones.get(node) == zone]
    return [] if claim.node else [i for i, _ in placed]


def _is_disposable(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether the volume is known to be empty, and a provisioner can create another.

    An agent records an incarnation before it writes any data, and when it finds data at its start.
    """
    if instance.claim is None or not instance.claim.has_provisioner or instance.name == only_possible_primary(facts):
        return False
    if instance.claim.terminating and instance.pod is not None and instance.pod.terminating:
        return True  # nothing is left to delete
    return (
        instance.agent is not None
        and instance.agent.claim == instance.claim.uid
        and not instance.agent.incarnation
        and not instance.agent.kept_data
    )


def _discard(plan: Plan, blockers: list[Instance], problem: str) -> Plan:
    """Delete the PVC before the Pod, because only a running agent can report that the volume is empty."""
    actions: list[Action] = []
    for i in blockers:
        if i.claim is not None and not i.claim.terminating:
            actions.append(DiscardClaim(i.name, i.claim.uid))
            actions.append(RecordEvent("VolumeDeleted", f"Volume {i.name} deleted: it was empty. {problem}"))
        if i.pod is not None and not i.pod.terminating:
            actions.append(DeletePod(i.name, i.pod.uid, "another instance needs its node"))
    message = f"{problem} The empty volume is being deleted, and will be created elsewhere."
    return replace(plan, actions=(*plan.actions, *actions), verdict=Verdict.working("PlacementBlocked", message))


def _advise_restart(plan: Plan, blocked: Instance, blockers: list[Instance], problem: str) -> Plan:
    may_be_empty = any(i.agent is None for i in blockers)  # an agent that is starting has not reported yet
    readiness = Readiness.WORKING if may_be_empty else Readiness.STALLED
    message = (
        f"{problem} No other instance can become primary. Run `kubectl delete pod "
        f"{' '.join(i.name for i in blockers)}`, which deletes no data; {blocked.name} is then placed first."
    )
    return replace(plan, verdict=Verdict(readiness, "PlacementBlocked", message))


def _advise_reclone(plan: Plan, facts: ClusterSnapshot, blocked: Instance, problem: str) -> Plan:
    message = (
        f"{plan.verdict.message.rstrip('.')}. {problem} If another node is free, re-clone {blocked.name} there with "
        f"`kubectl delete pvc/{blocked.name} pod/{blocked.name}`."
    )
    if facts.lease is not None and keeps_replaced(facts.lease, blocked):
        message += " That also deletes any data from before an in-place Restore that this volume keeps."
    return replace(plan, verdict=replace(plan.verdict, message=message))
