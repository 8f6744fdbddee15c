"""Decide how tables get the kind that `layout.py` gives them, and what happens to their foreign keys. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.postgres.sql import literal, quote
from matriarch.topology.citus.unenforced import placeholder_sql

Name: TypeAlias = tuple[str, str]  # schema and table
# Citus does not know a `local` table. It knows a `managed` one, whose rows are also only on the coordinator.
Kind: TypeAlias = Literal["local", "managed", "reference", "sharded"]

_UPDATE_CASCADE = re.compile(r"\bON\s+UPDATE\s+CASCADE\b", re.IGNORECASE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Relation:
    """A table on the coordinator."""

    name: Name
    kind: Kind = "local"
    key: str | None = None
    columns: Mapping[str, str] = field(default_factory=dict)  # with their types
    unhashable: tuple[str, ...] = ()  # the columns that cannot be a shard key
    unique_keys: Mapping[str, Sequence[str]] = field(default_factory=dict)  # by name, including exclusion constraints
    serials: tuple[tuple[str, str], ...] = ()  # the type and the sequence of each serial column
    is_partitioned: bool = False
    can_be_reference: bool = True  # false with partitions or inheritance, or if another role owns it
    can_be_sharded: bool = True  # the same, but one level of partitions is allowed
    triggers: tuple[str, ...] = ()  # those that Citus refuses on the shards
    subquery_policies: tuple[str, ...] = ()
    dependents: tuple[str, ...] = ()  # objects that would not follow if Citus replaced the table


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignKey:
    name: str
    table: Name
    columns: tuple[str, ...]
    target: Name
    target_columns: tuple[str, ...]  # empty for the target's primary key
    definition: str
    partition: Name | None = None  # if only this partition of `table` has the key


@dataclass(frozen=True, slots=True)
class Rebuild:
    """A statement with which Citus replaces a table. See `rebuild.py`."""

    table: Name
    sql: str


def label(name: Name) -> str:
    return name[1] if name[0] == "public" else ".".join(name)


def qualified_key_name(table: Name, key_name: str) -> str:
    """Return how `unenforcedKeys` names another table's key. The names of constraints are unique only in a table."""
    return f"{label(table)}.{key_name}"


def sharded_tables(topology: Topology, relations: Sequence[Relation]) -> dict[Name, Table]:
    """Return the declared tables, and those that are sharded although the spec does not list them."""
    found = {r.name: Table(schema=r.name[0], name=r.name[1], key=r.key) for r in relations if r.kind == "sharded"}
    return found | {(table.schema, table.name): table for table in topology.tables}


def plan_statements(
    topology: Topology, relations: Sequence[Relation], foreign_keys: Sequence[ForeignKey], tables: Mapping[Name, Kind]
) -> dict[str, Sequence[str | Rebuild]]:
    """Return the statements that give `tables` their kinds in one transaction, by progress message.

    Foreign keys are dropped first and added last, so that the order of the tables does not matter.
    """
    sharded = sharded_tables(topology, relations)
    chosen = [r for r in relations if tables.get(r.name, "local") != "local"]
    affected = [key for key in foreign_keys if key.table in tables or key.target in tables]
    drops = [_drop_foreign_key(key) for key in affected]
    sequences = [statement for relation in chosen for statement in _copy_sequences(relation)]
    parts: dict[str, Sequence[str | Rebuild]] = {"Preparing the tables.": drops + sequences}
    for number, relation in enumerate(chosen, 1):
        message = f"Distributing {label(relation.name)}, table {number} of {len(chosen)}."
        parts[message] = _convert(relation, tables[relation.name], sharded.get(relation.name), topology.buckets)
    # With each new constraint, Citus checks the table's unique keys again.
    allow_keys = f"SET LOCAL citus.allow_unsafe_constraints = {any(t.may_lose_keys for t in sharded.values())}"
    added = [key for key in affected if not crosses_shards(key, sharded) or gets_placeholder(key, topology, relations)]
    parts["Checking foreign keys."] = [allow_keys, *(_add_foreign_key(key, sharded) for key in added)]
    return parts


def gets_placeholder(key: ForeignKey, topology: Topology, relations: Sequence[Relation]) -> bool:
    """Return whether a check constraint records that this key is left out. See `unenforced.py`.

    ATTACH PARTITION requires the parent's check constraints, which applications on the older layout do not expect.
    """
    if topology.unlisted_tables == "coordinator" or key.partition:
        return True
    return not any(relation.is_partitioned for relation in relations if relation.name == key.table)


def _drop_foreign_key(key: ForeignKey) -> str:
    """The key may have been left out already, when the table at its other end was distributed."""
    table = key.partition or key.table
    return f"ALTER TABLE {quote(*table)} DROP CONSTRAINT IF EXISTS {quote(key.name)}"


def _add_foreign_key(key: ForeignKey, sharded: Mapping[Name, Table]) -> str:
    table = key.partition or key.table
    if definition := adapt_foreign_key(key, sharded):
        return f"ALTER TABLE {quote(*table)} ADD CONSTRAINT {quote(key.name)} {definition}"
    return placeholder_sql(table=table, name=key.name, columns=key.columns, target=key.target)


def _copy_sequences(relation: Relation) -> list[str]:
    """Create a table's sequences on the shards beforehand, through a table that exists only for that.

    Citus 13 cannot do it together with a table that uses a type from the same transaction, such as a new enum.
    """
    if not relation.serials:
        return []
    helper = quote(relation.name[0], "matriarch_sequences")
    columns = (f"c{n} {kind} DEFAULT nextval({literal(name)})" for n, (kind, name) in enumerate(relation.serials))
    return [
        f"CREATE TABLE {helper} ({', '.join(columns)})",
        f"SELECT pg_catalog.create_reference_table({literal(helper)})",
        f"DROP TABLE {helper}",
    ]


def _convert(relation: Relation, kind: Kind, table: Table | None, buckets: int) -> list[str | Rebuild]:
    name = literal(quote(*relation.name))
    if kind == "managed":
        return [Rebuild(relation.name, f"SELECT pg_catalog.citus_add_local_table_to_metadata({name})")]
    free_space = f"SELECT pg_catalog.truncate_local_data_after_distributing_table({name})"
    if table is None:
        return [f"SELECT pg_catalog.create_reference_table({name})", free_space]
    undistribute = Rebuild(relation.name, f"SELECT pg_catalog.undistribute_table({name})")
    return [
        *([] if relation.kind == "local" else [undistribute]),
        f"SET LOCAL citus.allow_unsafe_constraints = {table.may_lose_keys}",
        f"SELECT pg_catalog.create_distributed_table({name}, {literal(table.key or '')}, shard_count := {buckets})",
        free_space,
    ]


def crosses_shards(key: ForeignKey, sharded: Mapping[Name, Table]) -> bool:
    source = sharded.get(key.table)
    target = sharded.get(key.target)
    if target is None:
        return False
    pairs = list(zip(key.columns, key.target_columns or [target.key] * len(key.columns), strict=False))
    return source is None or (source.key, target.key) not in pairs


def adapt_foreign_key(key: ForeignKey, sharded: Mapping[Name, Table]) -> str | None:
    """Return the definition that Citus accepts, or None for a key across shards, which `rules.py` must have allowed.

    A shard key can never be updated, so `ON UPDATE CASCADE` on it becomes `NO ACTION`. Prisma writes it on every key.
    """
    if crosses_shards(key, sharded):
        return None
    has_shard_key = key.table in sharded and sharded[key.table].key in key.columns
    return _UPDATE_CASCADE.sub("ON UPDATE NO ACTION", key.definition) if has_shard_key else key.definition
