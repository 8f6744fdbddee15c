"""Measure how a clean-up of a million rows changes the 99th percentile of pgbench's latency.

    python3 bench/security/cleanup.py

The benchmark starts the image's PostgreSQL on this machine, with fsync on. pgbench runs its TPC-B script at a fixed
rate, and its latency includes the time that a transaction was overdue. The transactions that end while
`matriarch maintain` deletes rows are compared with those before and after. Progress goes to stderr, and stdout is one
JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.security.cleanup")

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

from bench.common.commandline import positive
from dev.containers import rootfs
from dev.host import PROJECT, DevError, say
from tests.postgres.backup.bed import Postgres, install_tools
from tests.postgres.pgbox import _ENTER

GOAL = 1.3
RATE = 300  # transactions per second
CLIENTS = 4
OVERLOADED_MS = 1000  # A machine that cannot keep the rate without a clean-up proves nothing.
TIMEOUT = 1800  # seconds

_TABLE = 'CREATE TABLE "Session" (id text PRIMARY KEY, "userId" int, expires timestamp(3))'
_ROWS = """
    INSERT INTO "Session" SELECT md5(n::text), n, now() + CASE n % 11 WHEN 0 THEN interval '9 days' ELSE '-9 days' END
    FROM generate_series(1, {rows} * 11 / 10) n
"""


@contextmanager
def _server() -> Iterator[Postgres]:
    root = rootfs.ensure().path
    with tempfile.TemporaryDirectory(prefix="cleanup", dir="/tmp") as name:  # a socket's path must be short
        folder = Path(name)
        install_tools(root, folder)
        program = "/usr/lib/postgresql/17/bin/pgbench"
        (folder / "pgbench").write_text(_ENTER.format(python=sys.executable, root=str(root), program=program))
        (folder / "pgbench").chmod(0o700)
        server = Postgres(folder / "server")
        with mock.patch.dict(os.environ, PATH=f"{folder}{os.pathsep}{os.environ['PATH']}"):
            try:
                yield server.create()
            finally:
                server.stop()


@contextmanager
def _load(server: Postgres) -> Iterator[None]:
    """Run pgbench for the duration of the block. It logs each transaction in the server's folder."""
    options = ["-n", f"-c{CLIENTS}", f"-R{RATE}", f"-T{TIMEOUT}", "-l", f"--log-prefix={server.folder}/latency"]
    with subprocess.Popen(
        ["pgbench", *options, server.url()], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    ) as load:
        try:
            yield
        finally:
            # pgbench completes its log only if it ends by itself.
            server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pgbench'")
            load.communicate(timeout=60)


def _clean_up(server: Postgres) -> int:
    command = [sys.executable, "-m", "matriarch.cli.main", "maintain", "--url", server.url(), "-o", "json"]
    result = subprocess.run(
        [*command, "--task", "cleanup", "--cleanup", "Session.expires"],
        env={**os.environ, "PYTHONPATH": str(PROJECT / "operator")},
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )
    if result.returncode:
        raise DevError(f"the clean-up failed: {result.stdout}{result.stderr}")
    return int(json.loads(result.stdout)["gains"]["rowsDeleted"])


def _latencies(server: Postgres) -> Iterator[tuple[float, float]]:
    """Yield the end of each transaction as Unix time, and its latency in milliseconds."""
    for file in server.folder.glob("latency.*"):
        for fields in map(str.split, file.read_text().splitlines()):
            _client, _transaction, latency_us, _script, end_seconds, end_us, *_ = fields
            yield int(end_seconds) + int(end_us) / 1e6, int(latency_us) / 1000


def measure(rows: int = 1_000_000, seconds: int = 20) -> dict[str, Any]:
    """`seconds` is how long pgbench runs alone before the clean-up, and again after it."""
    with _server() as server:
        say(f"loading {rows:,} expired rows")
        subprocess.run(["pgbench", "-iq", "-s10", server.url()], capture_output=True, timeout=TIMEOUT, check=True)
        # Autovacuum would process the deleted rows while the load without a clean-up is measured.
        no_autovacuum = 'ALTER TABLE "Session" SET (autovacuum_enabled = off)'
        server.sql(_TABLE, no_autovacuum, _ROWS.format(rows=rows), "VACUUM ANALYZE", "CHECKPOINT")
        with _load(server):
            warm = time.time() + 3
            time.sleep(3 + seconds)
            say("cleaning up")
            start = time.time()
            deleted = _clean_up(server)
            end = time.time()
            time.sleep(seconds)
        latencies = [sample for sample in _latencies(server) if sample[0] > warm]
    during = statistics.quantiles([ms for at, ms in latencies if start <= at <= end], n=100)[-1]
    without = statistics.quantiles([ms for at, ms in latencies if not start <= at <= end], n=100)[-1]
    return {
        "rows_deleted": deleted,
        "cleanup_seconds": round(end - start, 1),
        "p99_without_ms": round(without, 2),
        "p99_during_ms": round(during, 2),
        "ratio": round(during / without, 2),
        "goal": GOAL,
        "met": during / without <= GOAL and without < OVERLOADED_MS,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=positive, default=1_000_000, help="expired rows (default: 1000000)")
    parser.add_argument("--seconds", type=positive, default=20, help="load before and after the clean-up (default: 20)")
    args = parser.parse_args()
    try:
        print(json.dumps(measure(args.rows, args.seconds)))
    except DevError as error:
        say(str(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
