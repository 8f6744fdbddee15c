"""Add a writer while the others take writes.

1. The new writer copies one source, and then mirrors it, including the changes that the source receives.
2. Writes pause until all links have drained. Every writer then has the same rows, and its position is recorded.
3. The new writer subscribes to each of the others from that position, and they subscribe to it.

The pause also makes every later write newer than the copied rows, which would otherwise win conflicts. A join that
fails starts again from an empty database, because the new writer has no data of its own until the end.

The journal's entry `join`, called `state` here, has these keys:

- `source`: the writer that is copied.
- `started`, `copies`: the Unix time at which the latest copy began, and the number of attempts.
- `progress`, `progressAt`: the copy's last observed position, and when it was last seen to work.
- `positions`: each other writer's LSN during the pause. Its presence means that step 2 is complete.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Any

import asyncpg

from matriarch.common.errors import Refused, Unavailable
from matriarch.sql.replication import drop_slot
from matriarch.sql.sessions import Connection
from matriarch.topology.pglogical import links, writer
from matriarch.topology.pglogical.compare.tables import read_orphan_checks
from matriarch.topology.pglogical.context import Context
from matriarch.topology.pglogical.decide import is_link_up, settings_in_effect, stale_writers
from matriarch.topology.pglogical.pause import await_link, drain, stop_writes
from matriarch.topology.pglogical.roles import copy_roles, copy_settings

_CATCH_UP_TIMEOUT = 2.0  # seconds; writes are paused only for links that drain this fast
_RETRY_INTERVAL = 15.0  # seconds between the starts of two copies
_MAX_COPIES = 3
_LONG_QUERY_TIMEOUT = 10.0  # seconds in one step for queries that read whole tables
_SYNC_INITIALIZING = "i"  # values of pglogical's sync status
_SYNC_READY = "r"
_PHASES = {"s": "the schema", "d": "the rows", "c": "the indexes and constraints"}  # by sync status
_WORKER_START_SECONDS = 3  # a younger worker may still be connecting
_STALL_TIMEOUT = 300.0  # seconds in which a running copy must make progress

_COPY_SESSIONS = """
  FROM pg_stat_activity LEFT JOIN pg_stat_progress_copy USING (pid)
 WHERE usename = 'postgres' AND application_name ~ $1
