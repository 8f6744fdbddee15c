"""Build the status conditions of all resources.

kstatus (Flux, Helm), Argo CD and `kubectl wait` share one contract. Ready is True when the resource matches its spec.
Reconciling is True while the operator is working towards that, and Stalled is True when manual intervention is needed;
these two exclude each other. Every condition carries `observedGeneration`, which also advances on failures.
`lastTransitionTime` changes only when the condition's status does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from matriarch.common.text_limits import MAX_CONDITION_MESSAGE
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.objects import Manifest, rfc3339, status_of
from matriarch.decide.verdict import Readiness, Verdict


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition to set, without its generation and timestamp."""

    type: ConditionType
    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str = ""


def readiness_conditions(verdict: Verdict) -> list[Condition]:
    """Return the Ready, Reconciling, Stalled and Waiting conditions for a verdict."""
    conditions = [
        Condition(
            ConditionType.READY,
            "True" if verdict.readiness is Readiness.READY else "False",
            verdict.reason,
            verdict.message,
        )
    ]
    if verdict.readiness is Readiness.WORKING:
        conditions.append(Condition(ConditionType.RECONCILING, "True", verdict.reason, verdict.message))
    elif verdict.readiness is Readiness.STALLED:
        conditions.append(Condition(ConditionType.STALLED, "True", verdict.reason, verdict.message))
    if verdict.queued:
        conditions.append(Condition(ConditionType.WAITING, "True", "OperationInProgress", verdict.message))
    return conditions


def hibernation_conditions(verdict: Verdict, *, stopped: bool) -> list[Condition]:
    """Return the conditions of a cluster that hibernates. Those that would report its absent Pods are left out."""
    reason = "Hibernated" if stopped else "Hibernating"
    message = "No instance runs, and the data is kept." if stopped else "The instances are being stopped."
    return [
        *readiness_conditions(verdict),
        Condition(ConditionType.AVAILABLE, "False", reason, message),
        Condition(ConditionType.HIBERNATED, "True" if stopped else "False", reason, message),
    ]


def conditions(
    previous: Iterable[Mapping[str, Any]], desired: Iterable[Condition], generation: int, now: str
) -> list[dict[str, Any]]:
    """Return the conditions in the form that the status stores.

    `now` is an RFC 3339 timestamp. A condition whose status is unchanged keeps its `lastTransitionTime`.
    """
    before = {condition.get("type"): condition for condition in previous}
    stored = []
    for condition in desired:
        old = before.get(condition.type)
        since = old["lastTransitionTime"] if old is not None and old.get("status") == condition.status else now
        stored.append(
            {
                "type": str(condition.type),
                "status": condition.status,
                "observedGeneration": generation,
                "lastTransitionTime": since,
                "reason": condition.reason,
                "message": condition.message[:MAX_CONDITION_MESSAGE],
            }
        )
    return stored


def next_conditions(resource: Manifest, desired: Iterable[Condition], now: datetime) -> list[dict[str, Any]]:
    previous = status_of(resource).get("conditions") or ()
    generation = resource["metadata"].get("generation", 0)
    return conditions(previous, desired, generation, rfc3339(now))


def common_status(resource: Manifest, phase: str, desired: Iterable[Condition], now: datetime) -> dict[str, Any]:
    """Return the fields that the status of every kind has."""
    return {
        "observedGeneration": resource["metadata"].get("generation", 0),
        "phase": str(phase),
        "conditions": next_conditions(resource, desired, now),
    }
