"""Names that a cluster wants and that somebody else's objects have: nothing is written to those, and none is deleted.

A cluster that does not run yet makes nothing at all until its names are free. One that runs goes on without what it
cannot have, and no Pod of it is taken away that could not be made again.
"""

from __future__ import annotations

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
"""Reasons that may be there for what is missing. Others are more urgent, and get the sentence added."""


def runs(facts: ClusterSnapshot) -> bool:
    """This very resource had a primary, or has Pods. Data that a former one left does not make it run."""
    return bool(facts.memory.system_identifier) or any(i.pod is not None for i in facts.instances)


def refused(facts: ClusterSnapshot) -> Plan:
    """Nothing is made. The memory stays as it is, or a former resource's data would look like a cluster that runs."""
    verdict = Verdict(Readiness.STALLED, "NameTaken", _sentence(facts, "nothing is made"))
    return Plan((), verdict, facts.memory, facts.wish.health_interval)


def without(facts: ClusterSnapshot) -> ClusterSnapshot:
    """The facts of a cluster that runs, without the wish for what is taken.

    A Lease that says nothing of us where ours was is a damaged one: without it nobody can be elected.
    """
    taken = frozenset(facts.taken)
    plan = facts.certificates
    if Ref("Secret", f"{facts.wish.cluster}-ca") in taken:
        plan = CertificatePlan()
    issue, refresh = (tuple(s for s in part if Ref("Secret", s) not in taken) for part in (plan.issue, plan.refresh))
    return replace(
        facts,
        taken=tuple(ref for ref in facts.taken if ref.kind != "Lease"),
        missing=tuple(ref for ref in facts.missing if ref not in taken),
        passwords=tuple(s for s in facts.passwords if Ref("Secret", s) not in taken),
        certificates=replace(plan, issue=issue, refresh=refresh),
    )


def spared(plan: Plan, facts: ClusterSnapshot) -> Plan:
    """The plan without what cannot be, and with a word about it."""
    if not facts.taken:
        return plan
    stuck = {i.name for i in facts.instances if i.taken}
    staying = stuck & set(facts.wish.instances) if not facts.suspended else set()

    def possible(action: Action) -> bool:
        match action:
            case CreateClaim(instance) | CreatePod(instance):
                return instance not in stuck
            case DeletePod(instance):
                return instance not in staying
        return True

    actions = tuple(a for a in plan.actions if possible(a))
    said, verdict = _sentence(facts, "the cluster goes on without"), plan.verdict
    if verdict.standing is Readiness.READY or verdict.reason in WAITING:
        verdict = Verdict(Readiness.STALLED, "NameTaken", said)
    else:
        verdict = replace(verdict, message=f"{verdict.message} {said}")
    return replace(
        plan, actions=actions, verdict=verdict, requeue=plan.requeue if actions else facts.wish.health_interval
    )


def _sentence(facts: ClusterSnapshot, outcome: str) -> str:
    """Which objects, why that matters, and what to do."""
    cluster, taken = facts.wish.cluster, [f"{kind} {name}" for kind, name in facts.taken]
    several = len(taken) > 1
    listed = ", ".join(taken[:4]) + (f" and {len(taken) - 4} more" if len(taken) > 4 else "")
    ways = [f"delete or rename {'them' if several else 'it'}"]
    if not runs(facts):
        ways.append("give the cluster another name")
    if (own := next((ref for ref in facts.taken if _may_be_handed_over(ref, facts)), None)) is not None:
        ways.append(f"label {own.kind} {own.name} matriarch.dev/cluster={cluster} if the cluster is to have it")
    whose = "are there and do not belong" if several else "is there and does not belong"
    return f"{listed} {whose} to cluster {cluster}, so {outcome}: {', or '.join(ways)}."


def _may_be_handed_over(ref: Ref, facts: ClusterSnapshot) -> bool:
    """A Secret whose content is kept; a volume that was brought back to a cluster that had one."""
    if ref.kind == "Secret":
        return not ref.name.endswith("-tls")
    return ref.kind == "PersistentVolumeClaim" and facts.lease is not None and facts.lease.epoch > 0
