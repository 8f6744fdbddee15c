# ruff: noqa: S608 - queries are composed of constants only
"""Classify the sessions in `pg_stat_activity`, and cancel a statement. The insights and the controller share this."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

import asyncpg

from matriarch.common.errors import Refused
from matriarch.reports.activity import Cancellation, statement_ended

Fetch = Callable[[str, str], Awaitable[list[Any]]]
"""Runs a query with one parameter. It needs a new transaction each time, which renews `pg_stat_activity`."""

OWN_SESSION = (
    "(coalesce(usename, '') ~ '^matriarch_'"
    " OR coalesce(application_name, '') ~ '^matriarch($| |-monitor$|-search$|_pooler$)')"
)
"""A condition on `pg_stat_activity`."""
CLIENT_SESSION = (
    "(datid IS NOT NULL AND usesysid IS NOT NULL AND coalesce(backend_type, 'client backend') = 'client backend')"
)
"""Likewise. The type of another role's session can be hidden."""

END_SECONDS = 2.0
MAX_WAITERS = 500  # whose blockers are looked up; each look-up briefly locks the whole lock table

# An idle session gets a new ID, so that a late request to cancel its last statement never ends the session.
ID = """pid || '-' || to_hex(
    (extract(epoch FROM CASE state WHEN 'active' THEN query_start ELSE state_change END) * 1000000)::bigint)"""
OBSTACLE = f"""
    CASE WHEN {OWN_SESSION} THEN 'own' WHEN state IS NULL THEN 'hidden' WHEN NOT {CLIENT_SESSION} THEN 'server'
         WHEN state ~ '^idle' AND pid IN (TABLE blocking) THEN NULL
         WHEN state <> 'active' THEN 'idle' WHEN wait_event = 'SyncRep' THEN 'committing' END"""
"""An expression on `pg_stat_activity`. The query must define `blocking`, the processes for which another waits."""
OBSTACLES = {
    "own": "It is one of Matriarch's own sessions.",
    "hidden": "The session is hidden from this role.",
    "server": "It belongs to replication or to PostgreSQL itself.",
    "idle": "It runs no statement and blocks no session. Its client must commit, roll back or disconnect.",
    "committing": "It waits for a synchronous replica. Cancelling would confirm a commit that a failover can lose.",
}

# PostgreSQL can signal only a process. One statement therefore checks the ID and sends the signal, microseconds apart.
# An idle session ignores the cancel signal, and releases its locks only when it ends.
_CANCEL = f"""
    WITH blocking AS (
        SELECT unnest(pg_blocking_pids(pid))
        FROM (SELECT pid FROM pg_locks WHERE NOT granted ORDER BY waitstart LIMIT {MAX_WAITERS}) waiting)
    SELECT pid, obstacle, is_idle,
           CASE WHEN obstacle IS NOT NULL THEN false
                WHEN is_idle THEN pg_terminate_backend(pid) ELSE pg_cancel_backend(pid) END AS signalled
    FROM (SELECT pid, state <> 'active' AS is_idle, {OBSTACLE} AS obstacle
          FROM pg_stat_activity WHERE {ID} = $1 OFFSET 0) found
"""
_STILL_RUNNING = f"SELECT FROM pg_stat_activity WHERE {ID} = $1"


async def cancel_statement(fetch: Fetch, instance: str, statement_id: str) -> Cancellation:
    """Cancel the statement, or end the idle blocker, and wait briefly. Raises Refused or an error of `fetch`."""
    try:
        rows = await fetch(_CANCEL, statement_id)
    except asyncpg.InsufficientPrivilegeError:
        message = "Cancelling needs the statement's role or pg_signal_backend. A superuser's needs a superuser."
        raise Refused(message, reason="Forbidden") from None
    pid, obstacle, is_idle, signalled = rows[0] if rows else (0, None, False, False)
    if obstacle:
        raise Refused(f"Process {pid} was not cancelled. {OBSTACLES[obstacle]}", reason="NotCancellable")
    if not signalled:
        raise statement_ended()
    deadline = time.monotonic() + END_SECONDS
    while await fetch(_STILL_RUNNING, statement_id):
        if time.monotonic() > deadline:
            message = f"Process {pid} on {instance} got the signal, but is still running."
            return Cancellation(statement_id, instance, pid, ended=False, message=message)
        await asyncio.sleep(0.05)
    action = "Ended the session" if is_idle else "Cancelled the statement"
    message = f"{action} of process {pid} on {instance}."
    return Cancellation(statement_id, instance, pid, ended=True, message=message)
