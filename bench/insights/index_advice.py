"""Apply the index advice to three workloads, count the buffers, and print one line of JSON for each.

Each workload runs without its non-unique indexes, and `matriarch insights` advises on it. It then runs on a fresh
copy with all advice, with only the checked advice, and with the schema's own indexes. Buffers do not
depend on the machine's load. The exit code is 1 if a statement that an index was advised for needs more buffers and
more time. Buffers alone can rise in a faster plan, because index lookups visit the same cached blocks many times.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.insights.index_advice")

import argparse
import asyncio
import json
import tempfile
from collections.abc import Sequence
from typing import Any

from bench.insights.advice_workloads import ROUNDS, WORKLOADS, Workload, url
from dev.containers import rootfs
from dev.host import DevError, say
from tests.compat.release import Checkout
from tests.insights.workload_server import Postgres
from tests.postgres.pgbox import POSTGRES_VERSION

COPY = "measured"
_SECONDARY_INDEXES = """
SELECT 'DROP INDEX ' || indexrelid::regclass FROM pg_index JOIN pg_class c ON c.oid = indrelid
 WHERE relnamespace = 'public'::regnamespace AND NOT indisunique"""
# A copy of a database keeps its OIDs, so the query IDs are the same in all copies.
_STATEMENTS = """
SELECT queryid::text AS id, shared_blks_hit + shared_blks_read AS buffers, total_exec_time AS ms, query
  FROM pg_stat_statements WHERE userid = 'app'::regrole"""
# Statistics from all rows, and no parallel workers, make the plans and the counts repeatable.
_SET_UP = """GRANT pg_monitor TO app; ALTER ROLE app SET max_parallel_workers_per_gather = 0;
ALTER ROLE app SET default_statistics_target = 500; ALTER ROLE app SET jit = off"""


async def run_on_copy(server: Postgres, name: str, workload: Workload, changes: Sequence[str]) -> dict[str, Any]:
    """Return the statistics of each statement, by query ID."""
    for sql in (f"DROP DATABASE IF EXISTS {COPY} (FORCE)", f"CREATE DATABASE {COPY} OWNER app TEMPLATE {name}"):
        await server.execute(sql, "postgres", "postgres")
    async with server.session(COPY) as connection:
        for sql in (*changes, "ANALYZE"):
            await connection.execute(sql)
    await server.reset_statements()
    await workload.send(COPY)
    async with server.session("postgres", "postgres") as connection:
        return {row["id"]: row for row in await connection.fetch(_STATEMENTS)}


def read_advice(server: Postgres) -> list[dict[str, Any]]:
    checkout = Checkout()
    result = checkout.run(checkout.command("insights", "--url", url(server, COPY), "--output", "json"))
    if '"findings"' not in result.stdout or "ran out of time" in result.stdout:
        raise DevError(f"matriarch insights gave no complete report: {result.stderr or 'the machine is too busy'}")
    return [finding for finding in json.loads(result.stdout)["findings"] if finding["id"] == "missing-index"]


async def fill(server: Postgres, name: str, workload: Workload) -> None:
    await server.execute(f"CREATE DATABASE {name} OWNER app ENCODING utf8 TEMPLATE template0", "postgres", "postgres")
    await server.execute("CREATE EXTENSION pg_stat_statements", name, "postgres")
    await workload.fill(name)
    await server.execute("VACUUM", name)


async def measure(server: Postgres, name: str, workload: Workload) -> dict[str, Any]:
    async with server.session(name) as connection:
        drops = [sql for (sql,) in await connection.fetch(_SECONDARY_INDEXES)]
    runs = {"none": await run_on_copy(server, name, workload, drops)}
    advice = {"current": read_advice(server)}
    advice["estimated_only"] = [finding for finding in advice["current"] if finding["basis"] == "estimated"]
    for label, findings in advice.items():
        say(f"{name}: {len(findings)} indexes ({label})")
        creates = [sql for finding in findings for sql in finding["sql"].split(";")[:-1]]
        runs[label] = await run_on_copy(server, name, workload, [*drops, *creates])
    if drops:
        runs["schema"] = await run_on_copy(server, name, workload, [])

    buffers = {label: sum(row["buffers"] for row in rows.values()) // ROUNDS for label, rows in runs.items()}
    advised = {id_ for finding in advice["current"] for id_ in finding["evidence"]["queryIds"].split(", ")}
    pairs = [(runs["none"][id_], runs["current"][id_]) for id_ in sorted(advised)]
    return {
        "workload": name,
        "buffers_per_round": buffers,
        "indexes": {label: len(findings) for label, findings in advice.items()} | {"schema": len(drops)},
        "advised_statements": len(advised),
        "advised_with_more_buffers": [
            _compare_statement(before, after) for before, after in pairs if after["buffers"] > before["buffers"]
        ],
    }


def _compare_statement(before: dict[str, Any], after: dict[str, Any]) -> dict[str, Any]:
    """Return the start of a statement, with its buffers and time per round before and after the advice."""
    comparison: dict[str, Any] = {"query": " ".join(before["query"].split())[:120]}
    for unit in ("buffers", "ms"):
        comparison[unit] = [round(row[unit] / ROUNDS, 2) for row in (before, after)]
    return comparison


async def run(names: Sequence[str]) -> bool:
    """Return whether no advised statement got worse."""
    with tempfile.TemporaryDirectory() as folder:
        server = Postgres(rootfs.ensure(POSTGRES_VERSION), Path(folder, "server"))
        worse = []
        try:
            await server.create()
            await server.execute(_SET_UP, "postgres", "postgres")
            for name in names:
                say(f"{name}: generating the data")
                workload = WORKLOADS[name](server, Path(folder, name))
                await fill(server, name, workload)
                result = await measure(server, name, workload)
                print(json.dumps(result), flush=True)
                for statement in result["advised_with_more_buffers"]:
                    ms_before, ms_after = statement["ms"]
                    if ms_after > ms_before:
                        worse.append(statement)
        finally:
            server.stop()
    return not worse


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--workload", choices=WORKLOADS, help="run only this one (default: all)")
    args = parser.parse_args()
    try:
        return 0 if asyncio.run(run([args.workload] if args.workload else list(WORKLOADS))) else 1
    except DevError as error:
        say(str(error))
        return 1


if __name__ == "__main__":
    sys.exit(main())
