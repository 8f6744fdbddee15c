"""Report the status of a replica cluster, and the progress of a requested promotion or demotion."""

from __future__ import annotations

from datetime import UTC

from matriarch.decide.cluster.assessment import describe
from matriarch.decide.cluster.facts import ClusterSnapshot, Site
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.verdict import Verdict


def assess(facts: ClusterSnapshot) -> Verdict | None:
    """Return the verdict specific to replica clusters, which takes precedence over the general one.

    Return None for a replica cluster without such a problem, and for a primary cluster that is not being demoted.
    """
    if not facts.follows:
        return _demoting(facts) if facts.desired.replica and facts.lease is not None and facts.lease.epoch else None
    if facts.lease is None or facts.lease.holder is None:
        progress = "; ".join(
            f"{i.name}: {describe(i)}" for i in facts.instances if i.agent is None or not i.agent.ready
        )
        return Verdict.working("Creating", progress or f"Cloning {facts.desired.source}.")
    site = _site(facts)
    if not facts.desired.replica:
        return _promoting(site)
    if not facts.serving:
        holder = facts.get(facts.holder or "")
        state = describe(holder) if holder is not None else "it does not exist"
        message = (
            f"The designated primary {facts.holder} is unavailable ({state}); another instance takes over after 15 s."
        )
        return Verdict.working("DesignatedPrimaryAway", message)
    if not site.streaming and not site.replays:
        message = f"No WAL is arriving from {facts.desired.source}: {site.problem or 'streaming is starting'}."
        return Verdict.working("SourceAway", message)
    return None


def conditions(facts: ClusterSnapshot) -> list[Condition]:
    """Return the conditions that only a replica cluster has, or that differ for it."""
    message = f"This is a replica cluster of {facts.desired.source} and accepts no writes."
    result = [Condition(ConditionType.AVAILABLE, "False", "ReplicaCluster", message)]
    if not facts.desired.replica:  # a user is waiting for writes here, and must learn why there are none yet
        result = [
            Condition(
                ConditionType.AVAILABLE,
                "False",
                "Promoting",
                "This cluster is waiting for its promotion and accepts no writes yet.",
            )
        ]
    site = _site(facts)
    if facts.serving and site.streaming:
        result.append(
            Condition(
                ConditionType.FOLLOWS_SOURCE,
                "True",
                "Streaming",
                f"{facts.holder} streams from {facts.desired.source}.",
            )
        )
    elif facts.serving and site.replays and facts.desired.replica:
        result.append(Condition(ConditionType.FOLLOWS_SOURCE, "True", "ReplayingArchive", _replaying(facts, site)))
    elif not facts.desired.replica:
        result.append(
            Condition(
                ConditionType.FOLLOWS_SOURCE,
                "False",
                "Promoting",
                site.message or "This cluster is waiting for its promotion.",
            )
        )
    else:
        problem = site.problem or f"the designated primary {facts.holder} is not streaming"
        result.append(Condition(ConditionType.FOLLOWS_SOURCE, "False", "NoStream", f"{problem}."))
    return result


def _replaying(facts: ClusterSnapshot, site: Site) -> str:
    """Describe the archive replay. The time is given to the minute, because each change rewrites the condition."""
    message = f"{facts.holder} replays the WAL archive of the source"
    if site.last_commit is not None:
        message += f", up to a transaction committed at {site.last_commit.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    return f"{message}, because streaming is unavailable: {site.problem}." if site.problem else f"{message}."


def _site(facts: ClusterSnapshot) -> Site:
    return (facts.primary_agent.site if facts.primary_agent else None) or Site()


def _promoting(site: Site) -> Verdict:
    if site.promotion == "refuse":
        return Verdict.stalled("PromotionRefused", f"Not promoted: {site.message}.")
    message = (
        f"Promotion is pending: {site.message}." if site.message else "Promotion of the designated primary is pending."
    )
    return Verdict.working("Promoting", message)


def _demoting(facts: ClusterSnapshot) -> Verdict:
    site = _site(facts)
    if site.promotion == "refuse":
        return Verdict.stalled("DemotionRefused", f"Not demoted: {site.message}.")
    message = f"{facts.holder} will stop, and this cluster will follow {facts.desired.source}."
    if site.message:
        message = f"Not demoted yet: {site.message}."
    return Verdict.working("Demoting", message)
