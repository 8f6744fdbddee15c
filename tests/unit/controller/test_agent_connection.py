"""Health checks poll an agent over one kept connection, and trust neither its identity nor its response."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

import pytest
from aiohttp import web

from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.common.handshake import load_pair
from matriarch.controller import agent_client
from matriarch.controller.agent_client import AgentClient, AgentCredentials

CA = pki.create_ca("orders", "prod", datetime.now(UTC))
CREDENTIALS = AgentCredentials("prod", "orders", CA, CA.certificate)


@dataclass
class Agent:
    together: bool
    client: AgentClient = field(default_factory=AgentClient)
    status: dict = field(default_factory=lambda: {"role": "primary"})
    code: int = 200
    delay: float = 0.0
    connections: list = field(default_factory=list)

    async def respond(self, request: web.BaseRequest) -> web.Response:
        if request.transport not in self.connections:
            self.connections.append(request.transport)
        status = self.status
        await asyncio.sleep(self.delay)
        return web.json_response(status, status=self.code)

    async def poll(self, instance: str = "orders-1", limit: float = 5, credentials=CREDENTIALS) -> dict:
        if not self.together:
            return await self.client.poll(credentials, instance, "127.0.0.1", limit=limit)
        if answers := await self.client.poll_all(credentials, {instance: "127.0.0.1"}, limit=limit):
            return answers[instance]
        raise Unavailable(instance)


@pytest.fixture(params=["poll", "poll_all"])
async def agent(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Agent]:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=CA.certificate)
    context.verify_mode = ssl.CERT_REQUIRED
    load_pair(context, pki.issue(CA, "orders-1", [CREDENTIALS.host("orders-1")], datetime.now(UTC), server=True))
    agent = Agent(together=request.param == "poll_all")
    runner = web.ServerRunner(web.Server(agent.respond))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    monkeypatch.setattr(agent_client, "PORT", runner.addresses[0][1])
    yield agent
    await agent.client.close()
    await runner.cleanup()


async def test_polls_share_a_connection_until_the_agent_restarts(agent: Agent) -> None:
    for size, delay in ((0, 0), (100_000, 0), (7, 0.2), (5, 0)):
        agent.status = {"reason": "x" * size}
        agent.delay = delay
        assert await agent.poll() == agent.status
    assert len(agent.connections) == 1
    agent.connections[0].abort()
    assert await agent.poll() == agent.status
    assert len(agent.connections) == 2


async def test_a_late_response_is_not_taken_for_the_next_one(agent: Agent) -> None:
    await agent.poll()
    agent.delay = 0.2
    with pytest.raises(Unavailable):
        await agent.poll(limit=0.05)
    agent.status = {"role": "replica"}
    assert await agent.poll() == {"role": "replica"}


@pytest.mark.parametrize(("code", "size"), [(503, 0), (200, 2 << 20)])
async def test_an_error_or_an_oversized_response_is_no_status(agent: Agent, code: int, size: int) -> None:
    await agent.poll()
    agent.code = code
    agent.status = {"reason": "x" * size}
    with pytest.raises(Unavailable):
        await agent.poll()


async def test_the_agent_must_be_this_instance_under_the_current_ca(agent: Agent) -> None:
    await agent.poll()
    with pytest.raises(Unavailable):
        await agent.poll("orders-2")
    other = pki.create_ca("orders", "prod", datetime.now(UTC))
    with pytest.raises(Unavailable):
        await agent.poll(credentials=replace(CREDENTIALS, bundle=other.certificate))
