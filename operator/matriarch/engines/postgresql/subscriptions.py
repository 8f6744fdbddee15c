"""Subscriptions (`CREATE SUBSCRIPTION`) of what a restore brings: they come back disabled, and it says so.

Two servers that ask a publisher for one slot take changes away from each other: what one has confirmed the other never
gets, and both look healthy. A copy forgets the name of the slot too, or its DROP SUBSCRIPTION would drop the source's.
Where a server goes back to data of its own the slot is its, and has gone on: changes that the replaced data had
confirmed never come again. A replaced database whose slot nobody else names is kept, for only a person can say whether
the publisher may forget it, and nothing but this database knows of it: backups without a superuser lack subscriptions.

pg_subscription is shared by all databases, so nobody has to enter them, and closed ones are no exception.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import asyncpg

from matriarch.engines.postgresql.logical.fingerprint import quote
from matriarch.engines.postgresql.server import Server

_NAMED = 5  # in a sentence
_ANSWER = 60.0  # seconds that publishers have


async def disable(
    session: asyncpg.Connection, databases: Sequence[str] | None = None, *, own: bool
) -> list[tuple[str, str]]:
    """Those of `databases` (None: of all) that could have gone on, each with its database. A superuser's session.

    `own`: the data is this cluster's, which nobody else has; they go on naming their slots."""
    rows = await session.fetch(
        """
        WITH changed AS (
            UPDATE pg_catalog.pg_subscription s
            SET subenabled = false, subslotname = CASE WHEN $1 THEN subslotname END
            FROM pg_catalog.pg_database d
            WHERE d.oid = s.subdbid AND (s.subenabled OR s.subslotname IS NOT NULL)
              AND ($2::text[] IS NULL OR d.datname = ANY ($2))
            RETURNING d.datname::text, s.subname::text)
        SELECT * FROM changed ORDER BY 1, 2
        """,
        own,
        databases,
    )
    return [(row[0], row[1]) for row in rows]


async def hand_over(session: asyncpg.Connection, old: str, new: str) -> None:
    """Database `old` subscribes no more, for `new` takes its place. Slots that this one names too are no longer its."""
    await session.execute(
        """
        WITH those AS (
            SELECT s.oid, datname, subslotname FROM pg_catalog.pg_subscription s
            JOIN pg_catalog.pg_database d ON d.oid = s.subdbid)
        UPDATE pg_catalog.pg_subscription s
        SET subenabled = false, subslotname = CASE
            WHEN NOT EXISTS (SELECT FROM those n WHERE n.datname = $2 AND n.subslotname = s.subslotname)
            THEN s.subslotname END
        FROM those WHERE those.oid = s.oid AND those.datname = $1
        """,
        old,
        new,
    )


async def with_slots(session: asyncpg.Connection, databases: Sequence[str]) -> list[tuple[str, str]]:
    """Those that name a slot at their publisher, each with its database."""
    rows = await session.fetch(
        "SELECT datname::text, subname::text FROM pg_catalog.pg_subscription JOIN pg_catalog.pg_database d "
        "ON d.oid = subdbid WHERE datname = ANY ($1) AND subslotname IS NOT NULL ORDER BY 1, 2",
        databases,
    )
    return [(row[0], row[1]) for row in rows]


def listed(found: Sequence[tuple[str, str]]) -> str:
    """For a sentence."""
    more = f" and {len(found) - _NAMED} more" if len(found) > _NAMED else ""
    return ", ".join(f"{database}.{name}" for database, name in found[:_NAMED]) + more


def warnings(names: str, *, own: bool, left: str = "") -> tuple[str, ...]:
    """What a person has to know and do; `names` as `listed` gives them, `own` as `disable` took it. `left`: those of
    replaced databases that were kept for them."""
    copied = (
        f"Subscriptions were disabled and name no slot any more, for the source may still read it: {names}. Where the "
        "source is gone for good: ALTER SUBSCRIPTION … SET (slot_name = …), then ENABLE."
    )
    replaced = (
        f"Subscriptions were disabled: {names}. Changes that the replaced data had received are not sent again: where "
        "there were any, make the subscription anew with a copy of its tables; else ALTER SUBSCRIPTION … ENABLE."
    )
    kept = (
        f"The restored data lacks subscriptions that the replaced had: {left}. They are disabled, their databases are "
        "kept, and their slots hold back WAL at the publisher. Note their subconninfo in pg_subscription; DROP "
        "SUBSCRIPTION there drops the slot; make them anew with a copy of their tables, and drop the kept database."
    )
    return (*((replaced if own else copied,) if names else ()), *((kept,) if left else ()))


async def drop(session: asyncpg.Connection, server: Server, database: str) -> None:
    """Those of a database that is dropped next, which PostgreSQL refuses as long as it subscribes. Slots stay."""
    await disable(session, [database], own=False)
    names = await session.fetch(
        "SELECT subname::text FROM pg_catalog.pg_subscription JOIN pg_catalog.pg_database d ON d.oid = subdbid "
        "WHERE datname = $1",
        database,
    )
    if not names:
        return
    # A table whose first copy never ended may have a slot of its own, for which the publisher is asked.
    async with asyncio.timeout(_ANSWER), server.session(database, name="matriarch restore") as inside:
        for (name,) in names:
            await inside.execute(f"DROP SUBSCRIPTION {quote(name)}")