"""
# Some work, such as checking a foreign key, has no counter. So a session that is not waiting counts as progress.
_COPY_ACTIVITY = f"""
SELECT concat(max(query_start), '/', sum(bytes_processed)) AS position,
       bool_or(state = 'active' AND coalesce(wait_event_type, 'IO') IN ('IO', 'LWLock')) AS is_working,
       max((pg_blocking_pids(pid))[1]) AS blocker, max(wait_event) FILTER (WHERE state = 'active') AS wait_event
{_COPY_SESSIONS}
"""


async def check_joiner(context: Context, name: str) -> None:
    """Raise Refused if the member has data that a join would erase."""
    session = context.sessions[name]
    if name not in context.journal.data.get("erasable", ()) and await writer.has_data(session):
        raise Refused(
            f"Writer {name} cannot join, because it already has tables. Save what you need from it, and drop them.",
            reason="WriterNotEmpty",
        )


async def advance(context: Context, name: str) -> None:
    """Take the next step of the join."""
    state: dict[str, Any] = context.journal.data.setdefault("join", {"source": context.active[0]})
    is_wanted = any(member.name == name and not member.leaving for member in context.topology.members)
    if not is_wanted or stale_writers(context.active, context.writers):
        await _abandon(context)
    elif not context.sessions.keys() >= {name, *context.active}:
        context.progress = f"Writer {name} is joining."
        raise Unavailable("It waits for all writers to respond.", reason="WriterUnavailable")
    elif "positions" in state:
        await _link(context, name, state)
    else:
        await _copy(context, name, state)


async def _abandon(context: Context) -> None:
    """End the operation. The engine then drops its slots and subscriptions on the other writers."""
    del context.journal.data["join"]
    await context.journal.end()


async def _copy(context: Context, name: str, state: dict[str, Any]) -> None:
    """Start, watch or repeat the copy (step 1). Once it is complete and its link is up, continue with step 2."""
    source = state["source"]
    session = context.sessions[name]
    link = links.copy_name(source, name)
    dsn = links.conninfo(context.topology, context.topology.member(source), for_copy=True)
    dsn += f" application_name={link}"  # for pg_dump; pglogical names its own sessions after the link
    subscription = context.writers[name].subscriptions.get(link) if "started" in state else None
    context.progress = f"Writer {name} is copying the data of {source}."
    await links.ensure_password(session, context.members)

    # The copy is running.
    if subscription and subscription.sync_status != _SYNC_READY and subscription.worker_age is not None:
        await _watch_copy(context, name, state)
        return

    # The copy is complete, and the new writer mirrors the source.
    if subscription and subscription.sync_status == _SYNC_READY and context.writers[source].has_slot(link):
        context.progress = f"Writer {name} is catching up with {source}."
        await writer.install(session)  # The source may have been upgraded during the copy.
        if is_link_up(link, context.writers[source], context.writers[name]):
            await _record_positions(context, name, state)
            return
        if subscription.worker_age is None or subscription.worker_age > _WORKER_START_SECONDS:
            await links.end_sender(context.sessions[source], link)
            await links.restart(session, link, dsn)
        raise Unavailable(f"Link {link} is down; see the PostgreSQL log of {name}.", reason="LinkDown")

    # The copy has not begun, or has failed.
    if abs(time.time() - state.get("started", 0)) < _RETRY_INTERVAL:
        if subscription and subscription.sync_status != _SYNC_INITIALIZING:
            message = f"Writer {name} failed to copy {source}, and will start again. Its PostgreSQL log has the cause."
            raise Unavailable(message, reason="CopyFailed")
        return
    if state.get("copies", 0) >= _MAX_COPIES:
        phase = _PHASES.get(subscription.sync_status if subscription else "", "the database")
        cause = await _find_orphans(context.sessions[source]) or f"The PostgreSQL log of {name} has the error."
        raise Refused(f"Copying {phase} of {source} failed {_MAX_COPIES} times. {cause}", reason="CopyFailed")

    # Start from an empty database.
    await writer.disconnect_clients(session)  # including the sessions of an earlier copy
    await drop_slot(context.sessions[source], link)
    await writer.create_node(session, name, context.topology, context.writers[name])
    await writer.erase(session)
    await copy_roles(context.sessions[source], session)
    await links.start_copy(session, link, dsn)
    state.update(started=time.time(), copies=state.get("copies", 0) + 1)
    await context.journal.save()


async def _watch_copy(context: Context, name: str, state: dict[str, Any]) -> None:
    """Record the progress of a running copy. If it hangs, stop it and raise Refused."""
    idle = time.time() - max(state["started"], state.get("progressAt", 0))
    if idle < _STALL_TIMEOUT / 10:  # This limits the writes to the journal.
        return
    link = links.copy_name(state["source"], name)
    patterns = {state["source"]: f"^{link}(_|$)", name: f"^({link}|pg_restore)(_|$)"}
    activity = {each: (await context.sessions[each].fetch(_COPY_ACTIVITY, patterns[each]))[0] for each in patterns}
    progress = [row["position"] for row in activity.values()]
    if progress != state.get("progress") or any(row["is_working"] for row in activity.values()):
        state.update(progress=progress, progressAt=time.time())
        await context.journal.save()
    elif idle > _STALL_TIMEOUT:
        # Left alone, the copy would keep its locks and its snapshot, and create its slot again.
        await context.sessions[name].execute("SELECT pglogical.alter_subscription_disable($1, true)", link)
        for each, pattern in patterns.items():
            await context.sessions[each].execute(f"SELECT pg_terminate_backend(pid) {_COPY_SESSIONS}", pattern)
        raise Refused(f"The copy made no progress for {idle:.0f} s. {_describe_wait(activity)}", reason="CopyFailed")


def _describe_wait(activity: dict[str, asyncpg.Record]) -> str:
    for name, row in activity.items():
        if row["blocker"] is not None:
            blocker = f"the transaction of process {row['blocker']}" if row["blocker"] else "a prepared transaction"
            return f"It waited for {blocker} on {name}. End that transaction."
    events = ", ".join(f"{row['wait_event'] or 'none'} on {name}" for name, row in activity.items())
    return f"Its wait events were {events}. Check the network, the standbys and the PostgreSQL logs of both writers."


async def _find_orphans(source: Connection) -> str | None:
    """Look for the usual cause of a failed copy. pglogical writes the error only to the server's log."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_LONG_QUERY_TIMEOUT):
            for key in await read_orphan_checks(source):
                if await source.fetchrow(key.orphans):
                    return (
                        f"Table {key.table} has rows that violate its foreign key {key.name}. Delete or correct them."
                    )
    return None


