"""Write topologies, an audited database and a monitor history. `state.py` runs this with 0.3.0-second's code.

The imports name the modules and test helpers of that release. Do not update them when modules move.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from dev.host import run
from matriarch.common.insights import MetricPoint
from matriarch.insights.history import Counters, HistoryStore, Limits, Snapshot, StatementText, Usage
from tests.compat.journal import ConfigMapJournal
from tests.postgres.backup.bed import Postgres
from tests.postgres.databases.server import ROLES, Managed
from tests.topology.fdw import cluster as sharded
from tests.topology.pglogical import helpers as writers
from tests.topology.servers import Servers

DATABASE_SPEC = {
    "initSql": "CREATE TABLE note (id int PRIMARY KEY, tenant text, token text)",
    "rowSecurity": [
        {"table": "note", "policies": [{"name": "own", "using": "tenant = current_setting('app.user_id', true)"}]}
    ],
    "audit": {"tables": ["note"], "redact": ["token"], "retentionDays": 0},
}


async def start_rebalance(servers: Servers) -> list[str]:
    """Leave a sharded cluster between the copy of a bucket and its cutover. Return the migrations."""
    await servers.start("fdw", "co", "s1", tables=sharded.TABLES, buckets=2)
    await servers.settle()
    await sharded.migrate(servers, sharded.SCHEMA)
    await servers.add("s2")
    await servers.reconcile_until(lambda _: bool(servers.journal.data.get("move", {}).get("started")))
    copied = "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"
    async with asyncio.timeout(120):
        while not await servers.value("s2", copied):  # noqa: ASYNC110
            await asyncio.sleep(0.2)
    await stop(servers, "s2")
    await servers.sql("co", "UPDATE accounts SET total = id", as_owner=True)
    await stop(servers, "co", "s1")
    return [sharded.SCHEMA]


async def link_writers(servers: Servers) -> list[str]:
    """Leave two writers, of which the second has not received the last row. Return the migrations."""
    await writers.start(servers, writers.EVENTS)
    for name in ("w1", "w2"):
        await servers.sql(name, "INSERT INTO events (token) VALUES ($1)", f"old {name}", as_owner=True)
    await writers.converge(servers)
    await stop(servers, "w2")
    await servers.sql("w1", "INSERT INTO events (token) VALUES ('pending')", as_owner=True)
    await stop(servers, "w1")
    return [writers.EVENTS]


async def stop(servers: Servers, *names: str) -> None:
    for name in names:
        assert await servers.primaries[name].server.lifecycle.stop("fast")


async def write_topology(engine: str, folder: Path, rootfs: Path) -> dict[str, Any]:
    servers = Servers(rootfs, folder / "template")
    servers.journal = ConfigMapJournal({"state.json": "{}"})
    try:
        migrations = await (start_rebalance if engine == "fdw" else link_writers)(servers)
        for name, member in servers.primaries.items():
            copy = shutil.copytree(member.paths.pgdata, folder / "out" / name)
            for template in ("1", "4"):  # The tests do not connect to template1 or template0.
                shutil.rmtree(copy / "base" / template)
        return {
            "topology": asdict(servers.topology),
            "folders": {name: str(member.box.root) for name, member in servers.primaries.items()},
            "journal": servers.journal.config_map["data"],
            "migrations": migrations,
        }
    finally:
        await servers.close()


def write_audited_database(folder: Path) -> dict[str, Any]:
    server = Postgres(folder / "audited")
    try:
        server.create().sql(*ROLES)
        database = Managed(server, "notes")
        database.apply(**DATABASE_SPEC)
        for number, tenant in enumerate("ab", 1):
            database.sql(f"SET app.user_id = {tenant}", f"INSERT INTO note VALUES ({number}, '{tenant}', 'private')")
        program = folder / "bin" / "pg_dumpall"
        shutil.copy(program.with_name("pg_dump"), program)
        program.write_text(program.read_text().replace("pg_dump", "pg_dumpall"))
        dump = run(program, "-d", server.url(), timeout=120)
        (folder / "out" / "audited.sql").write_text(dump.replace("CREATE ROLE postgres;\n", ""))
        return {"spec": DATABASE_SPEC}
    finally:
        server.stop()


def write_history(file: Path) -> dict[str, Any]:
    """Write every kind of record, from two samples."""
    store = HistoryStore(file)
    start = 1_790_000_000
    for sample, now in enumerate((start, start + 60), 1):
        store.record_metrics(MetricPoint(now, "orders-1", connections=sample, database_bytes=1000 * sample))
        counters = Counters(10 * sample, 2.5 * sample, 30 * sample, 40 * sample)
        store.record_statements("orders-1", Snapshot(now, start, {("app", "42"): counters}))
        store.record_index_scans("orders-1", now, {("app", "note_pkey"): sample})
        store.record_sequences("orders-1", now, {("app", "note_id_seq"): Usage(sample, 100)})
    store.record_texts("orders-1", now, {("app", "42"): StatementText("app", "SELECT * FROM note WHERE id = $1")})
    store.record_limits("orders-1", now, Limits(97, 200_000_000))
    batch = store.export_rows()
    store.close()
    return {"time": now, "batch": batch}


def main() -> None:
    folder, rootfs = map(Path, sys.argv[1:])
    (folder / "out").mkdir()
    recorded = {"history": write_history(folder / "out" / "history.db"), "audit": write_audited_database(folder)}
    recorded |= {engine: asyncio.run(write_topology(engine, folder, rootfs)) for engine in ("fdw", "pglogical")}
    (folder / "state.json").write_text(json.dumps(recorded))


if __name__ == "__main__":
    main()
