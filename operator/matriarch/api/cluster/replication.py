"""Replication settings: `spec.replication` of a DatabaseCluster."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.cluster.topology import MultiPrimary, Sharded
from matriarch.api.model import InstanceName, Model, Rule, list_map


def _chained(replication: Replication) -> bool:
    late = {d.instance for d in replication.delayed or []}
    cascading = {c.instance for c in replication.cascading or []}
    upstreams = {c.upstream for c in replication.cascading or []}
    return bool(cascading & late or upstreams & (cascading | late))


REPLICATION: tuple[Rule, ...] = (
    Rule(
        cel="!has(self.cascading) || self.cascading.all(c,"
        " (!has(c.upstream) || !self.cascading.exists(o, o.instance == c.upstream)) &&"
        " (!has(self.delayed) || !self.delayed.exists(d, d.instance == c.instance ||"
        " (has(c.upstream) && d.instance == c.upstream))))",
        message="a cascading replica must stream from a voter: its upstream cannot be itself, another cascading "
        "replica or a delayed one, and a delayed replica cannot cascade; name another upstream, or none",
        field=".cascading",
        broken=_chained,
    ),
)

SYNC: tuple[Rule, ...] = (
    Rule(
        cel="!has(self.mode) || self.mode != 'async' || !(has(self.number) || has(self.durability))",
        message="sync.mode async waits for no replica: remove number and durability, or set mode: quorum",
        field=".mode",
        broken=lambda s: s.mode == "async" and (s.number is not None or s.durability is not None),
    ),
)

HEALTH: tuple[Rule, ...] = (
    Rule(
        cel="(has(self.timeoutMilliseconds) ? self.timeoutMilliseconds : 5000) <="
        " (has(self.intervalMilliseconds) ? self.intervalMilliseconds : 10000)",
        message="timeoutMilliseconds (default 5000) must not exceed intervalMilliseconds (default 10000): a probe "
        "must end before the next begins",
        broken=lambda h: (h.timeout_milliseconds or 5000) > (h.interval_milliseconds or 10_000),
    ),
)


class Sync(Model):
    """How many replicas must have a commit on disk before it is acknowledged."""

    mode: Literal["quorum", "async"] | None = None
    """`quorum` (default): commits wait for `number` replicas and survive failover. `async`: commits do not wait,
    failover starts after 15 s and can lose recent writes, and the primary stops after 10 s without the API server. Can
    be changed at any time.
    """
    number: Annotated[int, Field(ge=1, le=8)] | None = None
    """Replicas to wait for. Defaults to half of `instances`, rounded down."""
    durability: Literal["required", "preferred"] | None = None
    """With too few replicas, `required` blocks writes; `preferred` continues with fewer or none and reports it.
    Defaults to `required` with three or more instances that are neither delayed nor cascading, and to `preferred` with
    two.
    """

    rules: ClassVar[tuple[Rule, ...]] = SYNC


class Priority(Model):
    """Election priority among instances that have the same data."""

    instance: InstanceName
    """`<cluster>-N`."""
    priority: Annotated[int, Field(ge=0, le=1000)]
    """Higher wins. Defaults to 100. A replica with more data always wins first."""


class Delayed(Model):
    """A replica that lags on purpose, to inspect or recover data after a mistake."""

    instance: InstanceName
    """`<cluster>-N`. It is never primary, acknowledges no commits and is in no read Service."""
    delay_seconds: Annotated[int, Field(ge=1, le=604_800)]
    """Replay delay after each commit. The volumes must fit the WAL of this period."""


class Cascading(Model):
    """A replica that streams from another replica to offload the primary."""

    instance: InstanceName
    """`<cluster>-N`. It is never primary and acknowledges no commits, but is in the read Services."""
    upstream: InstanceName | None = None
    """The replica to stream from, while that streams from the primary. Defaults to a voter."""


class HealthCheck(Model):
    """How often the controller polls each instance. Failover does not depend on it."""

    interval_milliseconds: Annotated[int, Field(ge=1000, le=600_000)] | None = None
    """Defaults to 10000."""
    timeout_milliseconds: Annotated[int, Field(ge=100, le=60_000)] | None = None
    """Defaults to 5000. Capped at 10000, so that a lost node does not delay other checks."""

    rules: ClassVar[tuple[Rule, ...]] = HEALTH


class Replication(Model):
    """Replication settings."""

    mode: Literal["primary-replica", "multi-primary", "sharded", "master-slave", "master-master", "cluster"] | None = (
        None
    )
    """Defaults to `primary-replica`. The last three are older names of the first three. Immutable."""
    multi_primary: MultiPrimary | None = None
    sharded: Sharded | None = None
    sync: Sync | None = None
    priorities: Annotated[list[Priority], Field(max_length=9, json_schema_extra=list_map("instance"))] | None = None
    """Election priorities. All are equal by default."""
    delayed: Annotated[list[Delayed], Field(max_length=8, json_schema_extra=list_map("instance"))] | None = None
    """Delayed replicas. None by default."""
    cascading: Annotated[list[Cascading], Field(max_length=7, json_schema_extra=list_map("instance"))] | None = None
    """Cascading replicas. By default, all replicas stream from the primary."""
    replica_cluster_wal_hours: Annotated[int, Field(ge=0, le=8760)] | None = None
    """How long this cluster keeps WAL for a disconnected replica cluster, up to `max_slot_wal_keep_size`. Defaults
    to 0, which keeps only `wal_keep_size`.
    """
    health_check: HealthCheck | None = None
    sync_interval_milliseconds: Annotated[int, Field(ge=1000, le=3_600_000)] | None = None
    """How often replica progress is checked and reported. Defaults to 30000. Streaming is continuous.

    If unset, an operator with over 100 clusters reports less often while the replicas keep up.
    """
    reads: Literal["strict", "bounded"] | None = None
    """`strict` (default): an old primary serves no reads once a new one has acknowledged a write. `bounded`: reads can
    be up to two seconds stale, but failover is faster.
    """

    rules: ClassVar[tuple[Rule, ...]] = REPLICATION
