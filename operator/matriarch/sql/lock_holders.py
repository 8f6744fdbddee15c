# ruff: noqa: S608 - queries are composed of constants only
"""Find the session that keeps a deploy waiting, and name the remedy. The command and the controller share this.

The messages have no query text, because everyone who may read a cluster's status sees them. They also have no
durations, so that a status does not change on every poll.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from matriarch.postgres.temporary_login import TOOL_LOGIN

if TYPE_CHECKING:  # A command on SQLite does not load the driver.
    import asyncpg

MIGRATION_LOCK = 72707369  # Prisma's key, so that its deploys and ours exclude each other
DEPLOY_APPLICATION = "matriarch migrate"
TRY_MIGRATION_LOCK = "SELECT pg_try_advisory_lock($1)"

_HOLDER = "holder.pid, holder.usename::text, holder.application_name, holder.backend_start"
MIGRATION_LOCK_HOLDER = f"""
    SELECT {_HOLDER} FROM pg_locks held JOIN pg_stat_activity holder USING (pid)
    WHERE held.locktype = 'advisory' AND (held.classid, held.objid, held.objsubid) = (0, {MIGRATION_LOCK}, 1)
      AND held.granted AND holder.datname = current_database() AND held.database = holder.datid
"""
"""Any role may run this. Its rows are the fields of `LockHolder`."""

# A deploy polls for the migration lock, so pg_locks does not list it as a waiter. Its last statement shows it.
_HOLDER_WITH_WAITER = f"""
    {MIGRATION_LOCK_HOLDER}
      AND coalesce(host(holder.client_addr), '') <> ALL($1::text[])
      AND EXISTS (SELECT FROM pg_stat_activity waiter
                  WHERE waiter.datid = holder.datid AND waiter.pid <> holder.pid
                    AND waiter.application_name = $2 AND waiter.query = $3)
"""
# Most waits for a table end within moments, and are not worth a warning.
_STATEMENT_BLOCKER = f"""
    SELECT {_HOLDER} FROM pg_locks awaited JOIN pg_stat_activity waiter USING (pid)
    JOIN pg_stat_activity holder ON holder.pid = ANY(pg_blocking_pids(waiter.pid))
    WHERE NOT awaited.granted AND awaited.waitstart < now() - interval '3 s' AND waiter.datname = current_database()
      AND (waiter.application_name = $1 OR waiter.usename = $2)
    ORDER BY holder.xact_start, holder.pid LIMIT 1
"""


@dataclass(frozen=True, slots=True)
class LockHolder:
    pid: int
    role: str | None
    application: str | None
    connected_at: datetime | None  # None if the session is hidden from the reading role

    def describe(self) -> str:
        details = [f"role {self.role!r}"] if self.role else []
        if self.application:
            details.append(f"application {self.application!r}")
        if self.connected_at is not None:
            details.append(f"connected at {self.connected_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}")
        # A client chooses its application name. With backticks, it could pass for the command to run.
        listed = ", ".join(details).replace("`", "'")
        return f"process {self.pid} ({listed})" if listed else f"process {self.pid}"

    @property
    def terminate_sql(self) -> str:
        return f"SELECT pg_terminate_backend({self.pid})"


def describe_migration_lock(rows: Sequence[Any]) -> str | None:
    """Return the holder and the remedy for the rows of MIGRATION_LOCK_HOLDER, or None if the lock is free."""
    if not rows:
        return None
    holder = LockHolder(*rows[0])
    # An idle holder may be at work: a deploy keeps the lock while its backup and its rehearsal run.
    message = (
        f"The migration lock is held by {holder.describe()}. If no other deploy is running, end that session with "
        f"`{holder.terminate_sql}`."
    )
    if holder.application != DEPLOY_APPLICATION:
        message += " Give migration tools the direct URL, because a pooler can keep their lock."
    return message


async def read_deploy_wait(session: asyncpg.Connection, own_addresses: Sequence[str]) -> str | None:
    """Return what a deploy in this database waits for, or None. The session must be a superuser's.

    `own_addresses` are those of the deploy in question. If it holds the migration lock, the waiter is another one.
    """
    holders = await session.fetch(_HOLDER_WITH_WAITER, own_addresses, DEPLOY_APPLICATION, TRY_MIGRATION_LOCK)
    if holders:
        return describe_migration_lock(holders)
    row = await session.fetchrow(_STATEMENT_BLOCKER, DEPLOY_APPLICATION, TOOL_LOGIN)
    if row is None:
        return None
    blocker = LockHolder(*row)
    return (
        f"A statement is blocked by {blocker.describe()}. Let its transaction finish, or roll it back with "
        f"`{blocker.terminate_sql}`."
    )
