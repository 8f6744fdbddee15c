"""The one step of a plan that takes a working instance away from clients, by urgency.

Pods that could not start go first, then a primary that is to leave hands over, then a switchover that somebody asked
for, and at last a rolling update. None begins while another is under way.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from matriarch.decide.cluster import rollout, switchover, terminating_pvcs, upgrade
from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState
from matriarch.decide.verdict import Readiness, Verdict

_TAKEN = timedelta(minutes=2)


def one_disruption(
    facts: ClusterSnapshot, memory: SavedState, now: datetime, *, busy: bool
) -> tuple[list[Action], SavedState, Verdict | None]:
    """At most one step that takes something away from clients, by urgency. Returns what to say about it as well."""
    if facts.lease is None:
        return [], memory, None
    if facts.holder is None:  # there never was a primary: a corrected spec may be what brings the first one
        return list(rollout.broken(facts, now)), memory, None
    if facts.closed_for:  # a Restore in place loads into the primary, perhaps for hours: only what is dead is replaced
        return [a for a in rollout.broken(facts, now) if isinstance(a, DeletePod) and not a.replaced], memory, None
    if memory.switchover is not None and memory.switchover.state == "running":
        return [], memory, Verdict(Readiness.WORKING, "SwitchingOver", f"Switching over to {memory.switchover.to}.")
    if broken := rollout.broken(facts, now, waits=upgrade.waits(facts)):
        return list(broken), memory, Verdict(Readiness.WORKING, "RollingUpdate", "Replacing Pods that could not start.")
    if facts.holder not in facts.wish.instances or facts.holder in facts.wish.nonvoting:
        return _hand_over_leaving(facts, memory, now)
    asked, memory, note = switchover.asked_for(facts, memory, now)
    if asked or busy:
        return asked, memory, note
    if upgrade.waits(facts):
        return [], memory, note
    rolling_steps, rolling = rollout.step(facts, now)
    steps = upgrade.marked(facts, rolling_steps)
    for step in steps:
        if isinstance(step, BeginSwitchover):
            if switchover.too_soon(memory, now):
                return [], memory, switchover.paused(memory, rolling, now) if rolling is not None else None
            memory = switchover.begun(memory, step, now)
    return steps, memory, rolling or note


def _hand_over_leaving(
    facts: ClusterSnapshot, memory: SavedState, now: datetime
) -> tuple[list[Action], SavedState, Verdict | None]:
    assert facts.holder is not None
    if (last := terminating_pvcs.verdict(facts)) is not None:
        return [], memory, last
    staying = frozenset(facts.wish.instances)
    lasting = frozenset(i.name for i in facts.instances if i.name in staying and not terminating_pvcs.doomed(i))
    target = switchover.best_target(facts, among=lasting) or switchover.best_target(facts, among=staying)
    if target is None:
        message = f"{facts.holder} is primary and leaves; waiting for an instance that stays to stream."
        verdict = Verdict(Readiness.WORKING, "Scaling", message)
        return list(_restarted_to_hand_over(facts, lasting, now)), memory, verdict
    note = Verdict(Readiness.WORKING, "Scaling", f"{facts.holder} leaves: switching over to {target}.")
    if switchover.too_soon(memory, now):
        return [], memory, switchover.paused(memory, note, now)
    action = BeginSwitchover(facts.holder, target, "scale down")
    return [action], switchover.begun(memory, action, now), note


def _restarted_to_hand_over(facts: ClusterSnapshot, lasting: frozenset[str], now: datetime) -> Iterable[Action]:
    """An agent from before this version went on alone as soon as one instance was wanted, and hands over to nobody. One
    of this version takes a replica that is ready for its voter within seconds."""
    holder = facts.get(facts.holder) if facts.holder is not None else None
    alone = facts.lease is not None and facts.lease.mode == "alone"
    if not alone or holder is None or holder.pod is None or not rollout.outdated(facts, holder):
        return
    ready = [i.pod.ready_changed for i in facts.instances if i.name in lasting and i.pod is not None and i.pod.ready]
    if any(since is not None and now - since >= _TAKEN for since in ready) and not terminating_pvcs.doomed(holder):
        yield DeletePod(holder.name, holder.pod.uid, "its agent is to take voters again", replaced=True)
