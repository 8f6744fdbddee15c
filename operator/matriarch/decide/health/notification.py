"""Decide when a failure of a continuous backup is worth a notification. Pure."""

from __future__ import annotations

from matriarch.decide.backup.recovery_point import UNREADABLE
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.health.rules import rule_for

GRACE_SECONDS = 60.0  # A restart of the database, or a short outage of the store, loses nothing.
_WITHOUT_GRACE = ("WalGap", UNREADABLE)
"""These faults are in the store. A new base backup may end the failure within seconds, but not explain it."""


def is_notification_due(reason: str, failing_seconds: float) -> bool:
    rule = rule_for(ConditionType.SHIPPING, "False", reason)
    if rule is None or rule.severity != "critical":
        return False
    return reason in _WITHOUT_GRACE or failing_seconds >= GRACE_SECONDS
