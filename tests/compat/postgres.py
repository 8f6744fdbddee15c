"""Run the PostgreSQL of the product's image on a data directory, and summarize the rows in it."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from dev.clients.kubectl import wait
from dev.containers import rootfs
from dev.host import run, succeeds
from tests.compat.release import V0_3_FIRST, Checkout
from tests.postgres.backup.bed import install_tools

DATABASE = "shop"


@contextlib.contextmanager
def workspace() -> Iterator[Path]:
    """Put the image's programs on PATH, and yield a folder that they can see and that is short enough for sockets."""
    with tempfile.TemporaryDirectory(prefix="compat", dir="/tmp") as name:
        tools = Path(name) / "bin"
        tools.mkdir()
        install_tools(rootfs.ensure().path, tools)
        # The image has matriarch-wal in /usr/local/bin, and the server inherits this PATH.
        with mock.patch.dict(os.environ, PATH=f"{tools}:{os.environ['PATH']}:/usr/local/bin"):
            yield Path(name)


@contextlib.contextmanager
def background(
    command: list[str], log: Path, env: Mapping[str, str] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process during the block. If the block fails, the error shows the end of the process's log."""
    with log.open("ab") as file:
        process = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    try:
        yield process
    except Exception as error:
        error.add_note(f"{log}:\n{log.read_text()[-2000:]}")
        raise
    finally:
        process.send_signal(signal.SIGINT)
        try:
            process.wait(60)
        finally:
            process.kill()


@dataclass(frozen=True, slots=True)
class Server:
    """A server whose socket is in its data directory, as in a restored copy."""

    data: Path

    def url(self, database: str = "postgres", user: str = "postgres") -> str:
        return f"postgresql://{user}@/{database}?host={self.data}"

    def create(self) -> Server:
        run("initdb", "-D", self.data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "-k", "-N")
        self.configure("listen_addresses = ''", f"unix_socket_directories = '{self.data}'")
        return self

    def configure(self, *settings: str) -> None:
        with (self.data / "postgresql.conf").open("a") as file:
            file.writelines(f"{setting}\n" for setting in settings)

    @contextlib.contextmanager
    def running(self) -> Iterator[Server]:
        """Start the server and wait until it accepts connections. A restored copy first ends its recovery."""
        with background(["postgres", "-D", str(self.data), "-F"], self.data.with_suffix(".log")) as process:

            def ready() -> bool:
                assert process.poll() is None, "PostgreSQL has exited"
                return succeeds("psql", "-X", self.url(), "-c", "SELECT 1")

            wait("PostgreSQL's start", ready, timeout=90)
            yield self

    def sql(self, script: str, database: str = DATABASE) -> str:
        return run("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url(database), stdin=script, timeout=120).strip()

    def switch_wal(self) -> None:
        """Close the current segment, and wait until it is archived."""
        segment = self.sql("SELECT pg_walfile_name(pg_switch_wal() - 1)")
        query = f"SELECT last_archived_wal >= '{segment}' FROM pg_stat_archiver"
        wait("the archiver", lambda: self.sql(query) == "t", timeout=120)

    def dump(self, database: str) -> str:
        """Return a psql script that creates the database, with its owners and privileges."""
        return run("pg_dump", "--create", self.url(database), timeout=120)

    def digest(self) -> list[str]:
        """Return row counts and hashes of all tables, and the other objects that data.sql creates."""
        return self.sql((V0_3_FIRST.data / "digest.sql").read_text()).splitlines()


def recorded_server(data: Path) -> Server:
    """Return the server of a data directory that was recorded at another path."""
    server = Server(data)
    server.configure(f"unix_socket_directories = '{data}'")
    return server


@contextlib.contextmanager
def archiver(server: Server, store: Path, key: Path) -> Iterator[None]:
    """Run the WAL archiver, which the server uses from its next start."""
    socket = server.data.with_name("archiver")
    server.configure("archive_mode = on", f"archive_command = 'matriarch-wal --socket {socket} push %p %f'")
    settings = {
        "cluster": {"namespace": "compat", "name": "orders", "uid": "0000-1111"},
        "store": {"local": {"path": str(store)}},
        "pgdata": str(server.data),
        "keys": [key.name],
        "key_folder": str(key.parent),
        "socket": str(socket),
        "spool": str(server.data.with_name("spool")),
        "leads": True,
    }
    module = "matriarch.backup.postgresql.wal_archive.main"
    checkout = Checkout()
    environment = checkout.environment({"MATRIARCH_ARCHIVE": json.dumps(settings)})
    with background(checkout.module(module), socket.with_suffix(".log"), environment):
        wait("the archiver's socket", socket.exists, timeout=60)
        yield
