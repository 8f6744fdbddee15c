"""Tell an instance that is being started, restarted or removed from one that has failed. Pure.

Both are not ready, but only the failure belongs in the list of problems. If this mistakes a failure for planned work,
`Available` still reports a lost primary at once, and `ReplicasHealthy` a lost replica after a minute.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.decide.cluster.assessment import is_instance_ready
from matriarch.decide.cluster.facts import Instance, SavedState

START_TIMEOUT = timedelta(minutes=5)
"""An instance that has not been ready for this long is a problem, whatever took it out of service."""


def is_absence_planned(instance: Instance, memory: SavedState, now: datetime) -> bool:
    """Return whether the instance is not ready because of work that is still within its time."""
    agent = instance.agent
    if is_instance_ready(instance) or (agent is not None and agent.fault is not None):
        return False
    if agent is not None and agent.state == "cloning":
        return True  # A new replica takes as long as its data needs.

    is_rolling = memory.holding_since is not None
    pod = instance.pod
    if pod is None:
        return is_rolling or _is_recent(memory.not_ready_since or now, now)
    unready_since = pod.ready_changed or pod.created
    if not pod.ready and not _is_recent(unready_since, now):
        return False
    return is_rolling or pod.terminating or _is_recent(pod.created, now) or _has_just_switched_over(memory, now)


def _has_just_switched_over(memory: SavedState, now: datetime) -> bool:
    """The former primary restarts as a replica, and the other replicas reconnect."""
    switchover = memory.switchover
    return switchover is not None and _is_recent(switchover.finished or now, now)


def _is_recent(time: datetime | None, now: datetime) -> bool:
    return time is not None and now - time < START_TIMEOUT
