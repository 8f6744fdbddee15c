"""Runs the clients as a process of their own, so that nothing else of a run delays them, and reads their log."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from bench.history.checks import APPENDS, Final, bank
from bench.history.ops import SECOND, Op, parse
from bench.history.workloads import TABLES
from dev.clients.product import Database
from dev.host import PROJECT, DevError

WRITES = {"add", "write", "transfer", "txn"}


class Load:
    """Clients that work through the write Service until `stop`. `replicas`: the address at which replicas are read.

    with Load(database, folder / "history.jsonl") as load:
        load.flowing()
        ...
        load.stop()
    """

    def __init__(self, database: Database, log: Path, *, seed: int = 0, replicas: str | None = None) -> None:
        self.database = database
        self.log = log
        self._options = ["--log", str(log), "--seed", str(seed)]
        if replicas is not None:
            self._options += ["--replicas", replicas]
        self._process: subprocess.Popen[str] | None = None
        self._log_offset = 0
        self._acknowledged = 0  # operations before that offset

    def __enter__(self) -> Load:
        self.log.parent.mkdir(parents=True, exist_ok=True)
        self.log.unlink(missing_ok=True)
        options = [*self._options]
        for address in self.database.names.values():
            options += ["--host", address]
        self._process = subprocess.Popen(
            [sys.executable, "-m", "bench.history.clients", *options],
            cwd=PROJECT,
            env={**os.environ, "DATABASE_URL": self.database.uri},
            stderr=subprocess.PIPE,
            text=True,
        )
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if self._process and self._process.poll() is None:
            self._process.kill()
        if self._process:
            self._process.communicate(timeout=20)

    def acknowledged(self) -> int:
        """How many operations were acknowledged so far."""
        if self.log.exists():
            with self.log.open() as lines:
                lines.seek(self._log_offset)
                while (line := lines.readline()).endswith("\n"):
                    self._acknowledged += '"o": "ok"' in line
                    self._log_offset = lines.tell()
        return self._acknowledged

    def flowing(self, *, more: int = 200, timeout: float = 60.0) -> None:
        """Wait for `more` further acknowledged operations. Raises DevError on timeout."""
        target = self.acknowledged() + more
        deadline = time.monotonic() + timeout
        while self.acknowledged() < target:
            if self._process and self._process.poll() is not None:
                raise DevError(f"the clients exited unexpectedly: {self._process.communicate()[1].strip()[-2000:]}")
            if time.monotonic() > deadline:
                raise DevError(f"the clients get no acknowledgements after {timeout:.0f} s")
            time.sleep(0.25)

    def stop(self) -> list[Op]:
        """Stop the clients after their in-flight operations, and return the history."""
        assert self._process is not None
        self._process.terminate()
        try:
            _, stderr = self._process.communicate(timeout=30)
        except subprocess.TimeoutExpired:
            self._process.kill()  # in-flight operations become indeterminate
            _, stderr = self._process.communicate()
        if self._process.returncode not in (0, -9):
            raise DevError(f"the clients ended with {self._process.returncode}: {stderr.strip()[-2000:]}")
        with self.log.open() as lines:
            return parse(lines)


def final(database: Database, *, timeout: float = 90.0) -> Final:
    """Read the final state under exclusive locks, which wait for all in-doubt transactions to end."""
    tables = {kind: [f"history_{kind.removeprefix('append-')}_{n}" for n in range(TABLES)] for kind in APPENDS}
    all_tables = ["history_set", "history_cancel", "history_account", "history_transfer"]
    all_tables += [t for names in tables.values() for t in names]

    async def read(connection: Any) -> Final:
        async with connection.transaction():
            await connection.execute(f"LOCK TABLE {', '.join(all_tables)} IN ACCESS EXCLUSIVE MODE")
            sets = {name: await _read_set(connection, name) for name in ("set", "cancel")}
            accounts = {row["id"]: row["balance"] for row in await connection.fetch("SELECT * FROM history_account")}
            transfers = await connection.fetch("SELECT id, source, target, amount FROM history_transfer")
            ledger = [tuple(row) for row in transfers]
            lists = {kind: await _read_lists(connection, names) for kind, names in tables.items()}
            return Final(sets, bank.Final(accounts, ledger), lists)

    return database.run(read, timeout=timeout)


async def _read_set(connection: Any, name: str) -> list[int]:
    return [row["id"] for row in await connection.fetch(f"SELECT id FROM history_{name}")]


async def _read_lists(connection: Any, tables: Sequence[str]) -> dict[str, list[int]]:
    """Return the elements of each list by its name in the history: the table's number, a slash and the row's ID."""
    lists: dict[str, list[int]] = {}
    for number, table in enumerate(tables):
        for row in await connection.fetch(f"SELECT id, val FROM {table}"):
            lists[f"{number}/{row['id']}"] = [int(element) for element in row["val"].split(",")]
    return lists


def outage(ops: Sequence[Op], *, after: int, until: int) -> float:
    """The longest time without an acknowledged write, in seconds, of gaps that end after `after` and before `until`.

    One that lasted up to `until` counts as that long.
    """
    times = sorted(op.ended for op in ops if op.ok and op.kind in WRITES and op.ended is not None and op.ended <= until)
    gaps = [b - a for a, b in itertools.pairwise([*times, until]) if b > after]
    return max(gaps, default=0) / SECOND
