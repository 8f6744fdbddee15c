"""Compare `migrate check` with a restore plus the migration, which changes one small table of a large database.

    python -m bench.migrations.check --size 1Gi

PostgreSQL 17 or later must be on PATH. The restore's target is already running, and like the copy it does not fsync.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import secrets
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from dev.host import PROJECT
from matriarch.backup.postgresql.drill.server import temporary_server
from matriarch.common.units import parse_size

KEY = secrets.token_hex(32)
ROW_BYTES = 512  # on disk, with the index
BODY = {"sqlite": "replace(hex(zeroblob(7)), '0', hex(randomblob(17)))", "postgresql": "repeat(md5(n::text), 14)"}
START = """
    CREATE TABLE setting (id integer PRIMARY KEY, value text); INSERT INTO setting VALUES (1, 'a'), (2, 'b');
    CREATE TABLE document (id integer PRIMARY KEY, body text);
    WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows})
    INSERT INTO document SELECT n, {body} FROM numbers;
"""
CHANGE = "ALTER TABLE setting ADD note text; UPDATE setting SET value = upper(value);"


def measure(folder: Path, engine: str, size: int, source: str, target: str) -> None:
    def run(*arguments: str) -> float:
        started = time.monotonic()
        environment = os.environ | {"BACKUP_ENCRYPTION_KEY": KEY, "PYTHONPATH": str(PROJECT / "operator")}
        command = [sys.executable, "-m", "matriarch.cli.main", *arguments]
        subprocess.run(command, cwd=folder, env=environment, check=True, stdout=sys.stderr, timeout=3600)
        return time.monotonic() - started

    (folder / "migrations").mkdir()
    (folder / "migrations/1_start.sql").write_text(START.format(rows=size // ROW_BYTES, body=BODY[engine]))
    run("migrate", "deploy", "--url", source, "--no-backup")
    run("backup", "--url", source, "--store", "store")
    (folder / "migrations/2_change.sql").write_text(CHANGE)
    restore = run("restore", "--store", "store", "--to", target, "--yes")
    migration = run("migrate", "deploy", "--url", target, "--no-backup")
    check = run("migrate", "check", "--store", "store")
    print(
        f"{engine}, {size >> 20} MiB: restore {restore:.1f} s, migration {migration:.1f} s, check {check:.1f} s, "
        f"ratio {check / (restore + migration):.2f}, load average {os.getloadavg()[0]:.1f}",
        flush=True,
    )


async def main(engine: str, size: int) -> None:
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        url = f"file:{folder}/{{}}.db"
        if engine == "postgresql":
            server = await stack.enter_async_context(temporary_server())
            server.overrides["fsync"] = "off"
            await server.start_empty(None, {})
            url = f"postgresql://postgres@/{{}}?host={server.sockets}"
        await asyncio.to_thread(measure, folder, engine, size, url.format("source"), url.format("target"))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=parse_size, default="1Gi")
    parser.add_argument("--engine", choices=BODY, action="append", help="default: both")
    options = parser.parse_args()
    for name in options.engine or BODY:
        asyncio.run(main(name, options.size))
