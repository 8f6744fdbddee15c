"""An upgrade of the operator makes the Pods of every cluster out of date at once. They are replaced in turns.

A cluster waits while as many others as may be updated at once are at it, or while one of them tries the new image. It
is as its spec wants it meanwhile, and so it is Ready. What somebody asked of this very cluster waits for nobody: a spec
that changed since all of its Pods were as wanted, a restart, a claim or a ServiceAccount that was deleted. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from matriarch.decide.cluster import terminating_pvcs
from matriarch.decide.cluster.actions import Action, DeletePod
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState
from matriarch.decide.cluster.rollout import outdated
from matriarch.decide.verdict import Readiness, Verdict


def by_upgrade(facts: ClusterSnapshot) -> bool:
    """Whether nobody but the operator can be the reason why Pods are out of date."""
    if facts.generation != facts.memory.current_generation:
        return False
    restart = facts.wish.restart
    asked = restart is not None and any(i.pod is not None and i.pod.restart != restart for i in facts.instances)
    locked_out = any(i.pod is not None and i.pod.locked_out for i in facts.instances)
    return not asked and not locked_out and not any(terminating_pvcs.doomed(i) for i in facts.instances)


def waits(facts: ClusterSnapshot) -> bool:
    """Its Pods are out of date, and it is the turn of others."""
    return (facts.crowded or bool(facts.tried_by)) and by_upgrade(facts) and any(_outdated(facts))


def marked(facts: ClusterSnapshot, steps: Iterable[Action]) -> list[Action]:
    """The steps of a rollout; what takes a Pod away for an upgrade says so, for it needs a turn."""
    upgrade = by_upgrade(facts)
    return [replace(s, upgrade=True) if upgrade and isinstance(s, DeletePod) else s for s in steps]


def remember(facts: ClusterSnapshot, memory: SavedState, verdict: Verdict) -> SavedState:
    """The memory once every Pod is as wanted: the turn is over when they are ready, too."""
    if unfinished(facts):
        return memory
    memory = replace(memory, current_generation=facts.generation)
    return replace(memory, updating_since=None) if verdict.standing is Readiness.READY else memory


def unfinished(facts: ClusterSnapshot) -> bool:
    """A Pod is yet to be replaced or restarted."""
    return any(_outdated(facts)) or any(i.agent is not None and i.agent.pending for i in facts.instances)


def told(facts: ClusterSnapshot, verdict: Verdict) -> Verdict:
    """The verdict with what is still to come."""
    if verdict.standing is not Readiness.READY or not waits(facts):
        return verdict
    # The same words for as long as it lasts: hundreds of clusters may wait, and each change would be written to all.
    message = f"{verdict.message} Its Pods are replaced by those of the operator's new version when it is its turn."
    return replace(verdict, message=message)


def _outdated(facts: ClusterSnapshot) -> Iterable[bool]:
    return (outdated(facts, i) for i in facts.instances if i.name in facts.wish.instances)
