"""Apply the table settings, and move homes without a conflict.

Writes pause, every writer closes the tables whose home is now elsewhere, the links drain, and the new homes open. The
writers' own rows record how far a move has come, so it continues after a kill, and never leaves a table with two homes.
A move waits for a writer that is down, because that writer may have acknowledged changes that it has not sent.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.sql.sessions import DRIVER_ERRORS, Connection
from matriarch.topology.pglogical.context import Context
from matriarch.topology.pglogical.decide import next_settings
from matriarch.topology.pglogical.facts import DEPLOY_LOCK, read_settings
from matriarch.topology.pglogical.pause import WRITE_LOCK, drain, stop_writes
from matriarch.topology.pglogical.table_rules import TableSettings

_TABLES = """
SELECT t.id::text, t.replicable, t.new_identity, num_nonnulls(t.home, t.problem) > 0 AS restricted,
       t.kind = 'r' AND t.problem IS NULL AND (h.held IS TRUE OR t.home IS DISTINCT FROM h.home) AS moves
  FROM matriarch.judge_tables($1, $2) t LEFT JOIN matriarch.homes h USING (id)
 WHERE t.kind = 'p' OR t.id IN (SELECT set_reloid FROM pglogical.replication_set_table)
"""
_LONG_WRITE = """
SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid)
 WHERE locktype = 'advisory' AND (classid, objid) = (0, $1) AND xact_start < now() - make_interval(secs => $2)
"""
_SAVE = "SELECT matriarch.save_settings($1, $2)"
# Clients queue behind a lock request. Autovacuum gives way after the deadlock timeout.
_SHORT_WAIT = "SET LOCAL lock_timeout = '500ms'; SET LOCAL deadlock_timeout = '100ms'"


async def reconcile_homes(context: Context) -> None:
    """Raises Unavailable (HomeMoveWaiting)."""
    desired = TableSettings.of(context.topology)
    operation = context.journal.operation
    known = {name: facts for name, facts in context.writers.items() if name in context.active and facts.name}
    if all(facts.settings == desired and not facts.awaits_home for facts in known.values()):
        return
    if any(facts.migrating for facts in known.values()) or (operation and operation.type == "repair"):
        return
    try:
        if absent := [name for name in context.active if name not in known or name not in context.sessions]:
            raise Unavailable(f"Writer {absent[0]} is unavailable, and may have changes that the others lack.")
        sessions = {name: context.sessions[name] for name in context.active}
        settings = next_settings(desired, known)
        async with _excluding_deploys(sessions):
            await apply_settings(sessions, settings)
        for name, facts in known.items():
            context.writers[name] = replace(facts, settings=settings, awaits_home=False)
        if settings != desired:
            raise Unavailable(f"Writer {min(desired.homes - known.keys())} has not joined.")
    except Unavailable as error:
        raise Unavailable(f"The new home writers are not in effect yet. {error}", reason="HomeMoveWaiting") from error


@asynccontextmanager
async def _excluding_deploys(sessions: Mapping[str, Connection]) -> AsyncIterator[None]:
    first = sessions[min(sessions)]
    if not await first.fetchval("SELECT pg_try_advisory_lock($1)", DEPLOY_LOCK):
        raise Unavailable("A Migration is running.")
    try:
        yield
    finally:
        with suppress(*DRIVER_ERRORS):
            await first.execute("SELECT pg_advisory_unlock_all()")


async def apply_settings(sessions: Mapping[str, Connection], settings: TableSettings, *, timeout: float = 3.0) -> None:
    """Put the settings into effect on all active writers. The caller holds the deploy lock. Raises Unavailable."""
    stored = [await read_settings(session) for session in sessions.values()]
    if all(each == (settings, False) for each in stored):
        return
    tables = [table for session in sessions.values() for table in await session.fetch(_TABLES, *settings.arguments)]
    if not any(table["moves"] for table in tables) and not any(awaits_home for _, awaits_home in stored):
        for session in sessions.values():
            await session.execute(_SAVE, *settings.arguments)
        return
    for name, session in sessions.items():
        if pid := await session.fetchval(_LONG_WRITE, WRITE_LOCK, timeout):  # Every attempt would stall all writes.
            raise Unavailable(f"Process {pid} on writer {name} has an open transaction.", reason="WritesNotStopped")
        if busy := await update_triggers(session, settings, timeout=timeout):
            raise Unavailable(f"A transaction on writer {name} locks table {busy}.", reason="WritesNotStopped")
    await drain(sessions, timeout=timeout)  # While a link is down, the old homes keep working.
    async with stop_writes(sessions, timeout=timeout):
        await drain(sessions, timeout=timeout)
        for session in sessions.values():
            await session.execute(_SAVE, *settings.arguments)
        await drain(sessions, timeout=timeout)  # This also shows that no writer has lost its pause.
        for session in sessions.values():
            await session.execute("UPDATE matriarch.arriving_homes SET writable = true")


async def update_triggers(session: Connection, settings: TableSettings, *, timeout: float = 3.0) -> str | None:
    """Add the triggers that the settings need, locking one table at a time. Return a table that stayed locked."""
    busy = None
    deadline = time.monotonic() + timeout
    for *arguments, _ in await session.fetch(_TABLES, *settings.arguments):
        try:
            async with session.transaction():
                await session.execute(_SHORT_WAIT)
                await session.execute("SELECT matriarch.prepare_table($1::text::regclass, $2, $3, $4)", *arguments)
        except (asyncpg.LockNotAvailableError, asyncpg.DeadlockDetectedError):
            busy = arguments[0]
            if time.monotonic() > deadline:
                break
    return busy
