"""Measure the recovery time and the data loss of a finished recovery. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from matriarch.decide.recover.steps import Action, Plan
from matriarch.decide.restore.latest import with_resolved_source

_BACKGROUND = (Action.RECLONE, Action.AWAIT_READY, Action.HIBERNATE, Action.AWAIT_FOLLOWING)
"""Clients do not wait for these steps."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepResult:
    finished: datetime
    loss_seconds: int | None = 0
    """Upper bound on the period whose writes the step gave up. None if it is unknown."""
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Measure:
    seconds: int | None
    objective: int | None

    @property
    def met(self) -> bool | None:
        return None if self.seconds is None or self.objective is None else self.seconds <= self.objective


def recovery_time(plan: Plan, results: Sequence[StepResult]) -> Measure:
    """Measure until the last step that clients had to wait for. Rebuilding replicas alone counts as zero."""
    ends = [result.finished for step, result in zip(plan.steps, results, strict=True) if step.action not in _BACKGROUND]
    only_checked = all(step.action in (*_BACKGROUND, Action.VERIFY) for step in plan.steps)
    return Measure(0 if only_checked else seconds_between(plan.since, max(ends)), plan.rto_objective)


def data_loss(plan: Plan, results: Sequence[StepResult]) -> Measure:
    losses = [result.loss_seconds for result in results]
    return Measure(None if None in losses else max(filter(None, losses), default=0), plan.rpo_objective)


def restore_loss(restore: Mapping[str, Any]) -> int | None:
    """Return the period, up to the creation of a complete Restore, whose writes the restored data may lack."""
    status = restore["status"]
    target = with_resolved_source(restore)["spec"].get("recoveryTarget") or {}
    created = datetime.fromisoformat(restore["metadata"]["creationTimestamp"])
    recovered = status.get("recovered") or {}
    if target.get("to") == "latest" and status.get("sourceWal"):
        return 0  # the source confirmed that the archive had all its commits
    if not target or "to" in target:
        return int(status["rpoSeconds"]) if "rpoSeconds" in status else None
    # The status reports 0 for an exact target, but the writes after that target are given up.
    reached = recovered.get("time") or target.get("time") or recovered.get("lastCommit")
    return seconds_between(datetime.fromisoformat(reached), created) if reached else None


def seconds_between(start: datetime, end: datetime) -> int:
    return max(0, math.ceil((end - start).total_seconds()))
