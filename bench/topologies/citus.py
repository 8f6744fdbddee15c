"""Measure the Citus engine beside tables that were distributed by hand on the same three servers.

Matriarch adds nothing to a query's path. Its cost is the controller, which runs only during Matriarch's rounds: a
reconcile every five seconds, and one restore point in the 50 seconds of all rounds.

`measure_unlisted` compares tables that stay on the coordinator with the same tables on a server without Citus.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import re
import statistics
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from bench.topologies.fdw import ACCOUNTS, BUCKETS, throughput
from dev.containers import rootfs
from dev.host import say
from matriarch.jobs.topology_spec import Table
from matriarch.topology.citus.engine import create_restore_point
from tests.topology.citus.bank import IMAGE_VARIABLE
from tests.topology.citus.cluster import CitusServers
from tests.topology.servers import HOST

_TABLES = """
    CREATE TABLE accounts (id int PRIMARY KEY, total int NOT NULL DEFAULT 0);
    CREATE TABLE entries (account int NOT NULL REFERENCES accounts, number bigint NOT NULL);
"""
_BY_HAND = f"""
    CREATE SCHEMA by_hand; SET search_path = by_hand; SET citus.shard_count = {BUCKETS}; {_TABLES}
    SELECT create_distributed_table('accounts', 'id'); SELECT create_distributed_table('entries', 'account')
"""
_UNLISTED = """
    CREATE TABLE customers (id int PRIMARY KEY);
    CREATE TABLE accounts (id int PRIMARY KEY, customer int REFERENCES customers);
    CREATE TABLE local (id int PRIMARY KEY, total int, customer int);
    CREATE TABLE managed (id int PRIMARY KEY, total int, customer int REFERENCES customers);
    CREATE TABLE reference (id int PRIMARY KEY, total int, customer int);
    INSERT INTO customers VALUES (1);
    INSERT INTO local SELECT generate_series(1, 10000), 0, 1;
    INSERT INTO managed TABLE local;
    INSERT INTO reference TABLE local;
"""
_READ_AND_UPDATE = r"""
\set id random(1, 10000)
BEGIN;
SELECT total FROM {table} WHERE id = :id;
UPDATE {table} SET total = total + 1 WHERE id = :id;
COMMIT;
"""


async def act_as_controller(servers: CitusServers, seconds: float, *, restore_point: bool) -> None:
    await asyncio.sleep(seconds / 4)
    if restore_point:
        await create_restore_point(servers.members, "bench")
    await servers.reconcile()


async def run(servers: CitusServers, migrations: Path, rounds: int, seconds: float) -> dict[str, Any]:
    tables = (Table(name="accounts", key="id"), Table(name="entries", key="account"))
    await servers.start("citus", "co", "s1", "s2", tables=tables, buckets=BUCKETS)
    await servers.settle()
    await servers.migrate(migrations, _TABLES)
    await servers.run(_BY_HAND)
    rates: dict[str, list[float]] = {"public": [], "by_hand": []}
    for schema in rates:
        await servers.run(f"INSERT INTO {schema}.accounts SELECT generate_series(0, {ACCOUNTS - 1})")
    for number in range(rounds):
        for schema in sorted(rates, reverse=bool(number % 2)):
            async with asyncio.TaskGroup() as tasks:
                if schema == "public":
                    tasks.create_task(act_as_controller(servers, seconds, restore_point=number == 0))
                rates[schema].append(await throughput(servers, schema, seconds))
            say(f"citus, round {number + 1}: {rates[schema][-1]:.0f} transactions/s in schema {schema}")
    ours, by_hand = map(statistics.mean, rates.values())  # A median would leave out the restore point.
    version = await servers.value("co", "SHOW citus.version")
    return {"version": version, "tps": round(ours), "tps_by_hand": round(by_hand), "ratio": round(ours / by_hand, 3)}


async def pgbench(servers: CitusServers, port: int, table: str, seconds: int) -> float:
    """Return transactions per second. A client in Python would be the bottleneck, and hide a difference."""
    address = f"host={HOST} port={port} user=app password={servers.owner_password} sslmode=require"
    command = ["pgbench", "--no-vacuum", "--client=8", "--protocol=prepared", f"--time={seconds}", "--file=-", address]
    script = _READ_AND_UPDATE.format(table=table)
    output = await asyncio.to_thread(rootfs.Rootfs(servers.rootfs).run, command, stdin=script)
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


async def run_unlisted(servers: CitusServers, migrations: Path, rounds: int, seconds: int) -> dict[str, Any]:
    await servers.start(
        "citus",
        "co",
        "s1",
        "s2",
        tables=(Table(name="accounts", key="id"),),
        unlisted_tables="coordinator",
        reference_tables=(Table(name="reference"),),
    )
    await servers.settle()
    await servers.migrate(migrations, _UNLISTED)
    plain = await servers.new_box().primary(parameters={"shared_buffers": "16MB"})
    session = await plain.connect()
    await session.execute(f"ALTER ROLE app PASSWORD '{servers.owner_password}'; SET ROLE app; {_UNLISTED}")
    await session.close()
    ports = {"citus": servers.topology.member("co").port, "plain": plain.box.port}
    ratios: dict[str, list[float]] = {"local": [], "managed": [], "reference": []}
    for number in range(rounds):
        for table, results in ratios.items():
            rates = {}
            for server in sorted(ports, reverse=bool(number % 2)):
                async with asyncio.TaskGroup() as tasks:
                    if server == "citus":
                        tasks.create_task(act_as_controller(servers, seconds, restore_point=False))
                    rates[server] = round(await pgbench(servers, ports[server], table, seconds))
            say(f"{table} table, round {number + 1}: {rates} transactions/s")
            results.append(round(rates["citus"] / rates["plain"], 3))
    return {table: {"ratio": statistics.median(results), "rounds": results} for table, results in ratios.items()}


def measure(rounds: int = 10, seconds: float = 5.0) -> dict[str, Any]:
    return _on_servers(lambda servers, migrations: run(servers, migrations, rounds, seconds))


def measure_unlisted(rounds: int = 5, seconds: int = 5) -> dict[str, Any]:
    return _on_servers(lambda servers, migrations: run_unlisted(servers, migrations, rounds, seconds))


def _on_servers(benchmark: Callable[[CitusServers, Path], Awaitable[dict[str, Any]]]) -> dict[str, Any]:
    if not (image := os.environ.get(IMAGE_VARIABLE)):
        return {"skipped": f"set {IMAGE_VARIABLE} to a local image that has Citus"}

    async def with_servers(template: Path, migrations: Path) -> dict[str, Any]:
        servers = CitusServers(rootfs.of_image(image).path, template)
        try:
            return await benchmark(servers, migrations)
        finally:
            with contextlib.redirect_stdout(io.StringIO()):  # It prints the servers' logs.
                await servers.close()

    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory() as migrations:
        return asyncio.run(with_servers(Path(folder, "pgdata"), Path(migrations)))
