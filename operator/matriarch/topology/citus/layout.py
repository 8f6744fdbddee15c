"""Decide which kind each table gets, and in which order tables can get it. Pure.

With `unlistedTables: coordinator`, a table gets the least restricted kind with which Citus enforces its foreign keys.
A table never returns to a less restricted kind, because a migration often drops a key only to add it again.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from matriarch.jobs.topology_spec import Topology
from matriarch.topology.citus.schema import ForeignKey, Kind, Name, Relation, sharded_tables

_HAS_ACTION = re.compile(r"\bON\s+(DELETE|UPDATE)\s+(CASCADE|SET)\b", re.IGNORECASE)


class _Graph:
    def __init__(self, keys: Iterable[ForeignKey], *, backwards: Iterable[ForeignKey] = ()) -> None:
        self._next: dict[Name, set[Name]] = defaultdict(set)
        for key in keys:
            self._next[key.table].add(key.target)
        for key in backwards:
            self._next[key.target].add(key.table)

    def reachable(self, start: Iterable[Name]) -> frozenset[Name]:
        """Return these tables, and all that the foreign keys lead to."""
        found = set(start)
        waiting = list(found)
        while waiting:
            new = self._next[waiting.pop()] - found
            found |= new
            waiting += new
        return frozenset(found)


def target_kinds(topology: Topology, relations: Sequence[Relation], keys: Sequence[ForeignKey]) -> dict[Name, Kind]:
    """Return the kind that each table should have."""
    sharded = sharded_tables(topology, relations)
    copied = {relation.name for relation in relations if relation.kind == "reference"}
    copied |= {(table.schema, table.name) for table in topology.reference_tables}
    managed = {relation.name for relation in relations if relation.kind == "managed"}
    if topology.unlisted_tables == "reference":
        copied |= {relation.name for relation in relations if relation.can_be_reference}
    else:
        unsharded_keys = [key for key in keys if key.target not in sharded and key.table not in sharded]
        copied |= {key.target for key in keys if key.table in sharded}
        # An action that starts in a managed table would change only the coordinator's copy of a reference table.
        copied |= _Graph(key for key in unsharded_keys if _HAS_ACTION.search(key.definition)).reachable(copied)
        connected = _Graph(unsharded_keys, backwards=unsharded_keys).reachable(copied | managed)
        managed |= connected & {relation.name for relation in relations if relation.can_be_sharded}

    def kind_of(name: Name) -> Kind:
        if name in sharded:
            return "sharded"
        if name in copied:
            return "reference"
        return "managed" if name in managed else "local"

    return {relation.name: kind_of(relation.name) for relation in relations}


def unmanageable_tables(topology: Topology, relations: Sequence[Relation], keys: Sequence[ForeignKey]) -> list[Name]:
    """Return the tables that Citus cannot recreate as managed ones, but can copy to the shards as they are."""
    kinds = target_kinds(topology, relations, keys)
    managed = [relation for relation in relations if kinds[relation.name] == "managed"]
    return [relation.name for relation in managed if relation.dependents and relation.can_be_reference]


def pending_tables(topology: Topology, relations: Sequence[Relation], keys: Sequence[ForeignKey]) -> dict[Name, Kind]:
    """Return the target kinds of the tables that are not yet as in the spec.

    With `unlistedTables: coordinator`, a table that stays local is pending while it has a foreign key to a sharded
    one, which must be left out.
    """
    sharded = sharded_tables(topology, relations)
    kinds = target_kinds(topology, relations, keys)
    on_shards = {relation.name for relation in relations if relation.kind == "sharded"}
    referring: set[Name] = set()
    if topology.unlisted_tables == "coordinator":
        referring = {key.table for key in keys if key.target in on_shards}

    def is_pending(relation: Relation) -> bool:
        if relation.name in sharded:
            return relation.key != sharded[relation.name].key
        loses_key = relation.kind == "local" and relation.can_be_sharded and relation.name in referring
        return loses_key or relation.kind != kinds[relation.name]

    return {relation.name: kinds[relation.name] for relation in relations if is_pending(relation)}


def linked_tables(
    pending: Mapping[Name, Kind], relations: Sequence[Relation], keys: Sequence[ForeignKey]
) -> dict[Name, Kind]:
    """Return the pending tables that foreign keys connect with distributed ones, directly or through each other."""
    with_keys = {name for key in keys for name in (key.table, key.target)}
    distributed = {relation.name for relation in relations if relation.kind != "local"}
    linked = _Graph(keys, backwards=keys).reachable(distributed & with_keys)
    return {name: kind for name, kind in pending.items() if name in linked}


def distribution_order(
    pending: Collection[Name], relations: Sequence[Relation], keys: Sequence[ForeignKey]
) -> list[list[tuple[Name, ...]]]:
    """Return the groups of tables that foreign keys connect, each as batches after which a transaction can commit.

    A local table can refer to any table, but no other kind can refer to a local one. Referenced tables therefore come
    first. A cycle is one batch, and so are the ends of a key whose table Citus already knows.
    """
    local = {relation.name for relation in relations if relation.kind == "local"}
    keys = [key for key in keys if key.table in pending and key.target in pending]
    connections = _Graph(keys, backwards=keys)
    prerequisites = _Graph(keys, backwards=(key for key in keys if key.table not in local))
    batches: dict[frozenset[Name], list[Name]] = defaultdict(list)
    for name in pending:
        batches[prerequisites.reachable([name])].append(name)
    groups: dict[frozenset[Name], list[tuple[Name, ...]]] = defaultdict(list)
    for needed in sorted(batches, key=len):  # A table needs more tables than any of its prerequisites does.
        groups[connections.reachable(needed)].append(tuple(batches[needed]))
    return list(groups.values())
