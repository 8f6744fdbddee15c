"""Decide whether a target can take all data of a source, and where its sequences continue. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from matriarch.move.target import TargetTable
from matriarch.topology.export.catalog import Catalog


def obstacles(sources: Sequence[Catalog], target: Catalog) -> Iterator[str]:
    """`sources` are all writers of a multi-primary cluster, or the one coordinator."""
    identities = {source.identity for source in sources}
    if target.identity in identities or target.is_sharded or target.writers > 1:
        yield "The target must be a new, ordinary cluster."
    if (writers := max(source.writers for source in sources)) > len(identities):
        yield f"The source has {writers} writers, which may differ. Give each writer's own URL with --from."
    if any(each.is_standby for each in (*sources, target)):
        yield "A URL leads to a replica. Use the write Services."
    if not target.tables:
        yield "The target has no tables. Deploy the application's migrations there first."
        return
    for source in sources:
        if source.large_objects:
            yield "The source has large objects, which are not copied. Store them in a bytea column first."
        for name in sorted(source.tables.keys() | target.tables.keys()):
            yield from _differences(name, source.tables.get(name), target.tables.get(name))
        used = {column.sequence for table in source.tables.values() for column in table.columns}
        for name in sorted(source.sequences.keys() - used - target.sequences.keys()):
            yield f"The target lacks sequence {name}."


def _differences(name: str, source: TargetTable | None, target: TargetTable | None) -> Iterator[str]:
    if source is None or target is None:
        yield f"The {'source' if source is None else 'target'} lacks table {name}."
        return
    old, new = ({c.name: c.type.sql + " (generated)" * c.generated for c in t.columns} for t in (source, target))
    for column in sorted(old.keys() | new.keys()):
        if old.get(column) != new.get(column):
            before, after = old.get(column, "missing"), new.get(column, "missing")
            yield f"Column {column} of {name} is {before} in the source, and {after} in the target."


def sequence_states(sources: Sequence[Catalog], target: Catalog) -> dict[str, tuple[int, bool]]:
    """Return the arguments of `setval` for the target's sequences: the state of the writer that is furthest ahead.

    A column's sequences are matched by that column, because sharding can rename them.
    """
    states: dict[str, list[tuple[int, bool]]] = {}
    for source in sources:
        origins = {name: name for name in target.sequences}
        for name, table in target.tables.items():
            old = {column.name: column.sequence for column in source.tables[name].columns}
            origins |= {c.sequence: origin for c in table.columns if c.sequence and (origin := old[c.name])}
        for name, origin in origins.items():
            if name in target.sequences and origin in source.sequences:
                states.setdefault(name, []).append(source.sequences[origin][1:])
    return {name: _furthest(found, increment=target.sequences[name][0]) for name, found in states.items()}


def _furthest(states: Sequence[tuple[int, bool]], *, increment: int) -> tuple[int, bool]:
    return max(states, key=lambda state: (state[0] * increment, state[1]))
