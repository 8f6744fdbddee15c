"""The settings and the status of a multi-primary or sharded DatabaseCluster."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import Field

from matriarch.api.model import LIST_ATOMIC, Int64, Model, Time, list_map

MODES: Mapping[str, str] = {
    "multi-primary": "multi-primary",
    "master-master": "multi-primary",
    "sharded": "sharded",
    "cluster": "sharded",
}
"""The values of `replication.mode` that give a cluster members, each with its usual name."""


def has_members(cluster: Mapping[str, Any]) -> bool:
    """Return whether a stored DatabaseCluster is multi-primary or sharded."""
    return (cluster["spec"].get("replication") or {}).get("mode") in MODES


Identifier = Annotated[str, Field(min_length=1, max_length=63)]
KeyName = Annotated[str, Field(min_length=1, max_length=191)]
TableName = Annotated[str, Field(max_length=127, pattern=r"^[^.]+(\..+)?$")]
Text = Annotated[str, Field(max_length=1024)]
WriterName = Annotated[str, Field(max_length=2, pattern=r"^w[1-3]$")]


class ReplicatedTable(Model):
    """How a table with a second unique key avoids conflicts. Other tables need no entry."""

    name: Identifier
    """The table, as PostgreSQL spells it."""
    schema_name: Identifier | None = None
    """Defaults to `public`."""
    home_writer: WriterName | None = None
    """The only writer that may change the table, such as `w1`."""
    unique_keys: Literal["random"] | None = None
    """`random`: two writers never choose the same value, as with tokens and UUIDs."""


class MultiPrimary(Model):
    """Settings of mode `multi-primary`."""

    writers: Annotated[int, Field(ge=2, le=3)] | None = None
    """Defaults to 2. Each writer is a cluster `<name>-wN` with `instances` instances."""
    home_writer: WriterName | None = None
    """The only writer that may change tables with a second unique key, unless `tables` has a setting for them. The
    Service `<name>-home` leads to it. A change moves the home without a conflict.
    """
    conflict_resolution: Literal["last-write-wins"] | None = None
    """The newest version of a row replaces the whole row. This is the default."""
    tables: Annotated[list[ReplicatedTable], Field(max_length=500, json_schema_extra=LIST_ATOMIC)] | None = None
    """Settings of single tables. All tables are replicated."""
    compare_schedule: Annotated[str, Field(max_length=100)] | None = None
    """When the writers' rows are compared, as a cron expression in UTC, or `never`. Defaults to `0 3 * * *`."""


class ShardedTable(Model):
    """A table whose rows are spread over the shards."""

    name: Identifier
    """The table, as PostgreSQL spells it."""
    schema_name: Identifier | None = None
    """Defaults to `public`."""
    key: Identifier
    """The column whose hash selects the shard. Rows with equal keys share a shard, across tables."""
    unenforced: bool | None = None
    """Accepts that unique keys without `key`, and foreign keys to other shards, are not enforced across shards.
    This includes future keys, so prefer `unenforcedKeys` on Citus.
    """
    unenforced_keys: Annotated[list[KeyName], Field(max_length=200, json_schema_extra=LIST_ATOMIC)] | None = None
    """Engine `citus`: the only keys that need not be enforced across shards, by the name of their constraint or index.
    A foreign key from an unsharded table to this one is `TABLE.NAME`. A Migration that would lose another key stops.
    """


class Sharded(Model):
    """Settings of mode `sharded`."""

    engine: Literal["citus", "fdw"] | None = None
    """Defaults to `citus`, which needs an image that has it. Fixed once chosen."""
    shards: Annotated[int, Field(ge=1, le=32)] | None = None
    """Defaults to 2. Each shard is a cluster `<name>-sN`. A change moves data online."""
    buckets: Annotated[int, Field(ge=1, le=128)] | None = None
    """The number of parts into which each table is split, and the most shards. Defaults to 12. Immutable."""
    tables: Annotated[list[ShardedTable], Field(max_length=200, json_schema_extra=LIST_ATOMIC)] | None = None
    """The sharded tables."""
    unlisted_tables: Literal["reference", "coordinator"] | None = None
    """Engine `citus`: `coordinator` keeps all other tables there, except those that sharded tables refer to.
    `reference`, the default, copies them to every shard, where each takes one writer at a time. Immutable.
    """
    reference_tables: Annotated[list[TableName], Field(max_length=200, json_schema_extra=LIST_ATOMIC)] | None = None
    """Engine `citus`: further tables to copy to every shard, for fast joins. Each is `TABLE` or `SCHEMA.TABLE`."""
    serializable: bool | None = None
    """Engine `fdw`: clients use SERIALIZABLE, so that a lock protects the check after it. Defaults to true for clusters
    created by 0.4.0 or later.
    """


