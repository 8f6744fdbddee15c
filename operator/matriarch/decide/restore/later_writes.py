"""Decide whether a store shows writes that a restore of its latest data does not contain. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.postgres.timeline import Switch, WalPosition

CONDITION = ConditionType.WRITES_NOT_RESTORED
SEEN = "matriarch.dev/restore-seen"
"""The cluster's annotation that acknowledges the condition. Its value is the name of the Restore."""


@dataclass(frozen=True, slots=True)
class Evidence:
    """A WAL file or backup in the store, which shows that WAL was written at least up to `position`."""

    name: str
    position: WalPosition
    time: datetime


def newest_after(end: WalPosition, history: Sequence[Switch], found: Iterable[Evidence]) -> Evidence | None:
    """Return the newest evidence of WAL after `end`. WAL that a failover in `history` abandoned does not count."""
    forks = {switch.parent: switch.lsn for switch in history}

    def is_later(at: WalPosition) -> bool:
        return (at.lsn if at.timeline >= end.timeline else min(at.lsn, forks.get(at.timeline, 0))) > end.lsn

    later = (write for write in found if is_later(write.position))  # Uploads finish out of order.
    return max(later, key=lambda write: (write.position.timeline, write.position.lsn, write.time), default=None)


def is_safety_backup(resource: str | None) -> bool:
    """Recognize the name of the Backup that an in-place Restore takes first."""
    return re.fullmatch(r".+-before-[0-9a-f]{10}", resource or "") is not None


def condition(message: str) -> Condition:
    return Condition(CONDITION, "True", "LaterWrites", message)


def is_acknowledged(cluster: Mapping[str, Any], restore: str | None) -> bool:
    return bool((cluster["metadata"].get("annotations") or {}).get(SEEN) == restore)


def how_to_acknowledge(restore: str | None) -> str:
    return f"After reviewing the loss, annotate the cluster with {SEEN}={restore}."
