"""Hold back the steps of a rollout or scale-down while another operation holds the cluster. Pure.

Each step asks again, because a rollout that takes too long lets other operations start. Repairs never wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime

from matriarch.decide.backup import archive_health
from matriarch.decide.cluster import old_image, rollout, upgrade
from matriarch.decide.cluster.actions import (
    Action,
    BeginSwitchover,
    DeleteClaim,
    DeletePod,
    ReplaceClaim,
    RestartPostgres,
)
from matriarch.decide.cluster.assessment import not_committing, writes_stopped
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState
from matriarch.decide.operations.holder import BACKUP, ROLLOUT, SCALE_DOWN, Operation, find_holder, waiting_for
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict


def admit(facts: ClusterSnapshot, steps: Sequence[Action]) -> tuple[list[Action], Verdict | None]:
    """Return the steps that may run now, and what the others wait for."""
    target = next(filter(None, (_interrupted(facts, step) for step in steps)), None)
    if target is None or writes_stopped(facts) or not_committing(facts):  # the new spec may be the fix
        return list(steps), None
    # A long backup must not use up every maintenance window, or delay the settings that the WAL archive needs.
    archive = archive_health.condition(facts)
    is_urgent = facts.has_restart_window or (archive is not None and archive.reason == "WaitingForRestart")
    kind = ROLLOUT if target in facts.desired.instances else SCALE_DOWN
    own = Operation(kind, facts.desired.cluster, allows=frozenset({BACKUP} if is_urgent else ()))
    if (holder := find_holder(own, facts.operations)) is None:
        return list(steps), None
    reason, change = ("RollingUpdate", "restart") if kind is ROLLOUT else (OperationState.SCALING, "removal")
    verdict = waiting_for(holder, reason, f"The {change} of {target} is pending.")
    return [step for step in steps if not _interrupted(facts, step)], verdict


def has_planned_step(facts: ClusterSnapshot, steps: Sequence[Action]) -> bool:
    return any(_interrupted(facts, step) for step in steps)


def update_saved_state(
    facts: ClusterSnapshot, memory: SavedState, steps: Sequence[Action], now: datetime
) -> SavedState:
    """Record that the change holds the cluster, from its first step until a primary serves after its last one."""
    if has_planned_step(facts, steps):
        return replace(memory, holding_since=memory.holding_since or now)
    is_held = rollout.is_held(facts) or old_image.holds_rollout(facts)
    has_more = (upgrade.unfinished(facts) and not is_held) or facts.holder not in facts.desired.instances
    is_stopping = any(i.pod is not None and i.pod.terminating for i in facts.instances)
    return memory if has_more or is_stopping or not facts.serving else replace(memory, holding_since=None)


def _interrupted(facts: ClusterSnapshot, step: Action) -> str | None:
    """Return the working instance that this step takes away, unless it is a repair or a requested switchover."""
    match step:
        case (
            BeginSwitchover(name, _, "rolling update" | "scale down")
            | DeletePod(name)
            | DeleteClaim(name)
            | ReplaceClaim(name)
            | RestartPostgres(name)
        ):
            instance = facts.get(name)
        case _:
            return None
    if instance is None or instance.agent is None or not instance.agent.ready:
        return None
    # Replicas are updated in a fixed order, so the repair of one may come after the restart of another.
    repaired = [instance] if name == facts.holder else facts.instances
    return None if any(rollout.needs_replacement(facts, i) for i in repaired) else name