class ConversionTarget(Model):
    """Converts an ordinary cluster's backup. `matriarch topology plan` prints these settings."""

    mode: Literal["multi-primary", "sharded"]
    """The mode of the new cluster."""
    multi_primary: MultiPrimary | None = None
    sharded: Sharded | None = None


class MemberStatus(Model):
    """One writer, coordinator or shard."""

    name: Annotated[str, Field(max_length=8)]
    """Such as `w1`, `co` or `s2`."""
    cluster: str
    """Its DatabaseCluster."""
    role: Annotated[str, Field(max_length=16)]
    """writer, coordinator or shard."""
    state: Annotated[str, Field(max_length=16)]
    """Joining, Active or Leaving."""
    ready: bool
    primary: str | None = None
    buckets: int | None = None
    """How many buckets a shard holds."""
    conflicts: Int64 | None = None
    """Conflicts that a writer has resolved."""
    clock_skew_milliseconds: Int64 | None = None
    """How far a writer's clock is ahead of the first writer's."""


class LinkStatus(Model):
    """Replication from one writer to another."""

    source: str
    target: str
    up: bool
    lag_bytes: Int64 | None = None
    lag_milliseconds: Int64 | None = None


class OperationStatus(Model):
    """The operation in progress. Only one runs at a time."""

    type: Annotated[str, Field(max_length=16)]
    """join, leave, rebalance, migrate, backup or repair."""
    subject: Annotated[str, Field(max_length=300)] | None = None
    """The member or the resource that it concerns."""
    started_at: Time | None = None
    message: Text | None = None


class TopologyStatus(Model):
    """The members of a multi-primary or sharded cluster."""

    mode: Annotated[str, Field(max_length=16)]
    """multi-primary or sharded."""
    engine: Annotated[str, Field(max_length=16)] | None = None
    """pglogical, citus or fdw."""
    home_writer: Annotated[str, Field(max_length=8)] | None = None
    """The writer that is the home now. It differs from the spec until a move has finished."""
    members: Annotated[list[MemberStatus], Field(max_length=33, json_schema_extra=list_map("name"))] | None = None
    links: Annotated[list[LinkStatus], Field(max_length=6, json_schema_extra=LIST_ATOMIC)] | None = None
    links_behind_since: Time | None = None
    """Since when a link has been down or late. A restore reads one writer, so the recovery point stops here."""
    links_current_since: Time | None = None
    """When all links had caught up again. Both times are removed once every writer has stored its data until then."""
    archived_until: Time | None = None
    """The end of the writers' most recent WAL archive."""
    operation: OperationStatus | None = None


class ComparisonRun(Model):
    """The newest comparison or repair."""

    type: Annotated[str, Field(max_length=16)]
    """compare or repair."""
    request: Annotated[str, Field(max_length=100)]
    """The value of the annotation that requested it, or its scheduled time."""
    source: Annotated[str, Field(max_length=100)] | None = None
    """The writer whose rows a repair keeps."""
    phase: Annotated[str, Field(max_length=16)]
    """Waiting, BackingUp, Running, Complete or Failed."""
    reason: Annotated[str, Field(max_length=64)] | None = None
    message: Text | None = None
    started_at: Time
    finished_at: Time | None = None
    backups: Annotated[list[str], Field(max_length=3, json_schema_extra=LIST_ATOMIC)] | None = None
    """The writers' Backups from before a repair."""
    job: str | None = None
    active_at: Time | None = None
    """When a repair's Pod was last seen running, to the minute."""


class ComparisonFinding(Model):
    """Rows of one table that need attention."""

    table: Annotated[str, Field(max_length=127)]
    type: Annotated[str, Field(max_length=16)]
    """Different, Missing, Orphaned, or Definition if the table itself differs."""
    rows: Int64
    writer: Annotated[str, Field(max_length=8)] | None = None
    """The writer that lacks the rows, or has the orphans."""
    constraint: Identifier | None = None
    """The foreign key that the orphans violate."""


class ComparisonResult(Model):
    """The result of the last comparison that finished."""

    compared_at: Time
    tables: int
    divergent_tables: int
    divergent_rows: Int64
    orphaned_rows: Int64
    findings: Annotated[list[ComparisonFinding], Field(max_length=10, json_schema_extra=LIST_ATOMIC)] | None = None
    """The first ten. The Job's log has all."""


class ComparisonStatus(Model):
    """Whether the writers of a multi-primary cluster have the same rows."""

    run: ComparisonRun | None = None
    result: ComparisonResult | None = None
    last_scheduled_at: Time | None = None
