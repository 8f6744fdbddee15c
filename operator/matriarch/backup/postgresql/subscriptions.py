"""Disable the logical replication subscriptions in restored data, and warn about them.

Two servers that read the same publisher slot each miss the changes that the other has confirmed, and both look healthy.
A restored copy also has its slot name cleared, because DROP SUBSCRIPTION on the copy would otherwise drop the source's
slot.

A server that is restored to its own earlier data still owns the slot, but the slot has advanced. Changes that the
replaced data had confirmed are never sent again. A replaced database is kept if no restored subscription names its
slot. Only an administrator can decide whether the publisher may drop that slot, and the database is the only record of
it, because backups made without a superuser contain no subscriptions.

pg_subscription is a shared catalog, so it can be updated without connecting to each database. This also covers
databases that allow no connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import asyncpg

from matriarch.postgres.sql import quote
from matriarch.sql.server import Server

_MAX_LISTED = 5  # Maximum number of subscriptions that a message names.
_PUBLISHER_TIMEOUT = 60.0  # Seconds to wait for publishers.


async def disable(
    session: asyncpg.Connection, databases: Sequence[str] | None = None, *, own: bool
) -> list[tuple[str, str]]:
    """Disable the subscriptions of `databases`, or of all databases if None. `session` must be a superuser's.

    Returns (database, subscription) for each one that was enabled or named a slot. `own` means that the data is this
    cluster's and no other server has it, in which case the subscriptions keep their slot names.
    """
    rows = await session.fetch(
        """
        WITH changed AS (
            UPDATE pg_catalog.pg_subscription s
            SET subenabled = false, subslotname = CASE WHEN $1 THEN subslotname END
            FROM pg_catalog.pg_database d
            WHERE d.oid = s.subdbid AND (s.subenabled OR s.subslotname IS NOT NULL)
              AND ($2::text[] IS NULL OR d.datname = ANY ($2))
            RETURNING d.datname::text, s.subname::text)
        SELECT * FROM changed ORDER BY datname, subname
        """,
        own,
        databases,
    )
    return [(row[0], row[1]) for row in rows]


async def disable_replaced(session: asyncpg.Connection, old: str, new: str) -> None:
    """Disable the subscriptions of database `old`, which `new` replaces, and clear slot names that `new` also uses."""
    await session.execute(
        """
        WITH named AS (
            SELECT s.oid, datname, subslotname FROM pg_catalog.pg_subscription s
            JOIN pg_catalog.pg_database d ON d.oid = s.subdbid)
        UPDATE pg_catalog.pg_subscription s
        SET subenabled = false, subslotname = CASE
            WHEN NOT EXISTS (SELECT FROM named n WHERE n.datname = $2 AND n.subslotname = s.subslotname)
            THEN s.subslotname END
        FROM named WHERE named.oid = s.oid AND named.datname = $1
        """,
        old,
        new,
    )


async def with_slots(session: asyncpg.Connection, databases: Sequence[str]) -> list[tuple[str, str]]:
    """Return (database, subscription) for each subscription that names a slot on its publisher."""
    rows = await session.fetch(
        "SELECT datname::text, subname::text FROM pg_catalog.pg_subscription JOIN pg_catalog.pg_database d "
        "ON d.oid = subdbid WHERE datname = ANY ($1) AND subslotname IS NOT NULL ORDER BY 1, 2",
        databases,
    )
    return [(row[0], row[1]) for row in rows]


def format_subscriptions(found: Sequence[tuple[str, str]]) -> str:
    """Format (database, subscription) pairs as a short list for a message."""
    more = f" and {len(found) - _MAX_LISTED} more" if len(found) > _MAX_LISTED else ""
    return ", ".join(f"{database}.{name}" for database, name in found[:_MAX_LISTED]) + more


def warnings(names: str, *, own: bool, left: str = "") -> tuple[str, ...]:
    """Return warnings that explain what happened to the subscriptions and what the administrator must do.

    `names` comes from `format_subscriptions`, and `own` is the value passed to `disable`. `left` lists the
    subscriptions for which replaced databases were kept.
    """
    copied = (
        f"Subscriptions were disabled and detached from their slots, which the source may still use: {names}. "
        "If the source is permanently gone, run ALTER SUBSCRIPTION … SET (slot_name = …), then ENABLE."
    )
    replaced = (
        f"Subscriptions were disabled: {names}. Changes that the replaced data had received are not sent "
        "again. If there were any, recreate the subscription and copy its tables; otherwise run ALTER "
        "SUBSCRIPTION … ENABLE."
    )
    kept = (
        f"The restored data lacks subscriptions that the replaced data had: {left}. They are disabled, their "
        "databases are kept, and their slots retain WAL on the publisher. Note their subconninfo in "
        "pg_subscription, run DROP SUBSCRIPTION in the kept database to drop the slot, recreate them and "
        "copy their tables, then drop the kept database."
    )
    messages: list[str] = []
    if names:
        messages.append(replaced if own else copied)
    if left:
        messages.append(kept)
    return tuple(messages)


async def drop(session: asyncpg.Connection, server: Server, database: str) -> None:
    """Drop the subscriptions of a database, because PostgreSQL refuses to drop a database that has any.

    Their slots remain on the publisher.
    """
    await disable(session, [database], own=False)
    names = await session.fetch(
        "SELECT subname::text FROM pg_catalog.pg_subscription JOIN pg_catalog.pg_database d ON d.oid = subdbid "
        "WHERE datname = $1",
        database,
    )
    if not names:
        return
    # A table whose initial sync never finished may have its own slot, for which PostgreSQL contacts the publisher.
    async with asyncio.timeout(_PUBLISHER_TIMEOUT), server.session(database, name="matriarch restore") as inside:
        for (name,) in names:
            await inside.execute(f"DROP SUBSCRIPTION {quote(name)}")
