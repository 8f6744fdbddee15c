"""Decide whether a target can take all data of a source, and where its sequences continue. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from matriarch.sql.catalog import Table
from matriarch.sql.sequences import Position, SequenceFacts
from matriarch.topology.export.catalog import Catalog


def obstacles(sources: Sequence[Catalog], target: Catalog) -> Iterator[str]:
    """`sources` are all writers of a multi-primary cluster, or the one coordinator."""
    identities = {source.identity for source in sources}
    if target.identity in identities or target.is_sharded or target.writers > 1:
        yield "The target must be a new, ordinary cluster."
    if (writers := max(source.writers for source in sources)) > len(identities):
        yield f"The source has {writers} writers, which may differ. Give each writer's own URL with --url."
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
        matched = {each.identifier for each in (*source.column_sequences.values(), *target.sequences)}
        for sequence in source.sequences:
            if sequence.identifier not in matched:
                yield f"The target lacks sequence {sequence.printed_name}."


def _differences(name: str, source: Table | None, target: Table | None) -> Iterator[str]:
    if source is None or target is None:
        side = "source" if source is None else "target"
        yield f"The {side} lacks table {name}."
        return
    old = _column_types(source)
    new = _column_types(target)
    for column in sorted(old.keys() | new.keys()):
        if old.get(column) != new.get(column):
            before = old.get(column, "missing")
            after = new.get(column, "missing")
            yield f"Column {column} of {name} is {before} in the source, and {after} in the target."


def _column_types(table: Table) -> dict[str, str]:
    return {column.name: f"{column.type} (generated)" if column.generated else column.type for column in table.columns}


def sequence_states(sources: Sequence[Catalog], target: Catalog) -> dict[SequenceFacts, Position]:
    """Return the position for each of the target's sequences: that of the writer that is furthest ahead.

    A column's sequences are matched by that column, because sharding can rename them.
    """
    furthest: dict[SequenceFacts, Position] = {}
    for source in sources:
        positions = {sequence.identifier: position for sequence, position in source.sequences.items()}
        old = source.column_sequences
        origins = {new: old[column] for column, new in target.column_sequences.items() if column in old}
        for sequence in target.sequences:
            origin = origins.get(sequence, sequence)
            if position := positions.get(origin.identifier):
                previous = furthest.get(sequence, position)
                if position.progress(sequence.increment) >= previous.progress(sequence.increment):
                    furthest[sequence] = position
    return furthest
