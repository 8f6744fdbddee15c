"""Fixtures that run the image's PgBouncer and its gate in front of two real servers and a fake Service.

The pooler connects through that Service until a test gives its gate an endpoint.
"""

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
from matriarch.agent.pooler.primary import Sentinel, connect_to_primary
from matriarch.agent.pooler.resolver import Resolver
from matriarch.decide.instance.write_endpoint import WriteEndpoint
from matriarch.postgres.config.pgbouncer import POOLER_ROLE, Pool, render, with_resolver
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

SERVICE_NAME = "orders-rw.test.svc"
SERVICE_ADDRESS = "127.0.0.50"


class Service:
    """A fake Kubernetes Service: a TCP proxy to `target` that closes new connections if there is none."""

    def __init__(self) -> None:
        self.target: Member | None = None
        self.port = 0
        self.delay = 0.0  # seconds before a new connection reaches the target
        self._server: asyncio.Server | None = None
        self._work: set[asyncio.Task[None]] = set()

    async def start(self, port: int) -> None:
        self._server = await asyncio.start_server(self._serve, SERVICE_ADDRESS, port)
        self.port = port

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


def endpoint(member: Member, epoch: int) -> WriteEndpoint:
    return WriteEndpoint(member.instance, member.address, epoch)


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
        host=SERVICE_NAME if isinstance(service, Service) else "127.0.0.1",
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
    if isinstance(service, Service):
        text = with_resolver(text, str(folder / "resolv.conf"))
    settings = folder / "pgbouncer.ini"
    settings.write_text(text.replace("listen_addr = *", "listen_addr = 127.0.0.1"))
    return settings


@pytest.fixture
async def service(box: Box) -> AsyncIterator[Service]:
    service = Service()
    await service.start(box.port)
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

    async def connect(address: str | None, seconds: float) -> Sentinel:
        address = address or SERVICE_ADDRESS
        return await connect_to_primary(SERVICE_NAME, folder, seconds, address=address, port=box.port)

    path = folder / f".s.PGSQL.{port}"
    gate = Gate(path, connect)
    resolver = Resolver(SERVICE_ADDRESS, gate.primary_address)
    await resolver.start(folder / "resolv.conf")
    with (folder / "log").open("wb") as log:
        program = subprocess.Popen([box.bin / "pgbouncer", settings], stdout=log, stderr=log)  # noqa: ASYNC220 - ended below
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
    resolver.close()
    pooler.console.close()
    pooler.program.kill()
    pooler.program.wait()
    print((folder / "log").read_text()[-4000:])