async def _fill_views(source: Connection, target: Connection) -> None:
    """Refresh the materialized views, which the copy leaves empty. A warning reports those that take too long."""
    query = "SELECT oid::regclass::text FROM pg_class c WHERE relkind = 'm' AND relispopulated ORDER BY c.oid"
    with suppress(TimeoutError):
        async with asyncio.timeout(_LONG_QUERY_TIMEOUT):
            for (view,) in await source.fetch(query):
                with suppress(asyncpg.PostgresError):
                    await target.execute(f"REFRESH MATERIALIZED VIEW {view}")


async def _record_positions(context: Context, name: str, state: dict[str, Any]) -> None:
    """Pause writes, drain all links, stop mirroring, and record each writer's position (step 2)."""
    others = {other: context.sessions[other] for other in context.active}
    session = context.sessions[name]
    source = others[state["source"]]
    link = links.copy_name(state["source"], name)

    async def catch_up() -> dict[str, int]:
        positions = await drain(others, timeout=_CATCH_UP_TIMEOUT)
        await await_link(source, link, await links.commit_marker(source), time.monotonic() + _CATCH_UP_TIMEOUT)
        return positions

    await catch_up()
    for other, other_session in others.items():
        await links.create_slot(other_session, links.link_name(other, name))
    async with stop_writes(others, timeout=_CATCH_UP_TIMEOUT):
        positions = await catch_up()
        await links.disable(session, link)
    await links.commit_marker(session)
    if await session.fetchval("SELECT matriarch.layout()") != await source.fetchval("SELECT matriarch.layout()"):
        await _abandon(context)  # The superuser changed a table during the copy.
        return
    state["positions"] = positions
    await context.journal.save()


async def _link(context: Context, name: str, state: dict[str, Any]) -> None:
    """Subscribe in both directions, and record the new writer as active (step 3)."""
    context.progress = f"Writer {name} is connecting to the other writers."
    topology = context.topology
    session = context.sessions[name]
    if not all(context.writers[other].has_slot(links.link_name(other, name)) for other in context.active):
        await _abandon(context)  # A writer failed over before its standby had the new slot.
        return
    if (settings := settings_in_effect(context.active, context.writers)) is None:
        raise Unavailable("It waits for a home writer to move.", reason="HomeMoveWaiting")

    # Replace the mirror's set-up with that of a writer.
    await links.ensure_password(session, context.members)
    await links.unsubscribe(session, links.copy_name(state["source"], name))
    await copy_settings(context.sessions[state["source"]], session)
    await _fill_views(context.sessions[state["source"]], session)
    async with session.transaction():
        await writer.prepare(session, name, settings, "joining")
        if table := await session.fetchval("SELECT id::text FROM matriarch.tables() WHERE problem IS NOT NULL"):
            raise Unavailable(f"Table {table} has lost its setting during the join.", reason="TableRefused")
        for other in context.active:
            await writer.advance_sequences(session, await writer.read_sequences(context.sessions[other]))

    for other in context.active:
        incoming = links.link_name(other, name)
        outgoing = links.link_name(name, other)
        await links.create_slot(session, outgoing)
        await links.subscribe(context.sessions[other], outgoing, links.conninfo(topology, topology.member(name)), 0)
        dsn = links.conninfo(topology, topology.member(other))
        await links.subscribe(session, incoming, dsn, state["positions"][other])

    # The journal comes first: once the writer accepts a write, nothing may erase it.
    context.journal.data["writers"] = sorted([*context.active, name])
    context.mark_erasable(name, erasable=False)
    del context.journal.data["join"]
    await context.journal.save()
