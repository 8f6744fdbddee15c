"""Advance the target's sequences past SQLite's IDs, and name the sequences that the move cannot advance."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import NamedTuple

from matriarch.move.column_type import INTEGER_BITS
from matriarch.move.findings import Findings, Notice
from matriarch.move.plan import TablePlan
from matriarch.move.source import Source
from matriarch.move.target import TargetColumn
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sequences import FED_COLUMNS, SequenceFacts, advance, read_sequences
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION

# The application calls such a sequence itself, or a trigger does.
_FREE_STANDING = f"""
    {USER_RELATION} AND n.nspname !~ '^matriarch' AND c.oid NOT IN (SELECT sequence FROM ({FED_COLUMNS}) fed)
"""  # noqa: S608 - made of constants


class MovedColumn(NamedTuple):
    table: TablePlan
    source_name: str
    target: TargetColumn

    @property
    def is_number(self) -> bool:
        return self.target.type.name in (*INTEGER_BITS, "numeric")

    def highest_id(self, source: Source) -> int | None:
        return source.highest_id(self.table.source, self.source_name)


async def advance_sequences(session: Session, source: Source, plans: Sequence[TablePlan]) -> None:
    """Advance the columns' sequences past every ID that SQLite has given out. A sequence never moves back."""
    for column in _columns(plans):
        for sequence in column.target.sequences:
            if sequence.increment > 0 and (highest := column.highest_id(source)) is not None:
                await advance(session, sequence, highest)


async def report_sequences(session: Session, source: Source, plans: Sequence[TablePlan], findings: Findings) -> None:
    """Add a notice with a statement for each sequence that could give out an ID of a moved row again."""

    def report(sequence: SequenceFacts, cause: str, column: MovedColumn | None) -> None:
        message = f"the sequence is not advanced, because {cause}; {_advice(sequence, column)}"
        findings.add(Notice.SEQUENCE_NOT_ADVANCED, sequence.name, None, message)

    columns = list(_columns([plan for plan in plans if source.has_rows(plan.name)]))
    for column in columns:
        for sequence in column.target.sequences:
            if sequence.increment < 0:
                report(sequence, "it descends", column if column.is_number else None)
            elif not column.is_number:
                report(sequence, f"{column.table.name}.{column.source_name} is not a number", None)

    # For a sequence without a column, suggest the most similar column, and among equals the one with the highest ID.
    candidates = [column for column in columns if column.is_number and not column.target.sequences]
    highest = cache(lambda index: candidates[index].highest_id(source) or 0)
    for sequence in await read_sequences(session, _FREE_STANDING):
        ranks = [_likeness(sequence, column) for column in candidates]
        best = max(ranks, default=())
        likely = [index for index, rank in enumerate(ranks) if rank == best and any(rank)]
        suggestion = candidates[max(likely, key=highest)] if likely else None
        report(sequence, "no column refers to it", suggestion)


def _columns(plans: Sequence[TablePlan]) -> Iterator[MovedColumn]:
    return (MovedColumn(plan, name, column) for plan in plans for name, column in plan.columns.items())


def _likeness(sequence: SequenceFacts, column: MovedColumn) -> tuple[int, int, bool]:
    """Rank a column by its table's name, by its own, and by being a key, as the one that a sequence numbers."""
    name = sequence.name.lower()
    table = column.table.target
    stem = table.name.lower().removesuffix("s")
    is_key = [column.target.name] in map(list, table.unique_keys)
    if stem not in name:
        return 0, 0, is_key
    sequence_words = set(name.replace(stem, "").split("_"))
    column_words = set(column.target.name.lower().split("_"))
    return len(stem), len(sequence_words & column_words), is_key


def _advice(sequence: SequenceFacts, column: MovedColumn | None) -> str:
    call = f"SELECT setval({literal(sequence.identifier)}"
    if column is None:
        return f"with the last number that it gave out as N, run: {call}, N);"
    table = column.table.target
    name = column.target.name
    aggregate = "max" if sequence.increment > 0 else "min"
    last = f"{aggregate}({quote(name)})::bigint"
    return f"if it numbers {table.name}.{name}, run: {call}, {last}) FROM {table.identifier};"
