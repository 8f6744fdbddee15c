# ruff: noqa: S608 - names are quoted
"""Read and set sequences, and find the columns that they feed. Sequences ignore snapshots and rollbacks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection

_PER_QUERY = 100  # Planning a longer UNION takes more time for each sequence.

FED_COLUMNS = """
    SELECT objid AS sequence, refobjid AS relation, refobjsubid AS number, deptype::text AS link
    FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i')
    UNION ALL
    SELECT refobjid, adrelid, adnum, 'n'
    FROM pg_depend, LATERAL (SELECT adrelid, adnum FROM pg_attrdef WHERE oid = objid OFFSET 0) defaults
    WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass AND deptype = 'n'
"""
"""The columns that own a sequence (link `a`), have it as their identity (`i`), or use it in their default (`n`).

The caller must keep only those rows in which `sequence` is one. OFFSET fixes the join order, which the planner gets
wrong when thousands of tables were created after the catalogs were last analyzed.
"""

_SEQUENCES = """
    SELECT c.oid, n.nspname, c.relname, c.oid::regclass::text, seqtypid::regtype::text, seqincrement, seqmin, seqmax
    FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'S' AND ({condition})
      AND NOT (c.relpersistence = 'u' AND pg_is_in_recovery())  -- A standby cannot read these.
    ORDER BY n.nspname, c.relname
"""
# One row for each column of the tables $1 and each sequence that feeds it.
_USES = f"""
    SELECT relation, sequence, attname, atttypid::regtype::text AS column_type,
           typoutput = ANY ('{{int2out,int4out,int8out}}'::regproc[]) AS is_integer,  -- also of a domain
           bool_or(link <> 'n') AS is_owned, bool_or(link = 'i')
    FROM ({FED_COLUMNS}) fed, LATERAL (
        SELECT attname, atttypid, typoutput FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
        WHERE attrelid = relation AND attnum = number OFFSET 0) a
    WHERE relation = ANY ($1::oid[]) AND (SELECT true FROM pg_sequence WHERE seqrelid = sequence)
    GROUP BY relation, sequence, attname, column_type, is_integer, number
    ORDER BY is_owned DESC, number, sequence DESC
"""
# By OID, because the sequence's owner could put a view under its name, whose functions would run as the caller.
_IF_BEHIND = """
    FROM pg_sequence WHERE seqrelid = $1
    AND ($2::int8 - coalesce(pg_sequence_last_value(seqrelid)::numeric + seqincrement, seqstart)) * seqincrement >= 0
"""


class SequenceFacts(NamedTuple):
    oid: int
    schema: str
    name: str
    printed_name: str  # as for a table
    type: str
    increment: int
    minimum: int
    maximum: int

    @property
    def identifier(self) -> str:
        return quote(self.schema, self.name)


class Position(NamedTuple):
    value: int
    is_called: bool  # If false, `value` has not been given out yet.

    def progress(self, increment: int) -> tuple[int, bool]:
        """Return a sort key that grows as a sequence with this increment is used."""
        return self.value if increment > 0 else -self.value, self.is_called


class SequenceUse(NamedTuple):
    sequence: SequenceFacts
    column: str
    column_type: str
    is_integer: bool
    is_owned: bool  # by the column. Otherwise only its default names the sequence.
    is_identity: bool


async def read_sequences(session: Connection, condition: str, *arguments: object) -> list[SequenceFacts]:
    """Return the sequences that meet a condition on pg_class `c` and pg_namespace `n`, with or without a column."""
    return [SequenceFacts(*row) for row in await session.fetch(_SEQUENCES.format(condition=condition), *arguments)]


async def read_sequence_uses(session: Connection, oids: Iterable[int]) -> dict[int, list[SequenceUse]]:
    """Return the sequences that feed each of these tables: first the owned ones, then in the order of the columns."""
    uses: dict[int, list[SequenceUse]] = {oid: [] for oid in oids}
    rows = await session.fetch(_USES, list(uses))
    found = await read_sequences(session, "c.oid = ANY ($1::oid[])", [row["sequence"] for row in rows])
    sequences = {sequence.oid: sequence for sequence in found}
    for table, oid, *column in rows:
        if oid in sequences:  # unless dropped meanwhile
            uses[table].append(SequenceUse(sequences[oid], *column))
    return uses


async def read_positions(session: Connection, sequences: list[SequenceFacts]) -> dict[SequenceFacts, Position]:
    """Return where the sequences are now. This needs the SELECT privilege on them."""
    selects = [
        f"SELECT {index} AS i, last_value, is_called FROM {sequence.identifier}"
        for index, sequence in enumerate(sequences)
    ]
    positions: dict[SequenceFacts, Position] = {}
    for start in range(0, len(selects), _PER_QUERY):
        query = " UNION ALL ".join(selects[start : start + _PER_QUERY])
        for index, value, is_called in await session.fetch(query):
            positions[sequences[index]] = Position(value, is_called)
    return positions


def set_positions_sql(positions: Mapping[SequenceFacts, Position]) -> str:
    """Return one statement that sets the sequences of these names, in any database."""
    rows = ", ".join(
        f"({literal(sequence.identifier)}, {position.value}, {position.is_called})"
        for sequence, position in positions.items()
    )
    return f"SELECT setval(column1::regclass, column2, column3) FROM (VALUES {rows}) positions" if rows else "SELECT"


async def advance(session: Connection, sequence: SequenceFacts, used: int) -> None:
    """Continue after the value `used`, unless the sequence is further ahead. A value beyond its end exhausts it."""
    position = (await read_positions(session, [sequence]))[sequence]
    if Position(used, is_called=True).progress(sequence.increment) > position.progress(sequence.increment):
        value = max(sequence.minimum, min(used, sequence.maximum))
        await session.execute(set_positions_sql({sequence: Position(value, is_called=True)}))


async def is_behind(session: Connection, sequence: SequenceFacts, used: int) -> bool:
    """Return whether the sequence has yet to reach `used`. One that was restarted counts as at its start value."""
    return bool(await session.fetchval(f"SELECT true {_IF_BEHIND}", sequence.oid, used))


async def catch_up(session: Connection, sequence: SequenceFacts, used: int) -> None:
    """Like `advance`, but in one statement, for a superuser in a database that is in use."""
    await session.execute(f"SELECT setval(seqrelid, $2) {_IF_BEHIND}", sequence.oid, used)


async def read_furthest(session: Connection, sequence: SequenceFacts, column: str, source: str) -> int | None:
    """Return the last value of `SELECT column FROM source` that the sequence would reach, if there is any."""
    aggregate = "max" if sequence.increment > 0 else "min"
    furthest = f"{aggregate}({column})::bigint"
    in_range = f"{column} BETWEEN {sequence.minimum} AND {sequence.maximum}"
    value: int | None = await session.fetchval(f"SELECT {furthest} FROM {source} WHERE {in_range}")
    return value
