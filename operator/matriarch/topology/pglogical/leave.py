"""Remove a writer without losing its writes: it refuses new ones, and hands over the rest.

A stale writer leaves in the same way, before it joins again.
"""

from __future__ import annotations

import time

from matriarch.common.errors import Refused, Unavailable
from matriarch.topology.pglogical import links, writer
from matriarch.topology.pglogical.context import Context
from matriarch.topology.pglogical.decide import stale_writers
from matriarch.topology.pglogical.pause import await_link, stop_writes

_DRAIN_TIMEOUT = 5.0  # seconds in each step


async def advance(context: Context, name: str) -> None:
    """Take the next step of the leave."""
    context.progress = f"Writer {name} is handing over its last changes."
    if not context.sessions.keys() >= set(context.active):
        raise Unavailable("It waits for all writers to respond.", reason="WriterUnavailable")
    stale = stale_writers(context.active, context.writers)
    remaining = [other for other in context.active if other != name and other not in stale]
    if not remaining:  # The others have become stale meanwhile, so this writer must stay.
        await context.journal.end()
        return
    if context.writers[name].name is not None:  # Otherwise the member was created again, and is empty.
        await _hand_over(context, name, remaining)
    context.journal.data["writers"] = [other for other in context.active if other != name]
    context.mark_erasable(name, erasable=context.writers[name].name is not None)
    await context.journal.end()


async def check_leaver(context: Context, name: str) -> None:
    """Raise Refused if the writer has data that it cannot hand over."""
    if await context.sessions[name].fetchval("SELECT EXISTS (SELECT FROM pg_largeobject_metadata)"):
        raise Refused(
            f"Writer {name} cannot leave, because it has large objects, which are not replicated. Remove them.",
            reason="LargeObjects",
        )


async def _hand_over(context: Context, name: str, remaining: list[str]) -> None:
    session = context.sessions[name]
    await check_leaver(context, name)
    # The pause waits for open transactions. Those with an older snapshot would not see the new state.
    async with stop_writes({name: session}):
        await session.execute("UPDATE matriarch.writer SET state = 'leaving' WHERE state <> 'leaving'")
        await writer.disconnect_clients(session)
    position = await links.commit_marker(session)
    deadline = time.monotonic() + _DRAIN_TIMEOUT
    used = await writer.read_sequences(session)
    for other in remaining:
        await await_link(session, links.link_name(name, other), position, deadline)
        await writer.advance_sequences(context.sessions[other], used)  # A later writer of this name starts past them.
