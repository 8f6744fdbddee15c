"""A PostgreSQL server with the roles of a cluster, for the tests of the history and the workload findings."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import asyncpg

from dev.containers.rootfs import Rootfs, inner_pid
from matriarch.insights.postgresql.server import Server
from matriarch.postgres.monitoring import INSIGHTS_ROLE, MONITOR_ROLE

DATA = "/var/lib/matriarch/pgdata"
SET_UP = f"""
CREATE ROLE app LOGIN;
CREATE ROLE {MONITOR_ROLE} LOGIN IN ROLE pg_monitor;
CREATE ROLE {INSIGHTS_ROLE} LOGIN;
GRANT app TO {INSIGHTS_ROLE} WITH INHERIT TRUE, SET FALSE;
CREATE EXTENSION pg_stat_statements"""


class Postgres:
    def __init__(self, rootfs: Rootfs, folder: Path, libraries: str = "pg_stat_statements") -> None:
        self._libraries = libraries
        self._rootfs = rootfs
        self._volume = folder
        self._process: subprocess.Popen[bytes] | None = None
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]

    async def create(self) -> None:
        self._rootfs.run(["initdb", "-D", DATA, "-U", "postgres", "-A", "trust", "--no-sync"], data=self._volume)
        await self.start()
        await self.execute(SET_UP, "postgres", "postgres")

    async def follow(self, primary: Postgres, name: str) -> None:
        source = f"host=127.0.0.1 port={primary.port} user=postgres application_name={name}"
        self._rootfs.run(["pg_basebackup", "-D", DATA, "-d", source, "-R", "-N", "-c", "fast"], data=self._volume)
        await self.start()

    async def start(self) -> None:
        settings = ["listen_addresses=127.0.0.1", f"port={self.port}", "fsync=off", "autovacuum=off"]
        settings += [f"shared_preload_libraries={self._libraries}", "unix_socket_directories="]
        settings += ["timescaledb.telemetry_level=off"] if "timescaledb" in self._libraries else []
        (self._volume / "pgdata" / "postmaster.pid").unlink(missing_ok=True)
        argv = ["postgres", "-D", DATA, *(f"--{setting}" for setting in settings)]
        self._process = self._rootfs.popen(argv, data=self._volume, stderr=subprocess.DEVNULL)
        deadline = time.monotonic() + 60
        while True:
            try:
                return await self.execute("SELECT", "postgres", "postgres")
            except (OSError, asyncpg.PostgresError):
                if time.monotonic() > deadline:
                    raise
                await asyncio.sleep(0.1)

    def stop(self, how: signal.Signals = signal.SIGQUIT) -> None:
        if self._process:
            os.kill(inner_pid(self._process.pid), how)
            self._process.wait(60)
            self._process = None

    def client(self, program: str, *arguments: str) -> str:
        return self._rootfs.run([program, "-h", "127.0.0.1", "-p", str(self.port), *arguments])

    async def connect(self, database: str, user: str = "app") -> Any:
        return await asyncpg.connect(host="127.0.0.1", port=self.port, database=database, user=user, ssl=False)

    @asynccontextmanager
    async def session(self, database: str = "app", user: str = "app") -> AsyncIterator[Any]:
        connection = await self.connect(database, user)
        try:
            yield connection
        finally:
            await connection.close()

    async def execute(self, sql: str, database: str = "app", user: str = "app") -> None:
        async with self.session(database, user) as connection:
            await connection.execute(sql)

    async def reset_statements(self) -> None:
        await self.execute("SELECT pg_stat_statements_reset()", "postgres", "postgres")

    def server(self, instance: str = "orders-1", user: str | None = None) -> Server:
        """Return the server as the monitor sees it or, with `user`, as a command with a URL does."""
        monitor, owner = (partial(self.connect, user=user or role) for role in (MONITOR_ROLE, INSIGHTS_ROLE))
        return Server(instance, monitor, owner, "postgres")
