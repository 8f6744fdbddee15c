"""Stagger the rollouts after an operator upgrade, which makes the Pods of every cluster outdated at once.

A cluster waits while the maximum number of other clusters is being updated, or while one of them tries the new image.
It still matches its spec meanwhile, so it stays Ready. Changes that a user made to this cluster never wait: a spec
change since all its Pods were last up to date, a restart request, or a deleted PVC or ServiceAccount. Pure.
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
    """Return whether only an operator upgrade can explain why Pods are outdated."""
    if facts.generation != facts.memory.current_generation:
        return False
    restart = facts.desired.restart
    asked = restart is not None and any(i.pod is not None and i.pod.restart != restart for i in facts.instances)
    locked_out = any(i.pod is not None and i.pod.locked_out for i in facts.instances)
    return not asked and not locked_out and not any(terminating_pvcs.has_terminating_pvc(i) for i in facts.instances)


def awaits_turn(facts: ClusterSnapshot) -> bool:
    """Return whether the cluster has outdated Pods but must let other clusters upgrade first."""
    return (facts.crowded or bool(facts.tried_by)) and by_upgrade(facts) and any(_outdated(facts))


def mark_upgrade_deletions(facts: ClusterSnapshot, steps: Iterable[Action]) -> list[Action]:
    """Mark the rollout's Pod deletions that are due to an upgrade, because each has to wait for the cluster's turn."""
    upgrade = by_upgrade(facts)
    return [replace(s, upgrade=True) if upgrade and isinstance(s, DeletePod) else s for s in steps]


def update_saved_state(facts: ClusterSnapshot, memory: SavedState, verdict: Verdict) -> SavedState:
    """Update the saved state once every Pod is up to date. The cluster's turn ends when it is also ready."""
    if unfinished(facts):
        return memory
    memory = replace(memory, current_generation=facts.generation)
    return replace(memory, updating_since=None) if verdict.readiness is Readiness.READY else memory


def unfinished(facts: ClusterSnapshot) -> bool:
    """Return whether a Pod still has to be replaced or restarted."""
    return any(_outdated(facts)) or any(i.agent is not None and i.agent.pending for i in facts.instances)


def note_pending_upgrade(facts: ClusterSnapshot, verdict: Verdict) -> Verdict:
    """Return the verdict, with a note if the cluster is waiting for its upgrade."""
    if verdict.readiness is not Readiness.READY or not awaits_turn(facts):
        return verdict
    # Keep the message constant. Hundreds of clusters may be waiting, and each change would be written to all of them.
    message = f"{verdict.message} Its Pods are waiting for their turn to be upgraded to the operator's new version."
    return replace(verdict, message=message)


def _outdated(facts: ClusterSnapshot) -> Iterable[bool]:
    return (outdated(facts, i) for i in facts.instances if i.name in facts.desired.instances)
