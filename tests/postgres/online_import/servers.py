"""Local servers of several major versions, a pair of databases to import between, and a write load."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import asyncpg
import pytest

from dev.machine.ports import free_port
from matriarch.common.errors import Refused, Unavailable
from matriarch.online_import.engine import Importer
from matriarch.online_import.model import Options, Router
from matriarch.online_import.side import DRIVER_ERRORS
from matriarch.sql.server import Server
from tests.postgres.backup.bed import Postgres

PASSWORD = "s3cret-of-the-tests"
LEDGER = "CREATE TABLE ledger (id serial PRIMARY KEY, token int NOT NULL)"
VARIED = Path(__file__).with_name("varied.sql").read_text()
CHANGES = """
    INSERT INTO "json_table" DEFAULT VALUES; UPDATE "json_table" SET n = n + 1; UPDATE tok SET t = t || 'x';
    UPDATE keyless SET n = n + 1; UPDATE deferred_key SET n = n + 1; UPDATE no_identity SET place = 3 - place;
    INSERT INTO events (k) VALUES (0); UPDATE events SET k = 1 - k; UPDATE parent SET n = n + 1;
    TRUNCATE scratch; INSERT INTO scratch DEFAULT VALUES; SELECT nextval('falling')
"""
_SETTINGS = """
listen_addresses = '127.0.0.1'
wal_level = logical
wal_retrieve_retry_interval = 100ms
max_prepared_transactions = 2
shared_buffers = 32MB
fsync = off
log_statement = ddl
"""


class LocalServer(Postgres):
    """A server that requires passwords over TCP. The role `admin` is shaped like the owner of a hosted database."""

    def __init__(self, folder: Path, programs: Path) -> None:
        super().__init__(folder, free_port("127.0.0.1"))
        self.programs = programs
        folder.mkdir()
        folder.chmod(0o777)

    def initialize(self, settings: str = "") -> LocalServer:
        self._run("initdb", "-Upostgres", "--auth-local=trust", "--auth-host=scram-sha-256", "--locale=C.UTF-8")
        self.configure(_SETTINGS + settings).start()
        self.sql(
            "SET log_statement = none",
            f"ALTER ROLE postgres PASSWORD '{PASSWORD}'",
            f"CREATE ROLE admin LOGIN REPLICATION PASSWORD '{PASSWORD}'",
            f"CREATE ROLE web LOGIN PASSWORD '{PASSWORD}'",
        )
        if self.sql("SELECT FROM pg_roles WHERE rolname = 'pg_create_subscription'"):
            self.sql("GRANT pg_create_subscription TO admin")
        return self

    def replica(self, folder: Path) -> LocalServer:
        standby = LocalServer(folder, self.programs)
        standby._run("pg_basebackup", "-Rcfast", "-d", f"host={self.folder} port={self.port} user=postgres")
        return standby.configure("cluster_name = replica").start()

    def configure(self, settings: str = "") -> LocalServer:
        with (self.folder / "data/postgresql.conf").open("a") as file:
            file.write(f"{settings}\nport = {self.port}\nunix_socket_directories = '{self.folder}'\n")
        return self

    def start(self, program: str = "postgres") -> LocalServer:
        super().start(str(self.programs / program))
        return self

    def url(self, database: str = "postgres", user: str = "postgres") -> str:
        return f"{super().url(database, user)}&port={self.port}"

    def sql(self, *statements: str, **where: str) -> list[tuple[Any, ...]]:
        with ThreadPoolExecutor(1) as thread:  # The test's event loop may be running.
            return thread.submit(super().sql, *statements, **where).result()

    def _run(self, program: str, *arguments: str) -> None:
        subprocess.run(
            [self.programs / program, "-ND", self.folder / "data", *arguments],
            check=True,
            timeout=120,
            stdout=subprocess.DEVNULL,
        )


@dataclass
class Database:
    server: LocalServer
    name: str
    login: str  # of the import
    password: str = PASSWORD

    def url(self, user: str | None = None) -> str:
        return f"postgresql://{user or self.login}:{quote(self.password)}@127.0.0.1:{self.server.port}/{self.name}"

    @contextlib.asynccontextmanager
    async def session(self, user: str = "admin") -> AsyncIterator[asyncpg.Connection]:
        """Connect as an application that overrides the read-only default."""
        session = await asyncpg.connect(
            host=str(self.server.folder),
            port=self.server.port,
            user=user,
            database=self.name,
            server_settings={"default_transaction_read_only": "off"},
        )
        try:
            yield session
        finally:
            session.terminate()

    async def execute(self, script: str, user: str = "admin") -> None:
        async with self.session(user) as session:
            await session.execute(script, timeout=60)

    async def column(self, query: str) -> list[Any]:
        async with self.session("postgres") as session:
            return [row[0] for row in await session.fetch(query)]

    async def is_writable(self) -> bool:
        try:
            await self.execute("DELETE FROM ledger WHERE false", "postgres")
        except asyncpg.ReadOnlySQLTransactionError:
            return False
        return True

    async def replication_objects(self) -> list[str]:
        return await self.column("""
            SELECT slot_name FROM pg_replication_slots WHERE database = current_database()
            UNION ALL SELECT pubname FROM pg_publication UNION ALL SELECT subname FROM pg_subscription""")

    def dump(self, *options: str) -> list[str]:
        """Return pg_dump's lines, sorted because the physical order of rows may differ."""
        command = ["pg_dump", "-Nmatriarch_import", *options, self.url("postgres")]
        lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
        return sorted(line for line in lines if line and not line.startswith(("--", "\\restrict", "\\unrestrict")))

    def drop(self) -> None:
        if self.server.process is None:
            return
        for (name,) in self.server.sql(
            f"SELECT subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = '{self.name}'"
        ):
            steps = "ALTER {} DISABLE", "ALTER {} SET (slot_name = NONE)", "DROP {}"
            statements = [step.format(f"SUBSCRIPTION {name}") for step in steps]
            self.server.sql("SET default_transaction_read_only = off", *statements, database=self.name)
        self.server.sql(f"ALTER DATABASE {self.name} ALLOW_CONNECTIONS false")
        while self.server.sql(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{self.name}'"):
            time.sleep(0.02)
        self.server.sql(f"DROP DATABASE {self.name}")


@dataclass
class Pair:
    source: Database
    target: Database

    def importer(self, router: Router | None = None, **options: Any) -> Importer:
        source = Server.from_url(self.source.url())
        target = Server.from_url(self.target.url())
        return Importer(source, target, Options(**{"timeout": 20, **options}), router=router, confirm=lambda _: None)

    async def command(self, *arguments: str, code: int = 0, kill_after: str = "") -> str:
        """Run `matriarch import`. `kill_after` names a function after whose first call the process gets SIGKILL."""
        module = ["tests.postgres.online_import.killed", kill_after] if kill_after else ["matriarch.cli.main"]
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", *module, "import", *arguments),
            *("--url", self.source.url(), "--to", self.target.url()),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        )
        output = (await process.communicate())[0].decode()
        assert process.returncode == (-signal.SIGKILL if kill_after else code), output
        assert PASSWORD not in output
        return output

    async def writable(self) -> list[str]:
        return [name for name in ("source", "target") if await getattr(self, name).is_writable()]


