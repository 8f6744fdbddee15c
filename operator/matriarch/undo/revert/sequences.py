# ruff: noqa: S608 - names are quoted
"""Find the sequences that would give out restored values again, as after RESTART IDENTITY or a recreation."""

from __future__ import annotations

from matriarch.postgres.sql import quote
from matriarch.sql.sequences import catch_up, is_behind, read_furthest, read_sequence_uses
from matriarch.sql.server import Session
from matriarch.undo.revert.plan import LiveTable

_MAY_ADVANCE = "SELECT has_sequence_privilege($1::text::regrole, $2::oid, 'UPDATE')"


async def settle_sequences(session: Session, table: LiveTable, *, apply: bool) -> list[str]:
    """Advance each sequence that is behind the table's restored values, if the table's owner may set it.

    Returns warnings about the others. Without `apply`, this is a preview that changes nothing.
    """
    warnings = []
    for use in (await read_sequence_uses(session, [table.root.oid]))[table.root.oid]:
        if not use.is_integer:
            continue
        name = quote(use.column)
        # In the plan, `target` is the row as it will be restored, and `live` is the row as it is now.
        restored = f"""(SELECT (target).{name} AS id FROM {table.plan}
                        WHERE action = 'insert' OR (target).{name} IS DISTINCT FROM (live).{name}) restored"""
        # A placeholder row with the last possible ID must not exhaust the sequence.
        end = use.sequence.maximum if use.sequence.increment > 0 else use.sequence.minimum
        used = await read_furthest(session, use.sequence, f"nullif(id, {end})", restored)
        if used is None or not await is_behind(session, use.sequence, used):
            continue

        advances = await session.fetchval(_MAY_ADVANCE, table.root.owner, use.sequence.oid)
        if advances and apply:
            await catch_up(session, use.sequence, used)
            continue
        advice = "The undo will advance it." if advances else "Advance it with setval."
        column = f"{table.root.name}.{use.column}"
        warnings.append(f"The sequence {use.sequence.printed_name} is behind the old values of {column}. {advice}")
    return warnings
