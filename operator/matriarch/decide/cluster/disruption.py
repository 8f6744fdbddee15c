"""Choose the one step of a plan that takes a working instance away from clients.

In order of urgency, the steps are: replacing Pods that could not start, switching over from a primary that is to be
removed, a switchover that a user requested, a rolling update, and replacing a volume. None starts while another is in
progress.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster import rollout, switchover, terminating_pvcs, upgrade, volume_replacement
from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict

_TAKEN = timedelta(minutes=2)


def one_disruption(
    facts: ClusterSnapshot, memory: SavedState, now: datetime, *, busy: bool
) -> tuple[list[Action], SavedState, Verdict | None]:
    """Return at most one disruptive step, together with the state to save and a verdict that describes the step."""
    if facts.lease is None:
        return [], memory, None
    if facts.holder is None:  # there has never been a primary, and a corrected spec may be what lets one start
        return list(rollout.replace_broken_pods(facts, now)), memory, None
    if facts.closed_for:  # an in-place Restore may load into the primary for hours, so replace only dead Pods
        return (
            [a for a in rollout.replace_broken_pods(facts, now) if isinstance(a, DeletePod) and not a.replaced],
            memory,
            None,
        )
    if memory.switchover is not None and memory.switchover.state == "running":
        return [], memory, Verdict.working("SwitchingOver", f"Switching over to {memory.switchover.to}.")
    if broken := rollout.replace_broken_pods(facts, now, waits=upgrade.awaits_turn(facts)):
        return list(broken), memory, Verdict.working("RollingUpdate", "Replacing Pods that could not start.")
    if facts.holder not in facts.desired.instances or facts.holder in facts.desired.nonvoting:
        return _hand_over_leaving(facts, memory, now)
    asked, memory, note = switchover.handle_request(facts, memory, now)
    if asked or busy:
        return asked, memory, note
    if upgrade.awaits_turn(facts):
        return [], memory, note
    rolling_steps, rolling = rollout.step(facts, now)
    steps = upgrade.mark_upgrade_deletions(facts, rolling_steps)
    if rolling is None:
        steps, storage, rolling = volume_replacement.step(facts, now)
        memory = replace(memory, storage=storage)
    for step in steps:
        if isinstance(step, BeginSwitchover):
            if switchover.is_backing_off(memory, now):
                return [], memory, switchover.note_retry_delay(memory, rolling, now) if rolling is not None else None
            memory = switchover.record_start(memory, step, now)
    return steps, memory, rolling or note


def _hand_over_leaving(
    facts: ClusterSnapshot, memory: SavedState, now: datetime
) -> tuple[list[Action], SavedState, Verdict | None]:
    assert facts.holder is not None
    if (last := terminating_pvcs.verdict(facts)) is not None:
        return [], memory, last
    staying = frozenset(facts.desired.instances)
    lasting = frozenset(
        i.name for i in facts.instances if i.name in staying and not terminating_pvcs.has_terminating_pvc(i)
    )
    target = switchover.best_target(facts, among=lasting) or switchover.best_target(facts, among=staying)
    if target is None:
        message = f"The primary {facts.holder} must hand over; waiting for an eligible replica to stream."
        verdict = Verdict.working(OperationState.SCALING, message)
        return list(_restarted_to_hand_over(facts, lasting, now)), memory, verdict
    note = Verdict.working(OperationState.SCALING, f"{facts.holder} must hand over: switching over to {target}.")
    if switchover.is_backing_off(memory, now):
        return [], memory, switchover.note_retry_delay(memory, note, now)
    action = BeginSwitchover(facts.holder, target, "scale down")
    return [action], switchover.record_start(memory, action, now), note


def _restarted_to_hand_over(facts: ClusterSnapshot, lasting: frozenset[str], now: datetime) -> Iterable[Action]:
    """Replace the Pod of a leaving primary whose outdated agent does not hand over.

    Older agents switch to mode `alone` as soon as the spec asks for one instance, and then have no switchover target. A
    current agent makes a ready replica its voter within seconds.
    """
    holder = facts.primary
    alone = facts.lease is not None and facts.lease.mode == "alone"
    if not alone or holder is None or holder.pod is None or not rollout.outdated(facts, holder):
        return
    ready = [i.pod.ready_changed for i in facts.instances if i.name in lasting and i.pod is not None and i.pod.ready]
    if any(since is not None and now - since >= _TAKEN for since in ready) and not terminating_pvcs.has_terminating_pvc(
        holder
    ):
        yield DeletePod(
            holder.name, holder.pod.uid, "its outdated agent does not add a voter to hand over to", replaced=True
        )
