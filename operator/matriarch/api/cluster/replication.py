"""How the instances of a DatabaseCluster copy each other: the part `spec.replication`."""

from __future__ import annotations

from typing import Annotated, Any, ClassVar, Literal

from pydantic import Field

from matriarch.api.model import InstanceName, Model, Rule, list_map


def _chained(replication: Replication) -> bool:
    late = {d.instance for d in replication.delayed or []}
    cascading = {c.instance for c in replication.cascading or []}
    upstreams = {c.upstream for c in replication.cascading or []}
    return bool(cascading & late or upstreams & (cascading | late))


NOT_YET = ("master-master", "cluster")
"""Words of replication.mode that the schema knows and this release refuses."""


def _mode_is(mode: str) -> Any:
    return lambda replication: replication.mode == mode


REPLICATION: tuple[Rule, ...] = (
    *(
        Rule(
            cel=f"!has(self.mode) || self.mode != '{mode}'",
            message=f"replication mode {mode} is not yet supported: use primary-replica",
            field=".mode",
            broken=_mode_is(mode),
        )
        for mode in NOT_YET
    ),
    Rule(
        cel="!has(self.cascading) || self.cascading.all(c,"
        " (!has(c.upstream) || !self.cascading.exists(o, o.instance == c.upstream)) &&"
        " (!has(self.delayed) || !self.delayed.exists(d, d.instance == c.instance ||"
        " (has(c.upstream) && d.instance == c.upstream))))",
        message="a cascading replica streams from one that votes: an upstream can be neither cascading, which rules out"
        " itself, nor delayed, and a delayed replica cannot cascade; name another upstream, or none",
        field=".cascading",
        broken=_chained,
    ),
)

SYNC: tuple[Rule, ...] = (
    Rule(
        cel="!has(self.mode) || self.mode != 'async' || !(has(self.number) || has(self.durability))",
        message="sync.mode async waits for no replica: remove number and durability, or write mode: quorum",
        field=".mode",
        broken=lambda s: s.mode == "async" and (s.number is not None or s.durability is not None),
    ),
)

HEALTH: tuple[Rule, ...] = (
    Rule(
        cel="(has(self.timeoutMilliseconds) ? self.timeoutMilliseconds : 5000) <="
        " (has(self.intervalMilliseconds) ? self.intervalMilliseconds : 10000)",
        message="timeoutMilliseconds (5000 if absent) must not exceed intervalMilliseconds (10000 if absent): a look"
        " must end before the next begins",
        broken=lambda h: (h.timeout_milliseconds or 5000) > (h.interval_milliseconds or 10_000),
    ),
)


class Sync(Model):
    """How many replicas must have a commit on disk before it is acknowledged."""

    mode: Literal["quorum", "async"] | None = None
    """`quorum` if absent: a commit waits until `number` replicas have it, and no failover loses it. `async`: no commit
    waits; a failover may lose the newest writes, comes after 15 s, and the primary stops after 10 s without the API
    server. May be changed at any time."""
    number: Annotated[int, Field(ge=1, le=8)] | None = None
    """How many replicas; half of `instances`, rounded down, if absent."""
    durability: Literal["required", "preferred"] | None = None
    """`required`: with too few replicas writes wait. `preferred`: the primary goes on with those that are
    there, or alone, and says so. If absent, `required` with three or more instances that are neither delayed
    nor cascading, and `preferred` with two."""

    rules: ClassVar[tuple[Rule, ...]] = SYNC


class Priority(Model):
    """How much an instance is wanted as primary, among those that hold the same data."""

    instance: InstanceName
    """`<cluster>-N`."""
    priority: Annotated[int, Field(ge=0, le=1000)]
    """Higher wins; 100 if absent. Never outweighs data: the replica with the most data wins first."""


class Delayed(Model):
    """A replica that stays behind on purpose, to look at, or to take back, what a mistake destroyed."""

    instance: InstanceName
    """`<cluster>-N`. It is never primary, acknowledges nothing, and serves no reads of the Services."""
    delay_seconds: Annotated[int, Field(ge=1, le=604_800)]
    """How long after its commit a change is replayed; the WAL of that time must fit on the volumes."""


class Cascading(Model):
    """A replica that streams from another replica, which saves the primary the work."""

    instance: InstanceName
    """`<cluster>-N`. It is never primary and acknowledges nothing; the Services for reading lead to it."""
    upstream: InstanceName | None = None
    """The replica that it streams from, as long as that streams from the primary; one that votes if absent."""


class HealthCheck(Model):
    """How often the controller looks at each instance by itself. Failover never waits for it."""

    interval_milliseconds: Annotated[int, Field(ge=1000, le=600_000)] | None = None
    """10000 if absent."""
    timeout_milliseconds: Annotated[int, Field(ge=100, le=60_000)] | None = None
    """5000 if absent; more than 10000 counts as 10000, so that a lost node does not hold up the others."""

    rules: ClassVar[tuple[Rule, ...]] = HEALTH


class Replication(Model):
    """How instances copy each other."""

    mode: Literal["primary-replica", "master-slave", "master-master", "cluster"] | None = None
    """`primary-replica` if absent; `master-slave` is its older name."""
    sync: Sync | None = None
    priorities: Annotated[list[Priority], Field(max_length=9, json_schema_extra=list_map("instance"))] | None = None
    """Which instance is preferred as primary; all alike if absent."""
    delayed: Annotated[list[Delayed], Field(max_length=8, json_schema_extra=list_map("instance"))] | None = None
    """Which replicas stay behind; none if absent."""
    cascading: Annotated[list[Cascading], Field(max_length=7, json_schema_extra=list_map("instance"))] | None = None
    """Which replicas stream from another replica; none if absent: all stream from the primary."""
    health_check: HealthCheck | None = None
    sync_interval_milliseconds: Annotated[int, Field(ge=1000, le=3_600_000)] | None = None
    """How often each replica's progress is checked and reported; 30000 if absent. PostgreSQL streams all the time."""
    reads: Literal["strict", "bounded"] | None = None
    """`strict` (if absent): a deposed primary answers no read after a newer one acknowledged a write. `bounded`: such
    reads may be at most two seconds old, and a failover ends sooner."""

    rules: ClassVar[tuple[Rule, ...]] = REPLICATION
