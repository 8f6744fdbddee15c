"""A cluster with the fdw engine on local servers, and a write load for it."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import asyncpg

from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployResult, deploy
from matriarch.migrations.source import MigrationFile, MigrationSource
from matriarch.topology.engine import Outcome
from matriarch.topology.fdw.isolation import coordinator_parameters
from matriarch.topology.fdw.migration import open_database
from tests.topology.servers import Servers

TABLES = (Table(name="accounts", key="id"), Table(name="entries", key="account"))
SCHEMA = """
CREATE TYPE kind AS ENUM ('debit', 'credit');
CREATE TABLE currencies (code text PRIMARY KEY);
CREATE TABLE accounts (id int PRIMARY KEY, total int NOT NULL DEFAULT 0);
CREATE TABLE entries (
    account int NOT NULL REFERENCES accounts ON DELETE CASCADE, number bigint NOT NULL, kind kind DEFAULT 'debit'
);
INSERT INTO accounts SELECT generate_series(0, 59);
"""


async def start_empty(servers: Servers, tables: tuple[Table, ...], *, buckets: int = 3) -> None:
    """Start a coordinator with a new cluster's parameters, and two shards."""
    await servers.start("fdw", tables=tables, buckets=buckets)
    await servers.add("co", parameters=coordinator_parameters({}, {}, "Joining", requested=None))
    for shard in ("s1", "s2"):
        await servers.add(shard)
    await servers.settle()


async def start(servers: Servers, *, buckets: int = 6) -> None:
    """Start a coordinator and two shards with SCHEMA."""
    await start_empty(servers, TABLES, buckets=buckets)
    await migrate(servers, SCHEMA)


async def migrate(servers: Servers, *scripts: str) -> DeployResult:
    """Deploy further migrations."""
    async with open_database(servers.members, servers.url("co")) as database:
        rows = await database.read_history("_matriarch_migrations") or ()
        first = sum(row.finished_at is not None for row in rows) + 1
        files = tuple(MigrationFile(f"{number}_change", sql) for number, sql in enumerate(scripts, first))
        names = [file.name for file in files]
        return await deploy(database, MigrationSource("sql", files), allow_missing=True, allow_destructive=names)


async def accounts_on(servers: Servers, shard: str) -> list[int]:
    query = """SELECT id FROM accounts JOIN pg_foreign_table ON ftrelid = accounts.tableoid
               JOIN pg_foreign_server s ON s.oid = ftserver WHERE srvname = $1 ORDER BY 1"""
    return [row[0] for row in await servers.sql("co", query, shard, as_owner=True)]


def buckets(outcome: Outcome) -> dict[str, int | None]:
    return {name: member.buckets for name, member in outcome.members.items() if name != "co"}


async def check_nothing_is_left(servers: Servers, outcome: Outcome) -> None:
    query = """SELECT (SELECT count(*) FROM pg_namespace WHERE nspname ~ '^matriarch_b'),
        (SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'),
        (SELECT count(*) FROM pg_subscription), (SELECT count(*) FROM pg_publication)"""
    for shard, count in buckets(outcome).items():
        assert tuple((await servers.sql(shard, query))[0]) == (count, 0, 0, 0)


@dataclass
class Load:
    acknowledged: list[int] = field(default_factory=list)
    errors: list[Exception] = field(default_factory=list)
    longest_wait: float = 0.0


@asynccontextmanager
async def writing(servers: Servers, *, clients: int = 3, pause: float = 0.02) -> AsyncIterator[Load]:
    """Add numbered entries, each together with its account's total. No two clients share an account."""
    load = Load()
    stop = asyncio.Event()

    async def write(first: int) -> None:
        session = await servers.client("co")
        for number in itertools.count(first, clients):
            if stop.is_set():
                break
            started = time.monotonic()
            try:
                await session.execute(
                    f"INSERT INTO entries VALUES ({number % 60}, {number});"
                    f"UPDATE accounts SET total = total + 1 WHERE id = {number % 60}"
                )
                load.acknowledged.append(number)
            except asyncpg.SerializationError:
                pass  # SERIALIZABLE also reports conflicts between neighboring rows.
            except asyncpg.PostgresError as error:
                load.errors.append(error)
            load.longest_wait = max(load.longest_wait, time.monotonic() - started)
            await asyncio.sleep(pause)
        await session.close()

    offset = await servers.value("co", "SELECT greatest(max(number) + 1, 0) FROM entries", as_owner=True)
    tasks = [asyncio.create_task(write(offset + client)) for client in range(clients)]
    try:
        yield load
    finally:
        stop.set()
        await asyncio.gather(*tasks)


async def check_entries(servers: Servers, acknowledged: list[int]) -> None:
    """Every acknowledged entry exists once, and the totals agree with the entries."""
    numbers = [row[0] for row in await servers.sql("co", "SELECT number FROM entries", as_owner=True)]
    assert acknowledged
    assert len(numbers) == len(set(numbers))
    assert set(acknowledged) <= set(numbers)
    assert await servers.value("co", "SELECT sum(total) FROM accounts", as_owner=True) == len(numbers)