@dataclass
class Load:
    """Clients that write to whichever side accepts it, and reconnect at once. They would expose two writable sides."""

    pair: Pair
    statement: str = ""
    acknowledged: set[int] = field(default_factory=set)
    errors: list[Exception] = field(default_factory=list)
    _tokens: itertools.count[int] = field(default_factory=itertools.count)
    _running: bool = False

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Load]:
        self._running = True
        clients = asyncio.gather(self._client("admin"), self._client("postgres"))
        try:
            await self.progress()
            yield self
            await self.progress()
        finally:
            self._running = False
            await clients

    async def progress(self) -> None:
        goal = len(self.acknowledged) + 5
        await wait_until(lambda: len(self.acknowledged) >= goal)

    async def assert_complete(self, database: Database) -> None:
        tokens = await database.column("SELECT token FROM ledger")
        assert self.acknowledged <= set(tokens)
        assert len(tokens) == len(set(tokens))
        assert not [error for error in self.errors if isinstance(error, asyncpg.IntegrityConstraintViolationError)]

    async def _client(self, user: str) -> None:
        databases = itertools.cycle((self.pair.source, self.pair.target))
        while self._running:
            try:
                async with next(databases).session(user) as session:
                    await session.execute("SET synchronous_commit = off")
                    while self._running:
                        token = next(self._tokens)
                        await session.execute(f"BEGIN READ WRITE; INSERT INTO ledger (token) VALUES ({token})")
                        await session.execute(f"{self.statement}; COMMIT")
                        self.acknowledged.add(token)
                        await asyncio.sleep(0.01)
            except DRIVER_ERRORS as error:
                self.errors.append(error)
                await asyncio.sleep(0.03)


async def wait_until(condition: Callable[[], Any]) -> None:
    deadline = time.monotonic() + 30
    while True:
        result = condition()
        if inspect.isawaitable(result):
            result = await result
        if result:
            return
        assert time.monotonic() < deadline
        await asyncio.sleep(0.05)


async def refusal_reason(operation: Awaitable[object]) -> str:
    """Return the reason for which the operation fails."""
    with pytest.raises((Refused, Unavailable)) as caught:
        await operation
    print(caught.value)
    return caught.value.reason


async def findings_by_reason(pair: Pair, severity: str, **options: Any) -> dict[str, str]:
    """Return the check's messages of one severity, by reason."""
    found = [finding for finding in (await pair.importer(**options).check()).findings if finding.severity == severity]
    print(*found, sep="\n")
    return {finding.reason: " ".join(str(f) for f in found if f.reason == finding.reason) for finding in found}
