"""Measure two writers: throughput beside pglogical set up by hand, and the lag at 100 transactions a second on each.

Both sets of tables are on the same servers, each with a synchronous standby, and use the same links. The tables set up
by hand have only the trigger that makes incoming changes durable. A round ends when the links have drained.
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

from dev.containers import rootfs
from dev.host import say
from tests.topology.pglogical.helpers import converge, start
from tests.topology.servers import Servers

WRITERS = ("w1", "w2")
ACCOUNTS = 10_000
CLIENTS = 2  # on each writer
RATE = 100

_TABLES = f"""
CREATE TABLE accounts (id int PRIMARY KEY, total int NOT NULL DEFAULT 0, note text);
CREATE TABLE entries (id bigint PRIMARY KEY, account int NOT NULL, written timestamptz DEFAULT clock_timestamp());
INSERT INTO accounts SELECT generate_series(0, {ACCOUNTS - 1})
"""
_BY_HAND = """
GRANT ALL ON {0} TO app;
SELECT pglogical.replication_set_add_table('default', '{0}');
CREATE TRIGGER durable BEFORE INSERT OR UPDATE OR DELETE ON {0} FOR EACH ROW
    WHEN (current_setting('synchronous_commit') <> 'on') EXECUTE FUNCTION matriarch.durable();
ALTER TABLE {0} ENABLE REPLICA TRIGGER durable
"""


async def set_up_by_hand(servers: Servers) -> None:
    for name in WRITERS:
        async with servers.connect(name) as session:
            await session.execute("CREATE SCHEMA by_hand; GRANT USAGE ON SCHEMA by_hand TO app")
            await session.execute(f"SET search_path = by_hand; {_TABLES}")
            for table in ("accounts", "entries"):
                await session.execute(_BY_HAND.format(table))


async def write(servers: Servers, schema: str, seconds: float, *, interval: float = 0.0) -> int:
    """Return the number of transactions. Each reads an account, updates it and adds an entry. None conflict."""
    clients = WRITERS * CLIENTS

    async def work(number: int, name: str) -> int:
        session = await servers.client(name)
        await session.execute(f"SET search_path = {schema}")
        count = 0
        started = time.monotonic()
        while time.monotonic() - started < seconds:
            account = random.randrange(number, ACCOUNTS, len(clients))
            async with session.transaction():
                await session.fetchval("SELECT total FROM accounts WHERE id = $1", account)
                await session.execute("UPDATE accounts SET total = total + 1 WHERE id = $1", account)
                await session.execute("INSERT INTO entries VALUES ($1, $2)", random.getrandbits(62), account)
            count += 1
            await asyncio.sleep(started + count * interval - time.monotonic())
        await session.close()
        return count

    return sum(await asyncio.gather(*(work(number, name) for number, name in enumerate(clients))))


async def throughput(servers: Servers, schema: str, seconds: float) -> float:
    started = time.monotonic()
    count = await write(servers, schema, seconds)
    await converge(servers)
    return count / (time.monotonic() - started)


async def lag(servers: Servers, seconds: float) -> dict[str, float]:
    """A trigger records each entry's age on arrival, which includes its commit on the source."""
    for name in WRITERS:
        async with servers.connect(name) as session:
            await session.execute("""
                CREATE UNLOGGED TABLE by_hand.lags (seconds float);
                CREATE FUNCTION by_hand.record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                    INSERT INTO by_hand.lags VALUES (extract(epoch FROM clock_timestamp() - NEW.written));
                    RETURN NEW;
                END $$;
                CREATE TRIGGER record BEFORE INSERT ON public.entries FOR EACH ROW EXECUTE FUNCTION by_hand.record();
                ALTER TABLE public.entries ENABLE REPLICA TRIGGER record""")
    count = await write(servers, "public", seconds, interval=CLIENTS / RATE)
    await converge(servers)
    lags = [row[0] for name in WRITERS for row in await servers.sql(name, "SELECT seconds FROM by_hand.lags")]
    percentiles = statistics.quantiles(lags, n=100, method="inclusive")
    return {
        "lag_tps_per_writer": round(count / seconds / len(WRITERS)),
        "lag_median_seconds": round(percentiles[49], 4),
        "lag_p99_seconds": round(percentiles[98], 4),
    }


async def run(servers: Servers, rounds: int, seconds: float) -> dict[str, Any]:
    await start(servers, _TABLES, standby=True)
    await set_up_by_hand(servers)
    rates: dict[str, list[float]] = {"public": [], "by_hand": []}
    for number in range(rounds):
        for schema in sorted(rates, reverse=bool(number % 2)):
            rates[schema].append(await throughput(servers, schema, seconds))
            say(f"pglogical, round {number + 1}: {rates[schema][-1]:.0f} transactions/s in schema {schema}")
    ours, by_hand = (statistics.median(samples) for samples in rates.values())
    say(f"pglogical: lag at {RATE} transactions/s on each writer")
    results = {"tps": round(ours), "tps_by_hand": round(by_hand), "ratio": round(ours / by_hand, 3)}
    return results | await lag(servers, rounds * seconds)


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
