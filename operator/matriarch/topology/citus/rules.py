"""Find everything that keeps Citus from distributing tables as the spec asks. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from matriarch.common.errors import Refused
from matriarch.jobs.topology_spec import Table, Topology
from matriarch.topology.citus.hints import ALLOW_TRIGGERS, TRIGGER_PARAMETER
from matriarch.topology.citus.schema import (
    ForeignKey,
    Kind,
    Name,
    Relation,
    crosses_shards,
    label,
    qualified_key_name,
    sharded_tables,
)
from matriarch.topology.engine import Obstacle

NOT_SHARDABLE = "TableNotShardable"

_OVERWRITES_COLUMNS = re.compile(r"\bON\s+(DELETE|UPDATE)\s+SET\s+(NULL|DEFAULT)\b", re.IGNORECASE)


def find_obstacles(
    topology: Topology, relations: Sequence[Relation], foreign_keys: Sequence[ForeignKey], tables: Mapping[Name, Kind]
) -> list[Obstacle]:
    """Return the obstacles to giving `tables` their kinds."""
    sharded = sharded_tables(topology, relations)
    by_name = {relation.name: relation for relation in relations}
    found = [each for name in tables for each in _table_obstacles(by_name[name], tables[name], sharded.get(name))]
    for key in foreign_keys:
        if key.table in tables or key.target in tables:
            found += foreign_key_obstacles(key, sharded, by_name, tables)
    return found


def coordinator_key_obstacles(
    topology: Topology, relations: Sequence[Relation], foreign_keys: Sequence[ForeignKey], pending: Collection[Name]
) -> Iterator[Obstacle]:
    """Judge the foreign keys from tables that stay on the coordinator to those that are distributed already."""
    sharded = sharded_tables(topology, relations)
    settled = {r.name: r for r in relations if r.name not in pending}
    for key in foreign_keys:
        source = settled.get(key.table)
        target = settled.get(key.target)
        if source and target and source.kind == "local" and target.kind != "local":
            yield from foreign_key_obstacles(key, sharded, settled)


def _table_obstacles(relation: Relation, kind: Kind, table: Table | None) -> Iterator[Obstacle]:
    shown = label(relation.name)
    if relation.kind == "sharded":
        yield Obstacle(f"Table {shown} is sharded by {relation.key}, which cannot change. Set that as its key.")
        return
    if kind == "local":
        return
    if relation.kind != "reference":
        yield from _code_obstacles(relation, kind)
    is_rebuilt = kind == "managed" or (kind == "sharded" and relation.kind != "local")
    if is_rebuilt and relation.dependents:
        yield Obstacle(
            f"Citus must recreate table {shown}, which would break {', '.join(relation.dependents)}. Drop that, and "
            "create it again once `citus_tables` shows the change."
        )
    if kind == "reference" and not relation.can_be_reference:
        yield Obstacle(
            f"Table {shown} cannot be copied to the shards: it has partitions, inheritance or another owner. Remove "
            "it from `referenceTables`, and drop the foreign keys that lead to it from sharded tables."
        )
    if table is None:
        return
    if not relation.can_be_sharded:
        yield Obstacle(f"Table {shown} has inheritance, nested partitions or another owner. Remove it from `tables`.")
    elif table.key not in relation.columns:
        yield Obstacle(f"Table {shown} has no column {table.key}. Correct its key in spec.replication.sharded.tables.")
    elif table.key in relation.unhashable:
        yield Obstacle(f"The key {table.key} of table {shown} is generated, or cannot be hashed. Choose another.")
    else:
        yield from _unique_key_obstacles(relation, table)


def _unique_key_obstacles(relation: Relation, table: Table) -> Iterator[Obstacle]:
    # If the shard key is unique by itself, adding it would make any other key meaningless.
    has_row_per_tenant = any(list(columns) == [table.key] for columns in relation.unique_keys.values())
    fix = "Do not shard the table" if has_row_per_tenant else f"Add {table.key} to it"
    for name, columns in relation.unique_keys.items():
        if table.key not in columns and not table.may_lose(name):
            message = (
                f"The unique key ({', '.join(columns) or 'an expression'}) of table {label(relation.name)} cannot be "
                f"enforced across shards. {fix}, or add {name} to the table's `unenforcedKeys`."
            )
            yield Obstacle(message, unenforced=relation.name, key_name=name)


def _code_obstacles(relation: Relation, kind: Kind) -> Iterator[Obstacle]:
    shown = label(relation.name)
    if relation.triggers and kind != "managed":
        message = f"The {kind} table {shown} has the trigger {' and '.join(relation.triggers)}. {ALLOW_TRIGGERS}."
        yield Obstacle(message, parameter=TRIGGER_PARAMETER)
    for policy in relation.subquery_policies:
        yield Obstacle(
            f"The policy {policy} of table {shown} has a subquery, which Citus refuses. Compare a column of the row "
            "with a setting instead."
        )


def foreign_key_obstacles(
    key: ForeignKey, sharded: Mapping[Name, Table], relations: Mapping[Name, Relation], pending: Collection[Name] = ()
) -> Iterator[Obstacle]:
    subject = f"The foreign key {key.name} from {label(key.table)} to {label(key.target)}"
    source = sharded.get(key.table)
    target = sharded.get(key.target)
    ends = [relations[name] for name in (key.table, key.target) if name in relations]
    unchanged = [r for r in ends if r.name not in sharded and r.name not in pending]
    if target is not None and crosses_shards(key, sharded):
        table = source or target
        name = key.name if source else qualified_key_name(key.table, key.name)
        if not table.may_lose(name):
            fix = "Add the shard key to it" if source else f"Shard both tables by one tenant, or unlist {target.name}"
            message = (
                f"{subject} crosses shards. {fix}. With {name} in the `unenforcedKeys` of {table.name}, it is "
                "neither checked nor cascaded."
            )
            yield Obstacle(
                message, unenforced=(table.schema, table.name), foreign_key=(key.table, key.name), key_name=name
            )
    elif staying := [r for r in unchanged if r.kind == "local" and not r.can_be_reference]:
        yield Obstacle(
            f"{subject} cannot be enforced, because {label(staying[0].name)} stays on the coordinator: it has "
            "partitions, inheritance or another owner. Shard it, or drop the foreign key."
        )
    elif source is not None and source.key in key.columns and _OVERWRITES_COLUMNS.search(key.definition):
        message = f"{subject} includes the shard key {source.key}, so Citus refuses SET. Make it CASCADE or RESTRICT."
        yield Obstacle(message, foreign_key=(key.table, key.name))
    elif source and target and len({r.columns.get(sharded[r.name].key or "") for r in ends}) > 1:
        yield Obstacle(f"{subject} joins shard keys of different types. Give both the same type.")


def keys_to_accept(obstacles: Sequence[Obstacle]) -> dict[Name, list[str]]:
    """Return the entries of each table's `unenforcedKeys` that would remove obstacles."""
    names: dict[Name, list[str]] = {}
    for obstacle in obstacles:
        if obstacle.unenforced and obstacle.key_name:
            names.setdefault(obstacle.unenforced, []).append(obstacle.key_name)
    return names


def refusal(obstacles: Sequence[Obstacle]) -> Refused:
    """Return one error for all obstacles. A status is short, so many lost keys are summarized."""
    messages = [obstacle.message for obstacle in obstacles]
    lost = keys_to_accept(obstacles)
    if (count := sum(map(len, lost.values()))) > 3:
        lists = "; ".join(f"{label(table)}: [{', '.join(names)}]" for table, names in sorted(lost.items()))
        summary = (
            f"{count} unique or foreign keys cannot be enforced across shards. Add the shard key to them in a new "
            "migration (`matriarch topology plan` prints it for foreign keys), or add them to the `unenforcedKeys` of "
            f"{lists}."
        )
        messages = [*(obstacle.message for obstacle in obstacles if not obstacle.unenforced), summary]
    return Refused(" ".join(messages), reason=NOT_SHARDABLE)
