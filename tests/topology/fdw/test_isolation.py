"""A lock followed by a check books the last seat once, wherever the lock and the seats are."""

from __future__ import annotations

import asyncio
import contextlib
import itertools

import asyncpg
import pytest

from tests.postgres.pgbox import eventually
from tests.topology.fdw.cluster import SCHEMA, TABLES, accounts_on, migrate, start
from tests.topology.servers import Servers

ALL_SEATS = "SELECT (SELECT count(*) FROM entries) + (SELECT count(*) FROM currencies WHERE code <> 'lock')"


async def race(servers: Servers, lock: str, check: str, bookings: tuple[str, str]) -> int:
    """Return the number of bookings after the second client has read, and then waited for the first one's lock."""
    first = await servers.client("co")
    second = await servers.client("co")

    async def book_second() -> None:
        with contextlib.suppress(asyncpg.SerializationError):
            await second.execute(f"BEGIN; {check}; {lock}")
            if not await second.fetchval(check):
                await second.execute(f"{bookings[1]}; COMMIT")

    async def is_waiting() -> bool:
        query = "SELECT count(*) FROM pg_locks WHERE NOT granted"
        return await servers.value("co", query) or await servers.value("s1", query)

    try:
        await first.execute(f"BEGIN; {lock}")
        task = asyncio.create_task(book_second())
        await eventually(is_waiting, "the second client waits")
        assert await first.fetchval(check) == 0
        await first.execute(f"{bookings[0]}; COMMIT")
        await task
        await second.close()
        seats = await first.fetchval(ALL_SEATS)
        await first.execute(
            "SET matriarch.migration = on; DELETE FROM entries; DELETE FROM currencies WHERE code < 'c'"
        )
        return seats
    finally:
        await first.close()
        await second.close()


async def race_on_one_key(servers: Servers, account: int) -> int:
    lock = f"SELECT FROM accounts WHERE id = {account} FOR UPDATE"
    book = f"INSERT INTO entries VALUES ({account}, 1)"
    return await race(servers, lock, f"SELECT count(*) FROM entries WHERE account = {account}", (book, book))


async def test_a_new_cluster_books_once(servers: Servers) -> None:
    await start(servers, buckets=2)
    await servers.sql("co", "INSERT INTO currencies VALUES ('lock')", as_owner=True)
    one, *_ = await accounts_on(servers, "s1")
    two, *_ = await accounts_on(servers, "s2")
    assert await race_on_one_key(servers, one) == 1
    locks = (
        f"SELECT FROM accounts WHERE id = {one} FOR NO KEY UPDATE",
        "SELECT FROM currencies WHERE code = 'lock' FOR UPDATE",
        "SELECT pg_advisory_xact_lock(1)",
        "LOCK accounts IN EXCLUSIVE MODE",
    )
    writes = (
        f"INSERT INTO entries VALUES ({one}, 1)",
        f"INSERT INTO entries VALUES ({two}, 1)",
        "INSERT INTO currencies VALUES ('booked' || pg_backend_pid())",
    )
    for lock, first, second in itertools.product(locks, writes, writes):
        assert await race(servers, lock, ALL_SEATS, (first, second)) == 1, (lock, first, second)
    assert (await servers.reconcile()).warnings == ()

    client = await servers.client("co")
    for level in ("READ COMMITTED", "REPEATABLE READ"):
        await client.execute(f"BEGIN ISOLATION LEVEL {level}; {ALL_SEATS}; {writes[2]}; ROLLBACK")
        for refused in (writes[0], f"{locks[1]}; {writes[2]}"):
            with pytest.raises(asyncpg.FeatureNotSupportedError):
                await client.execute(f"BEGIN ISOLATION LEVEL {level}; {refused}")
            await client.execute("ROLLBACK")
    await client.execute("DISCARD ALL")  # as a connection pool does
    await client.execute(writes[0])
    await client.close()


async def test_a_standby_serves_reads_and_is_serializable_once_promoted(servers: Servers) -> None:
    await start(servers, buckets=2)
    standby = await servers.add_standby("co")
    url = servers.url("co").replace("127.0.0.1", standby.address).replace("verify-full", "require")
    client = await asyncpg.connect(url)
    assert tuple(await client.fetchrow("SELECT pg_is_in_recovery(), count(*) FROM accounts")) == (True, 60)

    servers.primaries["co"].kill()
    await standby.server.following.cut_stream()
    end = await standby.server.following.wait_for_end_of_wal()
    await standby.server.quorum.set_standby_names("", slots=[])
    await standby.server.promotion.promote(end.timeline + 1, timeout=60)
    is_serializable = "SELECT current_setting('transaction_isolation') = 'serializable'"
    await eventually(lambda: client.fetchval(is_serializable), "the primary's default")
    await client.execute(f"SELECT pg_advisory_xact_lock(1); {ALL_SEATS}; INSERT INTO entries VALUES (1, 1)")
    await client.close()


async def test_a_cluster_without_the_setting_books_twice_and_warns(servers: Servers) -> None:
    await servers.start("fdw", "co", "s1", tables=TABLES, buckets=2)
    assert [warning.reason for warning in (await servers.settle()).warnings] == ["TableMissing", "WeakIsolation"]
    await migrate(servers, SCHEMA)
    assert await race_on_one_key(servers, 1) == 2
    assert [warning.reason for warning in (await servers.settle()).warnings] == ["WeakIsolation"]
