# ruff: noqa: S608 - names are quoted
"""Find the sequences that would give out restored values again, as after RESTART IDENTITY or a recreation."""

from __future__ import annotations

from matriarch.postgres.sql import quote
from matriarch.sql.sequences import read_furthest, read_sequence_uses
from matriarch.sql.server import Session
from matriarch.undo.revert.plan import LiveTable

# By OID, because the sequence's owner could put a view under its name, whose functions would run as a superuser.
_IF_BEHIND = """
    FROM pg_sequence WHERE seqrelid = $1
    AND ($2::int8 - coalesce(pg_sequence_last_value(seqrelid)::numeric + seqincrement, seqstart)) * seqincrement >= 0
"""
_MAY_ADVANCE = f"SELECT has_sequence_privilege($3::text::regrole, seqrelid, 'UPDATE') {_IF_BEHIND}"
_ADVANCE = f"SELECT seqrelid, setval(seqrelid, $2) {_IF_BEHIND}"


async def settle_sequences(session: Session, table: LiveTable, *, is_span: bool, apply: bool) -> list[str]:
    """Return a warning for each such sequence. A span's undo advances those that the table's owner may set."""
    warnings = []
    for use in (await read_sequence_uses(session, [table.root.oid]))[table.root.oid]:
        if not use.is_integer:
            continue
        name = quote(use.column)
        restored = f"""(SELECT (target).{name} AS id FROM {table.plan}
                        WHERE action = 'insert' OR (target).{name} IS DISTINCT FROM (live).{name}) restored"""
        used = await read_furthest(session, use.sequence, "id", restored)
        if (may_advance := await session.fetchval(_MAY_ADVANCE, use.sequence.oid, used, table.root.owner)) is None:
            continue
        if is_span and may_advance and apply:
            await session.execute(_ADVANCE, use.sequence.oid, used)
            continue
        advice = "The undo will advance it." if is_span and may_advance else "Advance it with setval."
        column = f"{table.root.name}.{use.column}"
        warnings.append(f"The sequence {use.sequence.printed_name} is behind the old values of {column}. {advice}")
    return warnings
