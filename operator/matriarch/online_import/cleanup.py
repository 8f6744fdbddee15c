"""End an import. The live side keeps no trace of it, and the abandoned side keeps only what holds it closed."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.online_import import guard
from matriarch.online_import.identities import restore_identities
from matriarch.online_import.replication import drop_publication, link_name
from matriarch.online_import.settings import restore_login_defaults
from matriarch.online_import.side import Side
from matriarch.online_import.state import State, write_state
from matriarch.sql.replication import drop_subscription


async def clean_up(sides: Sequence[Side], state: State, timeout: float) -> None:
    """Clean the sides that still have the import's schema. `state` has its final phase, and the target comes first."""
    for side in sides:
        await write_state(side, state)
    for side in sides:
        await drop_subscription(side.session, link_name(state, "source" if side.name == "target" else "target"))
    for side in sides:
        await drop_publication(side, state)
        await restore_login_defaults(side, state)
    for side in sides:
        if side.name == state.live:
            await guard.reopen(side, read_only=side.name == "source" and state.source_read_only)
        await restore_identities(side, state, timeout)
    for side in sides:
        if side.name == state.live:
            await guard.remove(side, timeout)
            # This also drops the triggers on other roles' tables, so it must not wait long for a lock.
            await side.alter_table("matriarch_import.state", "DROP SCHEMA matriarch_import CASCADE", timeout)
