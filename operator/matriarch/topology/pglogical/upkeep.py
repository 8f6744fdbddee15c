"""Keep an active writer in order: its schema and its links."""

from __future__ import annotations

from matriarch.sql.replication import drop_slot
from matriarch.topology.pglogical import homes, links, writer
from matriarch.topology.pglogical.context import Context
from matriarch.topology.pglogical.decide import is_link_up
from matriarch.topology.pglogical.facts import IS_MIGRATING

_CONNECT_GRACE = 3.0  # seconds in which a new worker or sender is left alone

# A standby's copy of a slot becomes usable only after the slot has passed such a record. PostgreSQL writes one in 15 s.
_HASTEN_SLOT_COPIES = """
SELECT pg_log_standby_snapshot()
 WHERE EXISTS (SELECT FROM pg_stat_replication WHERE backend_start > now() - '1 min'::interval)
"""


async def maintain_slots(context: Context, name: str) -> None:
    """Help new slots and standbys to synchronize, and end the senders whose targets have gone."""
    await context.sessions[name].execute(_HASTEN_SLOT_COPIES)
    for target in context.writers.keys() & context.active:
        link = links.link_name(name, target)
        slot = context.writers[name].slots.get(link)
        subscription = context.writers[target].subscriptions.get(link)
        if slot and subscription and subscription.worker_age is None and (slot.sender_age or 0) > _CONNECT_GRACE:
            await links.end_sender(context.sessions[name], link)


async def restart_links(context: Context, name: str) -> None:
    """Reconnect the incoming links that are down, and whose sources respond."""
    session = context.sessions[name]
    facts = context.writers[name]
    await links.ensure_password(session, context.members)
    for source in context.writers.keys() & context.active:
        link = links.link_name(source, name)
        subscription = facts.subscriptions.get(link)
        if subscription is None or not context.writers[source].has_slot(link):
            continue
        dsn = links.conninfo(context.topology, context.topology.member(source))
        is_connecting = subscription.worker_age is not None and subscription.worker_age < _CONNECT_GRACE
        if subscription.dsn != dsn or not (is_link_up(link, context.writers[source], facts) or is_connecting):
            await links.restart(session, link, dsn)


async def drop_unused_links(context: Context, name: str) -> None:
    """Drop the links of writers that have left or failed to join. Their slots would retain WAL."""
    session = context.sessions[name]
    facts = context.writers[name]
    operation = context.journal.operation
    used = {links.link_name(a, b) for a in context.active for b in context.active}
    if "join" in context.journal.data and operation is not None:
        joiner = operation.subject
        used |= {links.link_name(name, joiner), links.link_name(joiner, name), links.copy_name(name, joiner)}
    for link in facts.subscriptions.keys() - used:
        if link.startswith("pgl_w"):
            await links.unsubscribe(session, link)
    for link in facts.slots.keys() - used:
        if link.startswith("pgl_w"):
            await drop_slot(session, link)


async def update_schema(context: Context, name: str) -> None:
    session = context.sessions[name]
    facts = context.writers[name]
    if facts.migrating:
        return
    versions = {context.writers[other].version if other in context.writers else None for other in context.active}
    if facts.is_behind and len(versions) == 1 and not any(other.migrating for other in context.writers.values()):
        # The Migration was killed before any writer committed its step.
        await session.execute(f"UPDATE matriarch.writer SET required_version = 0 WHERE NOT {IS_MIGRATING}")  # noqa: S608
    await writer.install(session)
    # A table's existing rows reach the other writers only through a join.
    if facts.unreplicated and context.active == [name] and context.journal.operation is None:
        await session.execute("SELECT matriarch.prepare_tables()")
    elif facts.lacks_triggers:
        await homes.update_triggers(session, facts.settings)
