"""Compute how far an instance lags behind the primary.

A replica knows only the WAL that it has received, so one that receives nothing appears to be fully caught up. The
primary's position is therefore used while the primary is serving.
"""

from __future__ import annotations

from datetime import datetime

from matriarch.decide.cluster.facts import ClusterSnapshot, Instance


def lag_bytes(facts: ClusterSnapshot, instance: Instance) -> int | None:
    """Return the bytes of WAL that the primary has and `instance` has not replayed, or None if that is unknown."""
    holder = facts.get(facts.holder) if facts.serving and facts.holder is not None else None
    stream = facts.stream_of(instance.name)
    if instance.agent is None:
        return stream.lag_bytes if stream is not None else None
    own = max(0, instance.agent.lsn - instance.agent.replayed_lsn) if instance.agent.role == "replica" else 0
    if holder is None or holder.agent is None or holder.name == instance.name or instance.agent.role != "replica":
        return own
    if stream is not None:
        return own + (stream.lag_bytes or 0)
    return max(own, holder.agent.lsn - instance.agent.replayed_lsn)


def lag_seconds(facts: ClusterSnapshot, instance: Instance, now: datetime) -> float | None:
    """Return the age of the last transaction that `instance` replayed, if there is more to replay.

    For a replica whose replication has stalled, the result is at least the duration of the stall.
    """
    if instance.agent is None:
        return None
    since = instance.agent.starved_since
    if since is None or not lag_bytes(facts, instance):
        return instance.agent.lag_seconds
    return max(instance.agent.lag_seconds, (now - since).total_seconds())
