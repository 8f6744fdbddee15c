"""What the Citus tests share: the image that they need, and a workload whose sum never changes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field

import pytest

from matriarch.sql.sessions import DRIVER_ERRORS, Connection

IMAGE_VARIABLE = "MATRIARCH_CITUS_IMAGE"
ACCOUNTS = 200
BALANCE = 1000

SCHEMA = f"""
    CREATE TABLE currency (code text);
    CREATE TABLE branch (id int PRIMARY KEY);
    CREATE TABLE receipt (id bigint PRIMARY KEY, branch int DEFAULT 1 REFERENCES branch);
    CREATE TABLE audit (id bigint PRIMARY KEY);
    CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL, branch int DEFAULT 1 REFERENCES branch);
    CREATE TABLE transfer (account int REFERENCES account, id bigint, PRIMARY KEY (account, id));
    INSERT INTO currency VALUES ('EUR');
    INSERT INTO branch VALUES (1);
    INSERT INTO account SELECT id, {BALANCE} FROM generate_series(1, {ACCOUNTS}) id
"""


def citus_image() -> str:
    return os.environ.get(IMAGE_VARIABLE) or pytest.skip(f"set {IMAGE_VARIABLE} to a local image that has Citus")


@dataclass
class Transfers:
    acknowledged: set[int] = field(default_factory=set)
    errors: list[str] = field(default_factory=list)
    longest_seconds: float = 0.0

    async def more(self, count: int = 20, *, within: float = 120) -> None:
        """Wait until this many further transfers have committed."""
        goal = len(self.acknowledged) + count
        async with asyncio.timeout(within):
            while len(self.acknowledged) < goal:  # noqa: ASYNC110
                await asyncio.sleep(0.05)

    async def check(self, session: Connection) -> None:
        assert await session.fetchval("SELECT sum(balance) FROM account") == ACCOUNTS * BALANCE
        committed = {row[0] for row in await session.fetch("SELECT id FROM transfer")}
        assert self.acknowledged <= committed
        for table in ("receipt", "audit"):
            found = {row[0] for row in await session.fetch(f"SELECT id FROM {table}")}
            assert self.acknowledged <= found, f"{table} has lost acknowledged rows"
            assert found == committed, f"{table} lacks {committed - found}, and the shards {found - committed}"


@contextlib.asynccontextmanager
async def transferring(connect: Callable[[], Awaitable[Connection]], clients: int = 3) -> AsyncIterator[Transfers]:
    """Move money between random accounts, and reconnect after every error."""
    transfers = Transfers()
    stop = asyncio.Event()

    async def transfer(session: Connection) -> None:
        number = random.getrandbits(62)
        started = time.monotonic()
        first, second = sorted(random.sample(range(1, ACCOUNTS + 1), 2))  # in order, against deadlocks
        await session.execute(
            f"BEGIN; UPDATE account SET balance = balance - 7 WHERE id = {first};"
            f"UPDATE account SET balance = balance + 7 WHERE id = {second};"
            f"INSERT INTO audit VALUES ({number}); INSERT INTO receipt VALUES ({number});"
            f"INSERT INTO transfer VALUES ({first}, {number}); COMMIT",
            timeout=30,
        )
        transfers.acknowledged.add(number)
        transfers.longest_seconds = max(transfers.longest_seconds, time.monotonic() - started)

    async def client() -> None:
        while not stop.is_set():
            session = None
            try:
                session = await connect()
                while not stop.is_set():
                    await transfer(session)
                    await asyncio.sleep(0.01)
            except DRIVER_ERRORS as error:
                transfers.errors.append(repr(error))
                await asyncio.sleep(0.2)
            finally:
                if session is not None:
                    session.terminate()

    tasks = [asyncio.create_task(client()) for _ in range(clients)]
    try:
        yield transfers
    finally:
        stop.set()
        await asyncio.gather(*tasks)
