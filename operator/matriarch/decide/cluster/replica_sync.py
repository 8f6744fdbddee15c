"""Decide the next step of a requested replica synchronization. Pure.

The annotation `matriarch.dev/sync` names a replica. The controller notes the primary's LSN, makes the replica
reconnect, and waits until its replay has passed that LSN. A replica that cannot catch up is re-cloned by its own agent
(`decide/instance/replica_repair.py`), and the synchronization waits for that too.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Literal

from matriarch.postgres.lsn import format_lsn

TIMEOUT = timedelta(hours=1)
"""How long a replica may take, counted from the request or from the end of its re-clone."""


@dataclass(frozen=True, slots=True)
class Sync:
    request: str
    """The annotation's value: the replica's name, optionally followed by `@` and any text."""
    deadline: datetime
    state: Literal["running", "done", "failed"] = "running"
    message: str = ""
    primary: str | None = None
    target_lsn: int | None = None
    reconnected: bool = False

    @property
    def instance(self) -> str:
        return self.request.partition("@")[0].strip()


@dataclass(frozen=True, slots=True)
class SyncFacts:
    replicas: frozenset[str]
    """The instances that can catch up: all but the primary and delayed replicas."""
    primary: str | None
    primary_lsn: int | None
    """None while no primary serves."""
    replayed_lsn: int = 0
    streaming: bool = False
    cloning: bool = False
    detail: str = ""
    """What the replica's agent reports, such as a repair in progress."""


def advance(sync: Sync, facts: SyncFacts, now: datetime) -> Sync:
    """Return the new state. If `needs_reconnect` is true for it, the caller asks the replica to reconnect."""
    name = sync.instance
    if sync.state != "running":
        return sync
    if name not in facts.replicas:
        choices = ", ".join(sorted(facts.replicas)) or "none"
        return replace(sync, state="failed", message=f"{name} is not a replica that can catch up (valid: {choices}).")
    if facts.cloning:
        sync = replace(sync, deadline=now.replace(second=0, microsecond=0) + TIMEOUT)  # one status write a minute
    if facts.primary_lsn is not None and facts.primary != sync.primary:
        # After a failover, the old primary's LSN may not exist on the new timeline.
        sync = replace(sync, primary=facts.primary, target_lsn=facts.primary_lsn)
    if sync.target_lsn is None:
        waiting = "waiting for a primary"
    elif sync.reconnected and facts.streaming and facts.replayed_lsn >= sync.target_lsn:
        return replace(
            sync, state="done", message=f"{name} is streaming and has replayed {format_lsn(sync.target_lsn)}."
        )
    elif facts.cloning:
        waiting = "being re-cloned"
    else:
        waiting = f"catching up to {format_lsn(sync.target_lsn)}" if sync.reconnected else "reconnecting"
    detail = f": {facts.detail.rstrip('.')}" if facts.detail else ""
    if now >= sync.deadline:
        return replace(sync, state="failed", message=f"{name} is still {waiting} after an hour{detail}.")
    return replace(sync, message=f"{name} is {waiting}{detail}.")


def needs_reconnect(sync: Sync) -> bool:
    return sync.state == "running" and sync.target_lsn is not None and not sync.reconnected
