"""The description of a multi-primary or sharded cluster, for its engine. It has no secrets.

Jobs receive it in their task, so the field names are JSON keys.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

from matriarch.common.records import Record

EngineName: TypeAlias = Literal["pglogical", "citus", "fdw"]
Role: TypeAlias = Literal["writer", "coordinator", "shard"]


class Member(Record, kw_only=True):
    """One writer, coordinator or shard: an ordinary cluster with its own failover."""

    name: str  # w1, co, s2
    role: Role
    host: str  # its write Service, which follows failovers
    port: int = 5432
    ready: bool = True  # all instances run with the current settings; false also during a failover
    leaving: bool = False  # the spec no longer has it


class Table(Record, kw_only=True):
    """The settings of one table. The first three options are for sharding, and the others for writers."""

    schema: str = "public"
    name: str
    key: str | None = None
    unenforced: bool = False
    unenforced_keys: tuple[str, ...] = ()
    home_writer: str | None = None
    random_keys: bool = False

    @property
    def may_lose_keys(self) -> bool:
        return self.unenforced or bool(self.unenforced_keys)

    def may_lose(self, key_name: str) -> bool:
        return self.unenforced or key_name in self.unenforced_keys


class Topology(Record, kw_only=True):
    engine: EngineName
    database: str
    owner: str
    members: tuple[Member, ...]  # in order; the coordinator comes first
    tables: tuple[Table, ...] = ()
    buckets: int = 12
    # The file in a member's Pod that verifies the other members. Every cluster has its own CA, so with `verify-full` a
    # restored copy cannot connect to the members of its original.
    ca_file: str = "/run/matriarch/tls/server-ca.crt"
    # The home of every table that needs one and has no setting in `tables`.
    home_writer: str | None = None
    # The first member has an ordinary cluster's data, and there are no clients yet. A sharding engine connects the
    # members as usual, but leaves the tables to `ShardingConversion.distribute_existing` and does not report them.
    converting: bool = False
    # Where Citus keeps the tables that are not in `tables`, and which of them it copies to the shards in any case.
    unlisted_tables: Literal["reference", "coordinator"] = "reference"
    reference_tables: tuple[Table, ...] = ()

    def member(self, name: str) -> Member:
        return next(member for member in self.members if member.name == name)


class ConvertTask(Record, kw_only=True):
    """Finish the conversion of an ordinary cluster's data, once the members are connected."""

    topology: Topology
