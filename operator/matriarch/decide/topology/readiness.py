"""Derive the conditions of a multi-primary or sharded cluster from its members and its engine's report. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, hibernation_conditions, readiness_conditions
from matriarch.decide.topology.members import role_of, serves_clients
from matriarch.decide.verdict import Readiness, Verdict

_CHANGES = {"join": "Joining", "leave": "Leaving", "rebalance": "Rebalancing", "repair": "Repairing"}
"""The operations during which the cluster is not Ready, with their reasons."""

MEMBER_FAULTS = (ConditionType.DATA_INTACT, ConditionType.IMAGE_SUPPORTED, ConditionType.LOGINS_SUCCEED)
"""The conditions that a cluster repeats from its members. They appear only as False, and leave a member Ready."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberFacts:
    name: str
    cluster: str
    state: str
    verdict: Verdict
    """From the member's own conditions, for its current spec."""
    available: bool
    faults: tuple[Condition, ...] = ()
    """Its conditions of the types in `MEMBER_FAULTS`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopologyFacts:
    members: tuple[MemberFacts, ...]
    problems: tuple[Verdict, ...] = ()
    warnings: tuple[tuple[str, str], ...] = ()
    """Reasons and messages that do not affect readiness."""
    operation: str | None = None
    progress: str = ""
    hibernate: bool = False
    home: str | None = None
    """The writer to which applications connect, if there is one."""


def topology_conditions(facts: TopologyFacts) -> tuple[Verdict, list[Condition]]:
    """Return the verdict, and all conditions that this reconciler owns."""
    if facts.hibernate and all(member.verdict.reason != "HibernationPending" for member in facts.members):
        stopped = all(member.verdict.reason == "Hibernated" for member in facts.members)
        verdict = (
            Verdict.ready("Hibernated", "All members are stopped, and their data is kept.")
            if stopped
            else Verdict.working("Hibernating", "Stopping the members.")
        )
        return verdict, hibernation_conditions(verdict, stopped=stopped)
    verdict = _verdict(facts)
    conditions = [*readiness_conditions(verdict), _available(facts, verdict), *_member_faults(facts)]
    if facts.warnings:
        reasons, messages = zip(*facts.warnings, strict=True)
        conditions.append(Condition(ConditionType.ADVICE, "True", reasons[0], " ".join(messages)))
    return verdict, conditions


def _member_faults(facts: TopologyFacts) -> list[Condition]:
    """Return one condition of each type, with the first affected member's message and the names of the others."""
    conditions = []
    for kind in MEMBER_FAULTS:
        affected = {m.cluster: fault for m in facts.members for fault in m.faults if fault.type == kind}
        if not affected:
            continue
        first, *others = affected
        message = f"Member {first}: {affected[first].message}"
        if others:
            message += f" Also affected: {', '.join(others)}."
        conditions.append(Condition(kind, "False", affected[first].reason, message))
    return conditions


def _verdict(facts: TopologyFacts) -> Verdict:
    """What needs the user comes first, then an operation, then what resolves by itself."""
    unready = [
        Verdict(m.verdict.readiness, m.verdict.reason, f"Member {m.cluster}: {m.verdict.message}")
        for m in facts.members
        if m.verdict.readiness is not Readiness.READY and m.state != "Removed"
    ]
    issues = [*unready, *facts.problems]
    if stalled := next((issue for issue in issues if issue.readiness is Readiness.STALLED), None):
        return stalled
    if facts.operation in _CHANGES:
        details = [facts.progress or "An operation is in progress.", *(issue.message for issue in issues[:1])]
        return Verdict.working(_CHANGES[facts.operation], " ".join(details))
    if issues:
        return issues[0]
    if member := next((m for m in facts.members if m.state != "Active"), None):
        reason = "Joining" if member.state == "Joining" else "Leaving"
        return Verdict.working(reason, f"Member {member.cluster} is {reason.lower()}.")
    return Verdict.ready("MembersReady", f"All {len(facts.members)} members are ready.")


def _available(facts: TopologyFacts, verdict: Verdict) -> Condition:
    """One writer is enough, unless another is the home. A sharded cluster needs its coordinator and all its data."""
    serving = [m.cluster for m in facts.members if serves_clients(m.name, m.state) and m.available]
    down = [
        m.cluster
        for m in facts.members
        if role_of(m.name) == "shard" and m.state in ("Active", "Leaving") and not m.available
    ]
    if serving and down:
        return Condition(
            ConditionType.AVAILABLE, "False", "ShardUnavailable", f"Rows on {', '.join(down)} are unavailable."
        )
    home = next((m for m in facts.members if m.name == facts.home), None)
    if serving and home is not None and not home.available:
        message = f"The home writer, {home.cluster}, is unavailable, so its clients have no database."
        return Condition(ConditionType.AVAILABLE, "False", "HomeUnavailable", message)
    if serving:
        return Condition(ConditionType.AVAILABLE, "True", "PrimaryServes", f"Writes go to {', '.join(serving)}.")
    is_new = all(m.state == "Joining" for m in facts.members)
    return Condition(ConditionType.AVAILABLE, "False", "Creating" if is_new else verdict.reason, verdict.message)
