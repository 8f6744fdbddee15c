"""Fixtures that run the image's PgBouncer and its gate in front of two real servers, through a fake Service."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import asyncpg
import pytest

from matriarch.agent.pooler.console import Console
from matriarch.agent.pooler.gate import Gate
from matriarch.agent.pooler.primary import connect_to_primary
from matriarch.postgres.config.pgbouncer import POOLER_ROLE, Pool, render
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming


class Service:
    """A fake Kubernetes Service: a TCP proxy to `target` that closes new connections if there is none."""

    def __init__(self) -> None:
        self.target: Member | None = None
        self.port = 0
        self.delay = 0.0  # seconds before a new connection reaches the target
        self._server: asyncio.Server | None = None
        self._work: set[asyncio.Task[None]] = set()

    async def start(self, address: str = "127.0.0.1", port: int = 0) -> None:
        self._server = await asyncio.start_server(self._serve, address, port)
        self.port = self._server.sockets[0].getsockname()[1]

    async def close(self) -> None:
        assert self._server is not None
        self._server.close()
        for task in self._work:
            task.cancel()
        await asyncio.gather(*self._work, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._work.add(task)
        ends = [writer]
        pumps = []
        try:
            await asyncio.sleep(self.delay)
            if self.target is None:
                return
            server_reader, server_writer = await asyncio.open_connection(self.target.address, self.target.box.port)
            ends.append(server_writer)
            pumps = [
                asyncio.create_task(_pump(reader, server_writer)),
                asyncio.create_task(_pump(server_reader, writer)),
            ]
            await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
        except (OSError, asyncio.CancelledError):
            return
        finally:
            self._work.discard(task)
            for pump in pumps:
                pump.cancel()
            for end in ends:
                end.close()
            await asyncio.gather(*pumps, *(end.wait_closed() for end in ends), return_exceptions=True)


async def _pump(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await source.read(65536):
            target.write(data)
            await target.drain()


@dataclass
class Pooler:
    """PgBouncer with its gate, as in its Pod."""

    folder: Path
    port: int
    program: subprocess.Popen[bytes]
    gate: Gate
    console: Console
    keeper: asyncio.Task[None] | None = None
    clients: list[asyncpg.Connection[asyncpg.Record]] = field(default_factory=list)

    async def connect(
        self, user: str = "app", password: str = "secret", **options: object
    ) -> asyncpg.Connection[asyncpg.Record]:
        client: asyncpg.Connection[asyncpg.Record] = await asyncpg.connect(
            host="127.0.0.1", port=self.port, user=user, password=password, database="app", ssl="require", **options
        )
        self.clients.append(client)
        return client

    async def servers(self) -> list[dict[str, str]]:
        return await self.console.query("SHOW SERVERS")


def write_settings(
    folder: Path,
    port: int,
    service: Service | Box,
    mode: str,
    *,
    reset: bool = True,
    size: int = 10,
    **options: dict[str, str],
) -> Path:
    pool = Pool(
        host="127.0.0.1",
        mode=mode,
        minimum=min(2, size),
        maximum=size,
        clients=100,
        acquire=30_000,
        connect=30_000,
        idle=30_000,
        lifetime=3_600_000,
        reset=reset,
        **options,
    )
    text = render(pool, socket_dir=str(folder), tls_folder=str(folder))
    text = text.replace("port=5432", f"port={service.port}").replace("listen_port = 5432", f"listen_port = {port}")
    settings = folder / "pgbouncer.ini"
    settings.write_text(text.replace("listen_addr = *", "listen_addr = 127.0.0.1"))
    return settings


@pytest.fixture
async def service() -> AsyncIterator[Service]:
    service = Service()
    await service.start()
    yield service
    await service.close()


@pytest.fixture
async def pair(box: Box) -> tuple[Member, Member]:
    primary = await box.primary()
    standby = await box.standby(2, primary, standby_names="")
    await primary.sql("CREATE TABLE t (i int PRIMARY KEY)")
    await primary.sql("ALTER TABLE t OWNER TO app")
    await wait_streaming(primary, standby)
    return primary, standby


@pytest.fixture
async def pooler(
    box: Box, pair: tuple[Member, Member], service: Service, request: pytest.FixtureRequest
) -> AsyncIterator[Pooler]:
    """Run PgBouncer. The fixture's optional parameter is the pool mode."""
    service.target = pair[0]
    folder = box.root / "pooler"
    folder.mkdir()
    box.ca.issue(POOLER_ROLE, folder)
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    settings = write_settings(folder, port, service, getattr(request, "param", "transaction"))
    with (folder / "log").open("wb") as log:
        program = subprocess.Popen([box.bin / "pgbouncer", settings], stdout=log, stderr=log)  # noqa: ASYNC220 - ended below
    path = folder / f".s.PGSQL.{port}"
    gate = Gate(path, lambda seconds: connect_to_primary("127.0.0.1", folder, seconds, port=service.port))
    pooler = Pooler(folder, port, program, gate, Console(path))
    await eventually(path.exists, "PgBouncer listens")
    pooler.keeper = asyncio.create_task(gate.run())
    await eventually(lambda: gate.connected_instance is not None, "the primary is known")
    yield pooler
    pooler.keeper.cancel()
    await asyncio.gather(pooler.keeper, return_exceptions=True)
    for client in pooler.clients:
        client.terminate()
    await gate.close()
    pooler.console.close()
    pooler.program.kill()
    pooler.program.wait()
    print((folder / "log").read_text()[-4000:])
