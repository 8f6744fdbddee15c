"""Let instances whose volumes exist get their nodes before instances without a volume. Pure.

A local or zonal volume ties its Pod to a node or zone, and the scheduler reserves nothing for a Pod that it has not
placed yet. An instance without a volume can run anywhere. If it takes that node, its new volume keeps it there, and a
required spread or a lack of memory then keeps the other instance out for good. `placement_conflict.py` handles that.

A new cluster has no volumes, so all its Pods are created at once.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster import placement_conflict
from matriarch.decide.cluster.actions import CreateClaim, CreatePod, DeletePod, DiscardClaim, MoveBootstrap, Plan
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance

MAX_WAIT = timedelta(minutes=2)
"""After this time the other instances are placed too, because the awaited instance's node may be gone."""


def place_in_order(plan: Plan, facts: ClusterSnapshot, now: datetime) -> Plan:
    """Return the plan without the Pods and PVCs that could take a node which another instance needs."""
    first, later = _order(plan, facts, now)
    if not first or not later:
        return plan
    since = facts.memory.placing_since or now
    if any(isinstance(action, DiscardClaim) for action in plan.actions):
        since = now  # a node is being freed, so waiting is worthwhile again
    plan = replace(plan, memory=replace(plan.memory, placing_since=since))
    # A Pod that only waits for its volume to be provisioned has already chosen its node.
    held = [i.name for i in later if i.pod is None or placement_conflict.is_crowded_out(i)]
    if not held or now - since >= MAX_WAIT:
        return plan

    awaited = ", ".join(i.name for i in first)
    # A Pod that is pending for lack of nodes would take the one that a restarting instance leaves.
    withdrawn = [
        DeletePod(i.name, i.pod.uid, f"{awaited} must get a node first")
        for i in later
        if i.pod is not None and placement_conflict.is_crowded_out(i) and not _loses_pod(plan, i)
    ]
    allowed = [a for a in plan.actions if not (isinstance(a, CreateClaim | CreatePod) and a.instance in held)]
    message = (
        f"{plan.verdict.message.rstrip('.')}. The start of {', '.join(held)} waits until "
        f"{since + MAX_WAIT:%H:%M:%S} UTC at most, so that {awaited} can get a node first."
    )
    return replace(plan, actions=(*withdrawn, *allowed), verdict=replace(plan.verdict, message=message))


def move_bootstrap(facts: ClusterSnapshot, now: datetime) -> list[MoveBootstrap]:
    """Let another instance initialize a new cluster if the chosen one has neither a node nor a volume in time."""
    lease = facts.lease
    if lease is None or lease.epoch > 0 or lease.filling is not None:
        return []
    chosen = facts.get(lease.bootstrap)
    if chosen is None or _has_volume(chosen) or not _is_long_unavailable(chosen, now):
        return []
    electable = set(facts.desired.instances) - set(facts.desired.nonvoting)
    running = [i for i in facts.instances if i.name in electable and i.agent is not None and not i.agent.incarnation]
    return [MoveBootstrap(running[0].name)] if running and placement_conflict.is_crowded_out(chosen) else []


def _order(plan: Plan, facts: ClusterSnapshot, now: datetime) -> tuple[list[Instance], list[Instance]]:
    """Return the instances to place first, and those that wait for them."""
    usable = [i for i in facts.instances if not i.taken and not (i.claim is not None and i.claim.terminating)]
    unplaced = [i for i in usable if CreatePod(i.name) in plan.actions or (i.pod is not None and not i.pod.node)]
    for i in filter(_has_volume, unplaced):
        if i.name == placement_conflict.only_possible_primary(facts) and placement_conflict.is_crowded_out(i):
            return [i], [other for other in unplaced if other.pod is None or not _has_volume(other)]

    restarting = [i for i in usable if i not in unplaced and i.name in facts.desired.instances and _loses_pod(plan, i)]
    first = [i for i in (*unplaced, *restarting) if _has_volume(i)]
    if placement_conflict.has_running_primary(facts):  # commits may be waiting for the new replica
        first = [i for i in first if not _is_long_unavailable(i, now)]
    return first, [i for i in unplaced if not _has_volume(i)]


def _has_volume(instance: Instance) -> bool:
    return instance.claim is not None and not instance.claim.unprovisioned


def _loses_pod(plan: Plan, instance: Instance) -> bool:
    is_planned = any(isinstance(action, DeletePod) and action.instance == instance.name for action in plan.actions)
    return is_planned or (instance.pod is not None and instance.pod.terminating)


def _is_long_unavailable(instance: Instance, now: datetime) -> bool:
    if instance.pod is None or instance.pod.ready:
        return False
    since = instance.pod.ready_changed if instance.pod.node else instance.pod.created
    return since is not None and now - since >= MAX_WAIT
