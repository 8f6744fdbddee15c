"""Choose the Events that mark when a health condition of a cluster turns bad, and when it recovers. Pure.

A condition shows only the present, and most of them do not affect `Ready`. The Events follow from the status before and
after a write, so a restart of the operator repeats none.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.decide.cluster.actions import RecordEvent
from matriarch.decide.cluster.dependants import REPEATED_TYPES
from matriarch.decide.health.rules import RULES
from matriarch.decide.objects import Manifest, condition_of

StoredCondition = Mapping[str, Any]  # empty if the condition is absent

_WITH_OWN_EVENTS = ("Ready", "Restoring", "WritersConsistent", "WritesNotRestored")
_BAD_STATUS = {
    **{
        str(kind): rule.fault_status
        for kind, rule in RULES.items()
        if rule.severity != "info" and kind not in _WITH_OWN_EVENTS
    },
    # These are only advice, but an Event records when they began.
    "Autoscaling": "False",
    "InstancesSpread": "False",
}
_BAD_WHILE_STARTING = frozenset({"Available", "CacheAvailable", "FollowsSource", "PoolerAvailable", "SyncDegraded"})
_REQUESTED = frozenset(
    {
        "Creating",
        "Demoting",
        "Distributing",
        "ExpansionPending",
        "Hibernated",
        "Hibernating",
        "NoBackup",
        "NotConfigured",
        "NotEnabled",
        "NotStarted",
        "Promoting",
        "ReplicaCluster",
        "Restoring",
        "SearchingStore",
        "StartingRestored",
        "SwitchingOver",
        "Upgrading",
        "VolumeKeyNotSaved",
        "Waking",
    }
)
"""Reasons that result from what the user asked for, and are not faults."""


def health_events(before: Manifest, after: Manifest, types: Iterable[str]) -> list[RecordEvent]:
    """Return the Events for the changes to these types of condition between two versions of a cluster."""
    is_stopped = bool(condition_of(after, "Hibernated"))  # its conditions are removed without having recovered
    events = []
    for kind in sorted(_BAD_STATUS.keys() & types):
        old = condition_of(before, kind)
        new = condition_of(after, kind)
        if _has_degraded(old, new):
            events.append(RecordEvent("HealthDegraded", _describe(new), warning=True))
        elif _is_good(new) and (_is_bad(old) or old.get("status") == "Unknown"):  # a fault can end by way of Unknown
            events.append(RecordEvent("Healthy", _describe(new)))
        elif _is_bad(old) and not new and not is_stopped:
            # An operator before 0.8 repeated other resources' messages in full, with any row values.
            report = old["reason"] if kind in REPEATED_TYPES else old.get("message", "")
            events.append(RecordEvent("Healthy", f"{kind} has cleared. It had reported: {report}"))
    return events


def _has_degraded(old: StoredCondition, new: StoredCondition) -> bool:
    if not _is_bad(new):
        return False
    if new["type"] in _BAD_WHILE_STARTING:
        is_starting = not old or old["reason"] == "Creating"
        return not is_starting and not _is_bad(old)
    return not _is_bad(old) or old["reason"] != new["reason"]


def _is_bad(condition: StoredCondition) -> bool:
    if not condition or condition["reason"] in _REQUESTED:
        return False
    if condition["type"] == "Shipping" and condition["reason"] in ("Starting", "WaitingForBackup"):
        return False
    return bool(condition["status"] == _BAD_STATUS[condition["type"]])


def _is_good(condition: StoredCondition) -> bool:
    return bool(condition) and condition["status"] not in ("Unknown", _BAD_STATUS[condition["type"]])


def _describe(condition: StoredCondition) -> str:
    reason = "" if condition["reason"] == "SeeMessage" else f" ({condition['reason']})"
    return f"{condition['type']} is {condition['status']}{reason}: {condition.get('message', '')}"
