"""The clients of the stability benchmark: an idle session, and pgbench on the host."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from urllib.parse import unquote, urlsplit

import asyncpg

from bench.common.client import CLIENT_ERRORS, Resolver
from dev.clients.product import Database
from dev.host import DevError

CONNECTION_ERRORS = (OSError, TimeoutError, *CLIENT_ERRORS)


@contextlib.contextmanager
def idle_session(database: Database) -> Iterator[Callable[[], bool]]:
    """Open a session, and yield a function that tests whether it still works."""
    with asyncio.Runner(loop_factory=lambda: Resolver(database.names)) as runner:
        connection = runner.run(asyncpg.connect(database.uri, timeout=30))

        def is_alive() -> bool:
            try:
                runner.run(connection.execute("SELECT 1", timeout=30))
            except CONNECTION_ERRORS:
                return False
            return True

        try:
            yield is_alive
        finally:
            connection.terminate()


@dataclass(frozen=True, slots=True)
class PgbenchReport:
    transactions: int
    aborted_clients: int
    first_error: str


def pgbench(database: Database, statement: str, seconds: int, *options: str) -> PgbenchReport:
    """Repeat one statement through the write Service."""
    uri = urlsplit(database.uri)
    environment = {"PGPASSWORD": unquote(uri.password or ""), "PGHOSTADDR": database.names[uri.hostname or ""]}
    without_password = database.uri.replace(f":{uri.password}@", "@")
    try:
        result = subprocess.run(
            ["pgbench", "--no-vacuum", "--file=-", f"--time={seconds}", *options, without_password],
            input=statement,
            env={**os.environ, **environment, "LC_ALL": "C"},
            capture_output=True,
            text=True,
            timeout=seconds + 180,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise DevError(f"pgbench was still running after {error.timeout:.0f} s") from error
    processed = re.search(r"actually processed: (\d+)", result.stdout)
    aborted = set(re.findall(r"client (\d+) (?:script \d+ )?aborted", result.stderr))
    return PgbenchReport(
        transactions=int(processed[1]) if processed else 0,
        aborted_clients=len(aborted) or int(result.returncode != 0),
        first_error=result.stderr.partition("\n")[0],
    )
