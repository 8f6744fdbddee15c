"""Measure a SearchIndex worker between a local PostgreSQL and OpenSearch, and print one line of JSON.

It measures the copy, the lag under a steady load, and the rate at which a backlog is applied. Then it kills the worker,
PostgreSQL and OpenSearch under that load. It fails unless every document equals its row after each part.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[1])
    from bench.environment import enter

    enter("bench.search")

import argparse
import asyncio
import contextlib
import json
import os
import tempfile
import time

from bench.common.commandline import positive
from dev.containers import rootfs
from dev.host import DevError, say
from dev.servers import opensearch
from tests.postgres.pgbox import POSTGRES_VERSION, make_box
from tests.postgres.search.pipeline import ITEMS, Pipeline, wait_until


async def measure(pipeline: Pipeline, rows: int, rate: int, seconds: int) -> dict[str, float]:
    await pipeline.execute(ITEMS.format(rows=rows))
    started = time.monotonic()
    await pipeline.start()
    result = {"rows": rows, "copied_rows_per_second": rows / (time.monotonic() - started)}

    say("steady load")
    stop = asyncio.Event()
    lags = []
    writing = asyncio.create_task(pipeline.write(rows, rate, stop))
    for _ in range(seconds):
        committed = await _probe(pipeline)
        lags.append(time.monotonic() - committed)
        await asyncio.sleep(1 - lags[-1])
    stop.set()
    result |= {"changes_per_second": await writing, "median_lag_seconds": sorted(lags)[len(lags) // 2]}
    result["longest_lag_seconds"] = max(lags)
    await pipeline.wait_in_sync()

    say("backlog")
    await pipeline.execute("UPDATE items SET n = n + 1")
    started = await _probe(pipeline)
    count = await pipeline.server.value("SELECT count(*)::float FROM items")
    assert isinstance(count, float)
    result["backlog_changes_per_second"] = count / (time.monotonic() - started)
    result["worker_peak_megabytes"] = pipeline.worker.peak_memory() / 1e6
    await pipeline.wait_in_sync()

    say("kills")
    writing = asyncio.create_task(pipeline.write(rows, rate, stop := asyncio.Event()))
    await pipeline.kill_each_side()
    stop.set()
    result["changes_per_second_during_kills"] = await writing
    await pipeline.wait_in_sync()
    return result | {"copies": pipeline.copies(), "load_average": os.getloadavg()[0]}


async def _probe(pipeline: Pipeline) -> float:
    """Commit a new row, wait until the index has it, and return the time of the commit."""
    key = await pipeline.server.value("INSERT INTO items (id) SELECT least(min(id), 0) - 1 FROM items RETURNING id")
    committed = time.monotonic()
    path = f"/{pipeline.index}/_mget"
    await wait_until(lambda: pipeline.engine.request("POST", path, {"ids": [key]})["docs"][0]["found"], "the new row")
    return committed


async def run(rows: int, rate: int, seconds: int) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as folder, opensearch.temporary() as engine:
        box = make_box(rootfs.ensure(POSTGRES_VERSION).path, Path(folder, "template"))
        pipeline = Pipeline(await box.primary(), engine)
        try:
            return await measure(pipeline, rows, rate, seconds)
        finally:
            pipeline.close()
            with contextlib.redirect_stdout(None):  # the server's log
                await box.close()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=positive, default=100_000, help="rows of the table (default: 100000)")
    parser.add_argument("--rate", type=positive, default=2500, help="changes per second (default: 2500)")
    parser.add_argument("--seconds", type=positive, default=30, help="duration of the steady load (default: 30)")
    args = parser.parse_args()
    try:
        result = asyncio.run(run(args.rows, args.rate, args.seconds))
    except DevError as error:
        say(str(error))
        return 1
    print(json.dumps({key: round(value, 2) for key, value in result.items()}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
