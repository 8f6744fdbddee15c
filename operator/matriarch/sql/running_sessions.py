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

ID = "pid || '-' || to_hex((extract(epoch FROM query_start) * 1000000)::bigint)"
OBSTACLE = f"""
    CASE WHEN {OWN_SESSION} THEN 'own' WHEN state IS NULL THEN 'hidden' WHEN NOT {CLIENT_SESSION} THEN 'server'
         WHEN state <> 'active' THEN 'idle' WHEN wait_event = 'SyncRep' THEN 'committing' END"""
OBSTACLES = {
    "own": "It is one of Matriarch's own sessions.",
    "hidden": "The session is hidden from this role.",
    "server": "It belongs to replication or to PostgreSQL itself.",
    "idle": "It runs no statement. Its transaction ends when the client commits, rolls back or disconnects.",
    "committing": "It waits for a synchronous replica. Cancelling would confirm a commit that a failover can lose.",
}

# PostgreSQL can signal only a process. One statement therefore checks the ID and sends the signal, microseconds apart.
_CANCEL = f"""
    SELECT pid, obstacle, CASE WHEN obstacle IS NULL THEN pg_cancel_backend(pid) END AS signalled
    FROM (SELECT pid, {OBSTACLE} AS obstacle FROM pg_stat_activity WHERE {ID} = $1 AND state <> 'idle' OFFSET 0) found
"""
_STILL_RUNNING = f"SELECT FROM pg_stat_activity WHERE {ID} = $1 AND state = 'active'"


async def cancel_statement(fetch: Fetch, instance: str, statement_id: str) -> Cancellation:
    """Cancel the statement if it still runs, and wait briefly for its end. Raises Refused or an error of `fetch`."""
    try:
        rows = await fetch(_CANCEL, statement_id)
    except asyncpg.InsufficientPrivilegeError:
        message = "Cancelling needs the statement's role or pg_signal_backend. A superuser's needs a superuser."
        raise Refused(message, reason="Forbidden") from None
    pid, obstacle, signalled = rows[0] if rows else (0, None, False)
    if obstacle:
        raise Refused(f"Process {pid} was not cancelled. {OBSTACLES[obstacle]}", reason="NotCancellable")
    if not signalled:
        raise statement_ended()
    deadline = time.monotonic() + END_SECONDS
    while await fetch(_STILL_RUNNING, statement_id):
        if time.monotonic() > deadline:
            message = f"Process {pid} on {instance} got the cancel signal, but its statement is still running."
            return Cancellation(statement_id, instance, pid, ended=False, message=message)
        await asyncio.sleep(0.05)
    message = f"Cancelled the statement of process {pid} on {instance}."
    return Cancellation(statement_id, instance, pid, ended=True, message=message)
