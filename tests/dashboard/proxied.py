"""A project on a machine of its own, whose `matriarch serve` a team reaches through nginx with TLS.

The project and the proxy each have a network namespace. The test's own network stays as it is: it has only the proxy's
listening socket, so it cannot reach `serve` in any other way.
"""

from __future__ import annotations

import ctypes
import http.client
import socket
import sqlite3
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from dev.servers.nginx import reverse_proxy
from tests.faults.namespaces import Network
from tests.support.postgres import Postgres, programs_of
from tests.support.project import Project
from tests.support.serve import PATIENCE, Client, Serve

ENGINES = ("sqlite", "postgresql")
_SHOP = """
CREATE TABLE orders (id integer PRIMARY KEY);
WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < 100)
INSERT INTO orders SELECT id FROM ids;
"""


class ProxyClient(Client):
    """It verifies the proxy's certificate."""

    def __init__(self, port: int, log: Path, authority: Path) -> None:
        super().__init__(port, log)
        self._tls = ssl.create_default_context(cafile=authority)

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPSConnection("localhost", self.port, timeout=PATIENCE, context=self._tls)


@dataclass(frozen=True)
class Site:
    url: str
    """What a browser opens. It signs in with `tests.support.serve.TOKEN`."""
    api: ProxyClient
    serve: Serve
    project: Project
    """Run its commands in a block of `inside`."""
    postgres: Postgres | None
    machine: int

    @contextmanager
    def inside(self) -> Iterator[None]:
        with _in_network_of(self.machine):
            yield

    def sql(self, statement: str, database: str = "shop") -> list[str]:
        """Return the first column. For SQLite, `database` is the name of a file in the project, without `.db`."""
        if self.postgres is not None:
            with self.inside():
                return self.postgres.sql(statement, database=database)
        with (
            closing(sqlite3.connect(self.project.folder / f"{database}.db", timeout=PATIENCE)) as connection,
            connection,
        ):
            return [str(row[0]) for row in connection.execute(statement)]


@contextmanager
def proxied_site(engine: str, *options: str, prefix: str = "", **settings: str) -> Iterator[Site]:
    """Run `serve` with `options` for the database `shop`, which has 100 `orders`. `settings` go into `.env`."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="proxied", dir="/tmp")))
        folder.chmod(0o755)  # for PostgreSQL's account
        network = stack.enter_context(closing(Network()))
        proxy_machine, _ = network.add()
        machine, address = network.add()
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        port = listener.getsockname()[1]
        url = f"https://localhost:{port}{prefix}"

        project = Project(folder / "shop")
        with _in_network_of(machine):
            postgres = _create_database(engine, project, stack)
            database_url = postgres.url() if postgres else "file:./shop.db"
            project.write_settings(".env", {"DATABASE_URL": database_url, **settings})
            assert project.attempt("init").returncode == 0
            serve = stack.enter_context(project.serve("--listen", "0.0.0.0", "--public-url", url, *options))
        stack.callback(lambda: print(f"$ matriarch serve\n{serve.output}"))

        launcher = ["nsenter", "-t", str(proxy_machine), "-n"]
        proxy = reverse_proxy(
            folder / "nginx", listener, f"http://{address}:{serve.port}", prefix=prefix, launcher=launcher
        )
        authority = stack.enter_context(proxy)
        yield Site(url, ProxyClient(port, serve.log, authority), serve, project, postgres, machine)


def _create_database(engine: str, project: Project, stack: ExitStack) -> Postgres | None:
    if engine == "sqlite":
        with closing(sqlite3.connect(project.folder / "shop.db")) as connection:
            connection.executescript(_SHOP)
        return None
    postgres = Postgres(programs_of(17), project.folder.with_name("postgres"))
    stack.callback(postgres.stop, crash=True)
    postgres.start()
    postgres.sql("CREATE DATABASE shop", database="postgres")
    postgres.sql(_SHOP)
    project.variables["PATH"] = f"{postgres.programs}:{project.environment['PATH']}"
    return postgres


@contextmanager
def _in_network_of(pid: int) -> Iterator[None]:
    """Move this thread, and so the sockets and processes that it creates. Do not await anything in the block."""
    setns = ctypes.CDLL(None).setns  # `os` has it only from Python 3.12
    with Path("/proc/thread-self/ns/net").open() as own, Path(f"/proc/{pid}/ns/net").open() as other:
        assert setns(other.fileno(), 0) == 0
        try:
            yield
        finally:
            assert setns(own.fileno(), 0) == 0
