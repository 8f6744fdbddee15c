"""Measure what the audit trail costs: single-row updates of an audited table, against those of an equal plain table.

    python3 bench/security/audit_trail.py

The benchmark starts the image's PostgreSQL on this machine, with fsync on, and applies an audit spec as the controller
does. pgbench runs in pairs of alternating order. Progress goes to stderr, and stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.security.audit_trail")

import argparse
import json
import os
import re
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

from bench.common.commandline import positive
from dev.containers import rootfs
from dev.host import DevError, say
from tests.postgres.backup.bed import Postgres, install_tools
from tests.postgres.databases.server import ROLES, Managed
from tests.postgres.pgbox import _ENTER

GOAL = 0.6
ROWS = 100_000
CLIENTS = 4

_TABLE = """
    CREATE TABLE {table} (id int PRIMARY KEY, email text, name text, password text, logins int, updated timestamptz);
    INSERT INTO {table} SELECT n, n || '@example.com', 'User ' || n, md5(n::text), 0, now()
    FROM generate_series(1, {rows}) n
"""
_UPDATE = "\\set id random(1, {rows})\nUPDATE {table} SET logins = logins + 1, updated = now() WHERE id = :id;\n"


@contextmanager
def _server() -> Iterator[Postgres]:
    root = rootfs.ensure().path
    with tempfile.TemporaryDirectory(prefix="audit", dir="/tmp") as name:  # a socket's path must be short
        folder = Path(name)
        install_tools(root, folder)
        pgbench = folder / "pgbench"
        program = "/usr/lib/postgresql/17/bin/pgbench"
        pgbench.write_text(_ENTER.format(python=sys.executable, root=str(root), program=program))
        pgbench.chmod(0o700)
        server = Postgres(folder / "server")
        with mock.patch.dict(os.environ, PATH=f"{folder}{os.pathsep}{os.environ['PATH']}"):
            try:
                yield server.create()
            finally:
                server.stop()


def _updates_per_second(database: Managed, table: str, seconds: int) -> float:
    script = database.server.folder / f"{table}.sql"
    script.write_text(_UPDATE.format(table=table, rows=ROWS))
    database.server.sql("CHECKPOINT")
    options = ["-n", "-M", "prepared", f"-c{CLIENTS}", f"-T{seconds}", f"-f{script}"]
    command = ["pgbench", *options, database.server.url(database.name, "app")]
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 120, check=False)
    if result.returncode or not (match := re.search(r"^tps = ([\d.]+)", result.stdout, re.MULTILINE)):
        raise DevError(f"pgbench failed: {result.stderr.strip()}")
    say(f"{table}: {float(match[1]):.0f} updates/s")
    return float(match[1])


def measure(pairs: int = 3, seconds: int = 10) -> dict[str, Any]:
    """Return the median rates and the median ratio of the pairs."""
    rates: dict[str, list[float]] = {"unaudited": [], "audited": []}
    with _server() as server:
        server.sql(*ROLES)
        database = Managed(server, "bench")
        database.apply()
        database.sql(*(_TABLE.format(table=table, rows=ROWS) for table in rates), "VACUUM ANALYZE unaudited, audited")
        database.apply(audit={"tables": ["audited"], "redact": ["password"]})
        for pair in range(pairs):
            for table in sorted(rates, reverse=pair % 2 == 0):
                rates[table].append(_updates_per_second(database, table, seconds))
        ((updates, entries),) = database.sql("SELECT sum(logins), (SELECT count(*) FROM audit.audit_log) FROM audited")
    if updates != entries:
        raise DevError(f"the audit log has {entries} entries for {updates} updates")
    ratio = statistics.median(a / u for a, u in zip(rates["audited"], rates["unaudited"], strict=True))
    return {
        **{f"{table}_updates_per_second": round(statistics.median(values)) for table, values in rates.items()},
        "ratio": round(ratio, 2),
        "goal": GOAL,
        "met": ratio >= GOAL,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=positive, default=3, help="pairs of pgbench runs (default: 3)")
    parser.add_argument("--seconds", type=positive, default=10, help="length of one pgbench run (default: 10)")
    args = parser.parse_args()
    try:
        print(json.dumps(measure(args.pairs, args.seconds)))
    except DevError as error:
        say(str(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
