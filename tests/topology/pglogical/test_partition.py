"""Links recover by themselves after the writers have been cut off from each other."""

from __future__ import annotations

import asyncio
import contextlib
import time

import pytest

from matriarch.sql.sessions import open_session
from tests.topology.pglogical.helpers import EVENTS, migrate, writing
from tests.topology.servers import HOST, Servers

CUT = 60.0


class Network:
    """Relays connections. A cut drops them at the server, as its TCP timeout would, and leaves the client waiting."""

    def __init__(self) -> None:
        self.is_cut = False
        self._clients: list[asyncio.StreamWriter] = []
        self._servers: list[asyncio.StreamWriter] = []

    async def relay(self, port: int) -> asyncio.Server:
        async def accept(client_reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
            if self.is_cut:
                client.close()
                return
            server_reader, server = await asyncio.open_connection(HOST, port)
            self._clients.append(client)
            self._servers.append(server)
            await asyncio.gather(self._copy(client_reader, server), self._copy(server_reader, client))

        return await asyncio.start_server(accept, HOST)

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while (data := await reader.read(65536)) and not writer.is_closing():
                writer.write(data)
        if not self.is_cut:
            writer.close()

    def cut(self) -> None:
        self.is_cut = True
        for server in self._servers:
            server.close()

    def close(self) -> None:
        for writer in (*self._clients, *self._servers):
            writer.close()


async def test_writers_converge_within_15_s_after_a_cut(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    await servers.start("pglogical", "w1", "w2")
    network = Network()
    ports = {member.name: member.port for member in servers.topology.members}
    urls = {name: servers.url(name) for name in ports}
    relays = {name: await network.relay(port) for name, port in ports.items()}
    for name, relay in relays.items():  # Only the links and migrations use the relays.
        servers.change(name, port=relay.sockets[0].getsockname()[1])
    password = servers.superuser_password
    monkeypatch.setattr(servers, "url", urls.get)
    monkeypatch.setattr(
        servers,
        "connect",
        lambda m: open_session(m.name, HOST, "app", "postgres", password, servers.tls, port=ports[m.name]),
    )
    try:
        await servers.settle()
        await migrate(servers, EVENTS)
        async with writing(servers, "w1", "w2", pause=0.1) as load:
            network.cut()
            end = time.monotonic() + CUT
            while time.monotonic() < end:
                outcome = await servers.reconcile()
                await asyncio.sleep(outcome.requeue)
            assert [(link.up, link.lag_milliseconds > CUT * 500) for link in outcome.links] == [(False, True)] * 2
            assert {member.state for member in outcome.members.values()} == {"Active"}
            assert {problem.reason for problem in outcome.problems} == {"LinkDown"}
            network.is_cut = False
            started = time.monotonic()
            await servers.settle()
        assert not await load.missing(servers)
        assert time.monotonic() - started < 15
        assert not load.errors
        assert all(password not in primary.log.read_text() for primary in servers.primaries.values())
    finally:
        network.close()
        for relay in relays.values():
            relay.close()
