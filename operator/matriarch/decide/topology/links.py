"""Track since when the links between writers have kept a restore of one writer from having all writes. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from matriarch.decide.backup.recovery_point import MAX_LINK_LAG
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import parse_time, rfc3339

Status = Mapping[str, Any]

_REPORTED_AFTER = timedelta(seconds=30)  # A writer's failover or restart also interrupts its links.


def next_link_times(previous: Status, links: Sequence[Status], stored_until: str | None, now: datetime) -> Status:
    """Return `linksBehindSince` and `linksCurrentSince`, given the previous `status.topology`.

    Links that have caught up protect nothing until `stored_until`, the end of what every writer has stored, passes
    that time.
    """
    behind_since = previous.get("linksBehindSince")
    if not all(map(_is_current, links)):
        lag = timedelta(milliseconds=max(link.get("lagMilliseconds", 0) for link in links))
        return {"linksBehindSince": behind_since or rfc3339(now - max(lag, MAX_LINK_LAG))}
    if behind_since is None:
        return {}
    current_since = previous.get("linksCurrentSince") or rfc3339(now)
    if stored_until is not None and stored_until >= current_since:
        return {}
    return {"linksBehindSince": behind_since, "linksCurrentSince": current_since}


def _is_current(link: Status) -> bool:
    return bool(link["up"]) and timedelta(milliseconds=link.get("lagMilliseconds", 0)) < MAX_LINK_LAG


def link_condition(topology: Status, now: datetime) -> Condition | None:
    """The links are the replication of a multi-primary cluster."""
    if not (links := topology.get("links")):
        return None
    down = [f"{link['source']} to {link['target']}" for link in links if not link["up"]]
    since = parse_time(topology.get("linksBehindSince"))
    if not down:
        return Condition(ConditionType.REPLICAS_HEALTHY, "True", "LinksUp", f"All {len(links)} links are up.")
    message = f"These links are down, so the recovery point has stopped: {', '.join(down)}."
    is_lasting = since is not None and now - since >= MAX_LINK_LAG + _REPORTED_AFTER
    return Condition(ConditionType.REPLICAS_HEALTHY, "False" if is_lasting else "Unknown", "LinkDown", message)
