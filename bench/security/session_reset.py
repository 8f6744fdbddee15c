"""Measure what the pooler's session reset costs: pgbench through PgBouncer with the reset, against without it.

    python3 bench/security/session_reset.py

The benchmark starts the image's PostgreSQL on this machine, and two PgBouncers with the operator's configuration, which
differ only in `resetSessions`. Both hops use TLS. Each workload runs in pairs of alternating order. A single-row read
is the shortest transaction, so the reset weighs most there. Progress goes to stderr, and stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.security.session_reset")

import argparse
import asyncio
import contextlib
import json
import os
import re
import statistics
import subprocess
from collections.abc import AsyncIterator
from typing import Any

from bench.common.commandline import positive
from dev.containers import rootfs
from dev.host import DevError, run, say
from dev.machine.ports import free_port
from matriarch.postgres.config.pgbouncer import POOLER_ROLE
from tests.postgres.pgbox import Box, eventually, make_box
from tests.postgres.pgpooler import write_settings

CLIENTS = 4
SCALE = 5
WORKLOADS = {
    "read_simple": ("--builtin=select-only", "--protocol=simple"),
    "read_prepared": ("--builtin=select-only", "--protocol=prepared"),
    "write_simple": ("--builtin=simple-update", "--protocol=simple"),
    "write_prepared": ("--builtin=simple-update", "--protocol=prepared"),
}


@contextlib.asynccontextmanager
async def pgbouncer(box: Box, *, reset: bool) -> AsyncIterator[int]:
    """Run PgBouncer directly in front of the box's primary, and yield its port."""
    port = free_port("127.0.0.1")
    folder = box.root / f"pooler-{port}"
    box.ca.issue(POOLER_ROLE, folder)
    settings = write_settings(folder, port, box, "transaction", reset=reset)
    program = await asyncio.create_subprocess_exec(box.bin / "pgbouncer", settings, stderr=subprocess.DEVNULL)
    try:
        await eventually((folder / f".s.PGSQL.{port}").exists, "PgBouncer listens")
        yield port
    finally:
        program.kill()
        await program.wait()


def pgbench(box: Box, port: int, *arguments: str) -> str:
    url = f"postgresql://app:secret@127.0.0.1:{port}/app?sslmode=require"
    return run(box.bin / "pgbench", *arguments, url, timeout=600)


def throughput(box: Box, port: int, workload: str, seconds: int) -> float:
    output = pgbench(box, port, "--no-vacuum", f"--client={CLIENTS}", f"--time={seconds}", *WORKLOADS[workload])
    if not (found := re.search(r"tps = ([\d.]+)", output)):
        raise DevError(f"pgbench reported no throughput: {output}")
    return float(found[1])


def compare(box: Box, ports: dict[bool, int], workload: str, pairs: int, seconds: int) -> dict[str, Any]:
    """Run one workload in pairs. `ports` has the PgBouncers by whether they reset."""
    tps: dict[bool, list[float]] = {True: [], False: []}
    for number in range(pairs):
        for reset in (True, False) if number % 2 == 0 else (False, True):
            tps[reset].append(throughput(box, ports[reset], workload, seconds))
        say(f"{workload}, pair {number + 1}: {tps[True][-1]:.0f} tps with the reset, {tps[False][-1]:.0f} without")
    paired = list(zip(tps[True], tps[False], strict=True))
    ratios = [round(on / off, 2) for on, off in paired]
    added_seconds = [CLIENTS / on - CLIENTS / off for on, off in paired]
    return {
        "tps_with_reset": round(statistics.median(tps[True])),
        "tps_without": round(statistics.median(tps[False])),
        "ratios": ratios,
        "median_ratio": statistics.median(ratios),
        "added_latency_ms": round(1000 * statistics.median(added_seconds), 2),
    }


async def measure(pairs: int, seconds: int) -> dict[str, Any]:
    box = make_box(rootfs.ensure().path, Path())
    box.template = box.root / "template"
    try:
        await box.primary(parameters={"shared_buffers": "128MB"})
        async with pgbouncer(box, reset=True) as on, pgbouncer(box, reset=False) as off:
            pgbench(box, off, "--initialize", f"--scale={SCALE}")
            throughput(box, off, "read_simple", seconds)  # warms the caches
            results = {name: compare(box, {True: on, False: off}, name, pairs, seconds) for name in WORKLOADS}
    finally:
        with contextlib.redirect_stdout(None):  # The box prints the server's log.
            await box.close()
    return {"cpus": os.cpu_count(), "load": round(os.getloadavg()[0], 1), **results}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=positive, default=5, help="pairs of runs per workload (default: 5)")
    parser.add_argument("--seconds", type=positive, default=3, help="length of one pgbench run (default: 3)")
    args = parser.parse_args()
    try:
        print(json.dumps(asyncio.run(measure(args.pairs, args.seconds))))
    except DevError as error:
        sys.exit(str(error))
    return 0


if __name__ == "__main__":
    sys.exit(main())
