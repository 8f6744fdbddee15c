"""Handle foreign objects that have names a cluster needs. Such objects are never written to or deleted.

A cluster that is not running yet creates nothing until all its names are free. A running cluster continues without the
conflicting objects, and none of its Pods is deleted unless it could be recreated.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from matriarch.decide.cluster.actions import Action, CreateClaim, CreatePod, DeletePod, Plan
from matriarch.decide.cluster.certificates import CertificatePlan
from matriarch.decide.cluster.facts import ClusterSnapshot, Ref
from matriarch.decide.verdict import Readiness, Verdict

WAITING = frozenset(
    {
        "Creating",
        "Starting",
        "StartingRestored",
        "InstancesNotReady",
        "PoolerNotReady",
        "ApplyingConfiguration",
        "RollingUpdate",
        "Scaling",
    }
)
"""Reasons that a missing object can cause. Other reasons are more urgent, so the conflict is appended to them."""
_MAX_LISTED = 4


def has_started(facts: ClusterSnapshot) -> bool:
    """Return whether this resource has had a primary or has Pods. Data left by an earlier resource does not count."""
    return bool(facts.memory.system_identifier) or any(i.pod is not None for i in facts.instances)


def refusal_plan(facts: ClusterSnapshot) -> Plan:
    """Return a plan that creates nothing.

    The saved state is unchanged. Otherwise, the data of an earlier resource would make this one look like a running
    cluster.
    """
    verdict = Verdict.stalled("NameTaken", _sentence(facts, "nothing is created"))
    return Plan((), verdict, facts.memory, facts.desired.health_interval)


def drop_conflicting_objects(facts: ClusterSnapshot) -> ClusterSnapshot:
    """Return the facts of a running cluster without the desired objects whose names are taken.

    A foreign Lease in place of the cluster's own is treated as a damaged Lease, because no primary can be elected
    without it.
    """
    taken = frozenset(facts.taken)
    plan = facts.certificates
    if Ref("Secret", f"{facts.desired.cluster}-ca") in taken:
        plan = CertificatePlan()

    def available(secrets: Iterable[str]) -> tuple[str, ...]:
        return tuple(name for name in secrets if Ref("Secret", name) not in taken)

    return replace(
        facts,
        taken=tuple(ref for ref in facts.taken if ref.kind != "Lease"),
        missing=tuple(ref for ref in facts.missing if ref not in taken),
        passwords=available(facts.passwords),
        certificates=replace(plan, issue=available(plan.issue), refresh=available(plan.refresh)),
    )


def drop_blocked_actions(plan: Plan, facts: ClusterSnapshot) -> Plan:
    """Return the plan without the actions that the conflicts prevent, and with a message about the conflicts."""
    if not facts.taken:
        return plan
    blocked = {i.name for i in facts.instances if i.taken}
    irreplaceable = blocked & set(facts.desired.instances) if not facts.suspended else set()

    def possible(action: Action) -> bool:
        match action:
            case CreateClaim(instance) | CreatePod(instance):
                return instance not in blocked
            case DeletePod(instance):
                return instance not in irreplaceable
        return True

    actions = tuple(a for a in plan.actions if possible(a))
    message = _sentence(facts, "the cluster runs with objects missing")
    verdict = plan.verdict
    if verdict.readiness is Readiness.READY or verdict.reason in WAITING:
        verdict = Verdict.stalled("NameTaken", message)
    else:
        verdict = replace(verdict, message=f"{verdict.message} {message}")
    return replace(
        plan, actions=actions, verdict=verdict, requeue=plan.requeue if actions else facts.desired.health_interval
    )


def _sentence(facts: ClusterSnapshot, outcome: str) -> str:
    """Return a message that names the conflicting objects, the consequence, and what to do."""
    cluster = facts.desired.cluster
    taken = [f"{kind} {name}" for kind, name in facts.taken]
    several = len(taken) > 1
    listed = ", ".join(taken[:_MAX_LISTED])
    if len(taken) > _MAX_LISTED:
        listed += f" and {len(taken) - _MAX_LISTED} more"
    fixes = ["delete or rename them" if several else "delete or rename it"]
    if not has_started(facts):
        fixes.append("give the cluster another name")
    if any(Ref("Secret", f"{cluster}-{suffix}") in facts.taken for suffix in ("app", "superuser")):
        fixes.append("name your Secret in spec.passwords to use its password and leave it unchanged")
    adoptable = next((ref for ref in facts.taken if _may_be_handed_over(ref, facts)), None)
    if adoptable is not None:
        label = f"matriarch.dev/cluster={cluster}"
        fixes.append(f"label {adoptable.kind} {adoptable.name} {label} to let the cluster adopt it")
    predicate = "already exist and do not belong" if several else "already exists and does not belong"
    return f"{listed} {predicate} to cluster {cluster}, so {outcome}: {', or '.join(fixes)}."


def _may_be_handed_over(ref: Ref, facts: ClusterSnapshot) -> bool:
    """Return whether a user can hand the object over to the cluster by labeling it.

    This holds for a Secret whose content is preserved, and for a PVC that is returned to a cluster that already had
    data.
    """
    if ref.kind == "Secret":
        return not ref.name.endswith("-tls")
    return ref.kind == "PersistentVolumeClaim" and facts.lease is not None and facts.lease.epoch > 0
