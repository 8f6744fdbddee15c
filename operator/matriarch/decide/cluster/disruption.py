"""Choose the one step of a plan that takes a working instance away from clients.

In order of urgency, the steps are: replacing Pods that could not start, switching over from a primary that is to be
removed, a switchover that a user requested, a rolling update, and replacing a volume. None starts while another is in
progress.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from matriarch.decide.cluster import old_image, rollout, switchover, terminating_pvcs, upgrade, volume_replacement
from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict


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
    if old_image.holds_rollout(facts):
        return [], memory, note or old_image.pending_check(facts)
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
        return [], memory, Verdict.working(OperationState.SCALING, message)
    note = Verdict.working(OperationState.SCALING, f"{facts.holder} must hand over: switching over to {target}.")
    if switchover.is_backing_off(memory, now):
        return [], memory, switchover.note_retry_delay(memory, note, now)
    action = BeginSwitchover(facts.holder, target, "scale down")
    return [action], switchover.record_start(memory, action, now), note
