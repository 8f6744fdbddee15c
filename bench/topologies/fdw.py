"""Measure the fdw engine: throughput beside postgres_fdw set up by hand, and the longest write during a rebalance.

Both sets of tables are on the same three servers, so they have the same settings, isolation level and durability. The
tables set up by hand are measured with a trigger that gives the engine's guarantees (one shard per transaction, and a
conflict between transactions that take locks), and without one. Only committed transactions count.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import random
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

import asyncpg

from dev.containers import rootfs
from dev.host import DevError, say
from matriarch.postgres.sql import literal
from tests.topology.fdw.cluster import check_entries, migrate, start, writing
from tests.topology.servers import HOST, Servers

BUCKETS = 12
ACCOUNTS = 12_000
CLIENTS = 4
SCHEMAS = ("public", "guarded", "unguarded")

_GUARD = """
CREATE UNLOGGED TABLE guarded.lockers (id int PRIMARY KEY);
CREATE FUNCTION guarded.guard() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('bench.shard', true) = TG_ARGV[0] THEN RETURN NEW; END IF;
    IF current_setting('bench.shard', true) <> '' THEN RAISE 'two shards'; END IF;
    IF current_setting('transaction_isolation') <> 'serializable' THEN RAISE 'not serializable'; END IF;
    IF EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND (locktype = 'advisory' OR mode = 'RowShareLock'))
    THEN
        INSERT INTO guarded.lockers VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 1;
    END IF;
    PERFORM set_config('bench.shard', TG_ARGV[0], true);
    RETURN NEW;
END $$
"""
_TABLES = {
    "accounts": ("id", "id int, total int NOT NULL DEFAULT 0", "PRIMARY KEY (id)"),
    "entries": (
        "account",
        "account int NOT NULL, number bigint NOT NULL",
        "FOREIGN KEY (account) REFERENCES accounts_{}",
    ),
}


async def set_up_by_hand(servers: Servers, schema: str) -> None:
    scripts = {name: [f"CREATE SCHEMA {schema}; SET search_path = {schema}"] for name in ("s1", "s2", "co")}
    coordinator = scripts["co"]
    for shard in ("s1", "s2"):
        port = servers.topology.member(shard).port
        coordinator.append(
            f"CREATE SERVER {schema}_{shard} FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '{HOST}', port '{port}', "
            f"dbname 'app', sslmode 'require'); CREATE USER MAPPING FOR PUBLIC SERVER {schema}_{shard} "
            f"OPTIONS (user 'app', password {literal(servers.owner_password)})"
        )
    if schema == "guarded":
        coordinator.append(_GUARD)
    for table, (key, columns, constraint) in _TABLES.items():
        coordinator.append(f"CREATE TABLE {table} ({columns}) PARTITION BY HASH ({key})")
        for bucket in range(BUCKETS):
            shard = f"s{bucket % 2 + 1}"
            part = f"{table}_{bucket}"
            scripts[shard].append(f"CREATE TABLE {part} ({columns}, {constraint.format(bucket)})")
            coordinator.append(
                f"CREATE FOREIGN TABLE {part} PARTITION OF {table} "
                f"FOR VALUES WITH (MODULUS {BUCKETS}, REMAINDER {bucket}) SERVER {schema}_{shard}"
            )
            if schema == "guarded":
                coordinator.append(
                    f"CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON {part} FOR EACH ROW "
                    f"EXECUTE FUNCTION guard('{shard}')"
                )
    for name, script in scripts.items():
        async with servers.connect(name) as session:
            grant = f"GRANT USAGE ON SCHEMA {schema} TO app; GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO app"
            await session.execute(";".join([*script, grant]))
    async with servers.connect("co") as session:
        await session.execute(f"SET search_path = {schema}; SET statement_timeout = '5min'")
        await session.execute("SET session_replication_role = replica")  # switches off the guard
        await session.execute("INSERT INTO accounts SELECT generate_series(0, $1::int)", ACCOUNTS - 1)


async def throughput(servers: Servers, schema: str, seconds: float) -> float:
    """Return transactions per second. Each reads an account, updates it and adds an entry."""

    async def work(client: int) -> float:
        session = await servers.client("co")
        await session.execute(f"SET search_path = {schema}")
        count = 0
        started = time.monotonic()
        while time.monotonic() - started < seconds:
            account = random.randrange(client, ACCOUNTS, CLIENTS)
            with contextlib.suppress(asyncpg.SerializationError):
                async with session.transaction():
                    await session.fetchval("SELECT total FROM accounts WHERE id = $1", account)
                    await session.execute("UPDATE accounts SET total = total + 1 WHERE id = $1", account)
                    await session.execute("INSERT INTO entries VALUES ($1, $2)", account, -random.getrandbits(62))
                count += 1
        elapsed = time.monotonic() - started
        await session.close()
        return count / elapsed

    return sum(await asyncio.gather(*map(work, range(CLIENTS))))


async def run(servers: Servers, rounds: int, seconds: float) -> dict[str, Any]:
    await start(servers, buckets=BUCKETS)
    await migrate(servers, f"INSERT INTO accounts SELECT generate_series(60, {ACCOUNTS - 1})")
    for schema in SCHEMAS[1:]:
        await set_up_by_hand(servers, schema)
    rates: dict[str, list[float]] = {schema: [] for schema in SCHEMAS}
    for number in range(rounds):
        for schema in SCHEMAS[number % 3 :] + SCHEMAS[: number % 3]:
            rates[schema].append(await throughput(servers, schema, seconds))
            say(f"fdw, round {number + 1}: {rates[schema][-1]:.0f} transactions/s in schema {schema}")
    ours, guarded, unguarded = (statistics.median(rates[schema]) for schema in SCHEMAS)

    say("fdw: from two shards to three and back")
    await servers.add("s3")
    async with writing(servers, clients=CLIENTS, pause=0.01) as load:
        await servers.settle(within=300)
        servers.change("s3", leaving=True)
        await servers.settle(within=300)
    if load.errors:
        raise DevError(f"{len(load.errors)} writes failed during the rebalance: {load.errors[0]}")
    await check_entries(servers, load.acknowledged)
    return {
        "tps": round(ours),
        "tps_by_hand": round(guarded),
        "tps_by_hand_without_guard": round(unguarded),
        "ratio": round(ours / guarded, 3),
        "ratio_without_guard": round(ours / unguarded, 3),
        "rebalance_writes": len(load.acknowledged),
        "rebalance_longest_write_seconds": round(load.longest_wait, 3),
    }


def measure(rounds: int = 6, seconds: float = 5.0) -> dict[str, Any]:
    async def with_servers(folder: Path) -> dict[str, Any]:
        servers = Servers(rootfs.ensure().path, folder / "pgdata")
        try:
            return await run(servers, rounds, seconds)
        finally:
            with contextlib.redirect_stdout(io.StringIO()):  # It prints the servers' logs.
                await servers.close()

    with tempfile.TemporaryDirectory() as folder:
        return asyncio.run(with_servers(Path(folder)))
