"""Migrations, load and comparisons for the tests of multi-primary clusters."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import uuid
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import asyncpg

from matriarch.migrations.deploy import DeployResult, deploy
from matriarch.migrations.source import Tool, read_migrations
from matriarch.topology.pglogical.migration import open_database
from matriarch.topology.pglogical.pause import drain, open_writers
from tests.topology.servers import Servers

EVENTS = "CREATE TABLE events (id serial PRIMARY KEY, token text NOT NULL, body text)"


async def migrate(servers: Servers, *scripts: str) -> DeployResult:
    """Deploy the scripts as numbered migrations. Pass the earlier ones again."""
    with tempfile.TemporaryDirectory() as folder:
        for number, script in enumerate(scripts, 1):
            Path(folder, f"{number:03}_step.sql").write_text(script)  # noqa: ASYNC240
        return await migrate_folder(servers, Path(folder))


async def migrate_folder(servers: Servers, folder: Path, tool: Tool = "sql") -> DeployResult:
    source = read_migrations(folder, tool)
    async with open_database(servers.members, servers.url("w1")) as database:
        return await deploy(database, source, allow_destructive=[file.name for file in source.files])


async def start(servers: Servers, *scripts: str, standby: bool = False, **topology: object) -> None:
    """Start two linked writers, and deploy the scripts."""
    await servers.start("pglogical", "w1", "w2", standby=standby, **topology)
    await servers.settle()
    if scripts:
        await migrate(servers, *scripts)


async def run(servers: Servers, name: str, *statements: str) -> None:
    session = await servers.client(name)
    try:
        for statement in statements:
            await session.execute(statement)
    finally:
        await session.close()


async def converge(servers: Servers) -> None:
    async with open_writers(servers.members) as sessions:
        await drain(sessions, timeout=30)


async def rows(servers: Servers, query: str) -> list[tuple[object, ...]]:
    """Return the query's result once the links have drained. It must be the same on all writers."""
    await converge(servers)
    first, *others = [[tuple(row) for row in await servers.sql(name, query)] for name in servers.primaries]
    for other in others:
        assert other == first, ([row for row in first if row not in other], [row for row in other if row not in first])
    return first


@dataclass
class Load:
    acknowledged: set[str] = field(default_factory=set)
    errors: Counter[str] = field(default_factory=Counter)  # by SQLSTATE

    async def grow(self, count: int = 20) -> None:
        goal = len(self.acknowledged) + count
        async with asyncio.timeout(30):
            while len(self.acknowledged) < goal:  # noqa: ASYNC110
                await asyncio.sleep(0.02)

    async def missing(self, servers: Servers) -> set[str]:
        return self.acknowledged - {
            token for _, token in await rows(servers, "SELECT id, token FROM events ORDER BY 1")
        }


@contextlib.asynccontextmanager
async def writing(servers: Servers, *names: str, pause: float = 0.01) -> AsyncIterator[Load]:
    """Insert into `events` on these writers, reconnecting after every error."""
    load = Load()
    stop = asyncio.Event()

    async def write(name: str) -> None:
        while not stop.is_set():
            try:
                session = await servers.client(name)
                try:
                    while not stop.is_set():
                        token = uuid.uuid4().hex
                        await session.execute("INSERT INTO events (token) VALUES ($1)", token)
                        load.acknowledged.add(token)
                        await asyncio.sleep(pause)
                finally:
                    session.terminate()
            except (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError) as error:
                load.errors[getattr(error, "sqlstate", "lost")] += 1
                await asyncio.sleep(0.1)

    tasks = [asyncio.create_task(write(name)) for name in names]
    try:
        await load.grow()
        yield load
    finally:
        stop.set()
        await asyncio.wait(tasks, timeout=10)  # A cancelled INSERT could still commit.
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
