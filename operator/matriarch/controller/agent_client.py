"""The HTTP client for the agents in a cluster's Pods. Calls use mutual TLS and short timeouts, and are not retried.

The controller keeps no certificate on disk. For each cluster it issues itself a client certificate from the cluster's
CA, holds it in memory, and renews it before it expires.
"""

from __future__ import annotations

import asyncio
import json
import resource
import ssl
import time
from collections import OrderedDict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

import aiohttp

from matriarch.common import pki
from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.handshake import load_pair
from matriarch.common.x509 import relax_x509_checks
from matriarch.controller.agent_connection import AgentConnection
from matriarch.resources import names

COMMON_NAME = "matriarch-controller"
PORT = 7443
_CERTIFICATE_LIFETIME = timedelta(hours=24)
_MAX_CONTEXTS = 2000  # maximum number of cached TLS contexts
_MAX_RESPONSE_BYTES = 1 << 20  # maximum size of a response, in bytes
_IDLE_TIMEOUT = 60.0  # seconds after which an unused connection of `poll` is closed
_USUAL_POLL = 0.1  # seconds within which most agents answer


class AgentTimeout(Unavailable):
    """The agent sent no response in time. It may have received the request and may still carry it out."""


@dataclass(frozen=True, slots=True)
class AgentCredentials:
    """The name of a cluster and its decoded CA Secret (`…-ca`), which are needed to connect to its agents."""

    namespace: str
    cluster: str
    authority: pki.Pair
    bundle: str
    borrowed: pki.Pair | None = None
    """An instance's certificate, to present instead of one that `authority` issues."""

    def host(self, instance: str) -> str:
        """Return the host name in the instance's certificate."""
        return f"{instance}.{names.members_service(self.cluster)}.{self.namespace}.svc"


@dataclass(slots=True)
class AgentClient:
    """Calls agents from a single event loop.

    It caches one TLS context per cluster. Only `poll` reuses connections, because Pods can be replaced at any time.
    """

    _contexts: dict[tuple[str, str], tuple[str, float, ssl.SSLContext]] = field(default_factory=dict)
    _session: aiohttp.ClientSession | None = None
    _kept: OrderedDict[str, AgentConnection] = field(default_factory=OrderedDict)  # by host, least recently used first
    _max_kept: int = field(default_factory=lambda: resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 2)

    async def status(self, credentials: AgentCredentials, instance: str, ip: str, *, limit: float) -> dict[str, Any]:
        """Return the agent's status. Raises Unavailable if the agent does not respond within `limit` seconds."""
        return await self._call("GET /v1/status", credentials, instance, ip, limit=limit)

    async def poll(self, credentials: AgentCredentials, instance: str, ip: str, *, limit: float) -> dict[str, Any]:
        """Like `status`, but keep the connection for the next poll. A handshake costs the CPU of dozens of polls."""
        return await self._finish_poll(credentials, instance, ip, self._request(credentials, instance, ip), limit)

    async def poll_all(
        self, credentials: AgentCredentials, addresses: Mapping[str, str], *, limit: float
    ) -> dict[str, Mapping[str, Any]]:
        """Poll several agents, and return the answers of those that respond, by instance.

        One pause for all takes much less CPU than a task, a timeout and a wake-up for each. Only late agents get those.
        """
        waiting = {instance: self._request(credentials, instance, ip) for instance, ip in addresses.items()}
        answers: dict[str, Mapping[str, Any]] = {}
        pause = min(_USUAL_POLL, limit / 2)

        async def finish(instance: str) -> None:
            ip = addresses[instance]
            requested = waiting.pop(instance)
            with suppress(Unavailable):
                answers[instance] = await self._finish_poll(credentials, instance, ip, requested, limit - pause)

        try:
            await asyncio.sleep(pause)
            for instance, connection in list(waiting.items()):
                if connection is not None:
                    with suppress(OSError, ValueError):
                        body = connection.response_nowait(_MAX_RESPONSE_BYTES)
                        answers[instance] = self._keep(credentials.host(instance), connection, body)
                        del waiting[instance]
            if waiting:
                await asyncio.gather(*map(finish, waiting))
        finally:
            for connection in filter(None, waiting.values()):
                connection.close()
        return answers

    def _request(self, credentials: AgentCredentials, instance: str, ip: str) -> AgentConnection | None:
        """Request the status on the kept connection, which the caller then owns. Return None if none is usable."""
        if (kept := self._kept.pop(credentials.host(instance), None)) is None:
            return None
        if kept.address == (ip, PORT) and kept.context is self._cached_context(credentials):
            with suppress(OSError):
                kept.request_status()
                return kept
        kept.close()
        return None

    async def _finish_poll(
        self, credentials: AgentCredentials, instance: str, ip: str, connection: AgentConnection | None, limit: float
    ) -> dict[str, Any]:
        """Wait for the response on `connection`, or else ask on a new one."""
        host = credentials.host(instance)
        try:
            async with asyncio.timeout(limit):
                if connection is not None:
                    with suppress(OSError):  # the agent may have restarted
                        return self._keep(host, connection, await connection.response(_MAX_RESPONSE_BYTES))
                    connection.close()
                connection = AgentConnection((ip, PORT), host, await self._context(credentials))
                await connection.connect()
                connection.request_status()
                return self._keep(host, connection, await connection.response(_MAX_RESPONSE_BYTES))
        except (OSError, ValueError) as e:
            raise Unavailable(f"{instance}: /v1/status: {connection_error_text(e)}") from e
        finally:
            if connection is not None and self._kept.get(host) is not connection:
                connection.close()

    def _keep(self, host: str, connection: AgentConnection, body: bytes) -> dict[str, Any]:
        """Parse a response, and keep its connection for the next poll."""
        parsed = json.loads(body.decode())
        if (concurrent := self._kept.pop(host, None)) is not None:
            concurrent.close()
        self._kept[host] = connection
        idle_since = time.monotonic() - _IDLE_TIMEOUT
        while self._kept and (len(self._kept) > self._max_kept or next(iter(self._kept.values())).used_at < idle_since):
            self._kept.popitem(last=False)[1].close()
        return parsed if isinstance(parsed, dict) else {}

    async def switchover(
        self, credentials: AgentCredentials, instance: str, ip: str, to: str, *, limit: float = 5.0
    ) -> None:
        """Ask the primary to switch over to the instance `to`. Raises Refused with the agent's reason."""
        await self._call("POST /v1/switchover", credentials, instance, ip, body={"to": to}, limit=limit)

    async def take_over(
        self, credentials: AgentCredentials, instance: str, ip: str, epoch: int, *, limit: float = 15.0
    ) -> None:
        """Force an instance to become primary if the Lease is at `epoch`. Raises Refused with the agent's reason."""
        await self._call("POST /v1/takeover", credentials, instance, ip, body={"epoch": epoch}, limit=limit)

    async def restart(
        self, credentials: AgentCredentials, instance: str, ip: str, *, in_place: bool, limit: float = 5.0
    ) -> None:
        """Ask an agent to restart PostgreSQL. Raises Refused if the agent declines."""
        await self._call("POST /v1/restart", credentials, instance, ip, body={"in_place": in_place}, limit=limit)

    async def reconnect(self, credentials: AgentCredentials, instance: str, ip: str, *, limit: float = 5.0) -> None:
        """Ask a replica to reconnect to its upstream. Raises Refused if the agent declines."""
        await self._call("POST /v1/reconnect", credentials, instance, ip, limit=limit)

    async def end_segment(
        self, credentials: AgentCredentials, instance: str, ip: str, *, limit: float = 5.0
    ) -> dict[str, Any]:
        """Ask the primary to switch to a new WAL segment. Raises Refused if it does not archive WAL."""
        return await self._call("POST /v1/segment", credentials, instance, ip, limit=limit)

    async def store_record(self, credentials: AgentCredentials, instance: str, ip: str, packed: str) -> None:
        """Have an instance's archiver store the record of a restore point."""
        await self._call("POST /v1/record", credentials, instance, ip, body={"record": packed}, limit=8.0)

    async def elect(
        self, credentials: AgentCredentials, instance: str, ip: str, reason: str, *, limit: float = 1.0
    ) -> None:
        """Notify a replica that its primary seems to have failed. The replica verifies this itself."""
        await self._call("POST /v1/elect", credentials, instance, ip, body={"reason": reason}, limit=limit)

    async def close(self) -> None:
        """Close all connections."""
        while self._kept:
            self._kept.popitem()[1].close()
        if self._session is not None:
            await self._session.close()

    async def _call(
        self,
        call: str,
        credentials: AgentCredentials,
        instance: str,
        ip: str,
        *,
        limit: float,
        body: Mapping[str, Any] | None = None,
    ) -> dict[str, Any]:
        method, path = call.split()
        if self._session is None or self._session.closed:
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0, force_close=True),
                # Agents do not compress, and a small compressed response could expand to a huge one.
                auto_decompress=False,
                headers={"Accept-Encoding": "identity"},
            )
        url = f"https://{f'[{ip}]' if ':' in ip else ip}:{PORT}{path}"
        try:
            async with (
                asyncio.timeout(limit),
                self._session.request(
                    method,
                    url,
                    json=body,
                    ssl=await self._context(credentials),
                    server_hostname=credentials.host(instance),
                    allow_redirects=False,
                ) as response,
            ):
                parsed = json.loads(await read_body(response))
                if response.status >= 500:
                    raise Unavailable(f"{instance}: {path} returned {response.status}: {_message(parsed)}")
                if response.status >= 400:
                    reason = parsed.get("reason") if isinstance(parsed, dict) else None
                    raise Refused(_message(parsed), reason=str(reason or "RefusedByAgent"))
                return parsed if isinstance(parsed, dict) else {}
        except TimeoutError as e:
            raise AgentTimeout(f"{instance}: {path} did not answer within {limit:g} s") from e
        except (aiohttp.ClientError, OSError, ValueError) as e:
            raise Unavailable(f"{instance}: {path}: {connection_error_text(e)}") from e

    def _cached_context(self, credentials: AgentCredentials) -> ssl.SSLContext | None:
        known = self._contexts.get((credentials.namespace, credentials.cluster))
        if known is not None and known[0] == _material(credentials) and time.monotonic() < known[1]:
            return known[2]
        return None

    async def _context(self, credentials: AgentCredentials) -> ssl.SSLContext:
        if (known := self._cached_context(credentials)) is not None:
            return known
        key = (credentials.namespace, credentials.cluster)
        material = _material(credentials)
        context = await asyncio.to_thread(_make_context, credentials)  # key generation would block the event loop
        while len(self._contexts) >= _MAX_CONTEXTS:
            self._contexts.pop(next(iter(self._contexts)))
        self._contexts[key] = (material, time.monotonic() + _CERTIFICATE_LIFETIME.total_seconds() / 2, context)
        return context


def _material(credentials: AgentCredentials) -> str:
    return (credentials.borrowed or credentials.authority).certificate + credentials.bundle


def _make_context(credentials: AgentCredentials) -> ssl.SSLContext:
    pair = credentials.borrowed or pki.issue(
        credentials.authority, COMMON_NAME, (), datetime.now(UTC), _CERTIFICATE_LIFETIME, server=False
    )
    context = relax_x509_checks(ssl.create_default_context(cadata=credentials.bundle))
    load_pair(context, pair)
    return context


async def read_body(response: aiohttp.ClientResponse, limit: int = _MAX_RESPONSE_BYTES) -> bytes:
    """Read a response body. Raises ValueError if it exceeds the size limit.

    A Pod is controlled by the users of its namespace, whereas the controller's memory is shared by all namespaces.
    """
    body = bytearray()
    async for piece in response.content.iter_any():
        body += piece
        if len(body) > limit:
            raise ValueError(f"the response is longer than {limit} bytes")
    return bytes(body)


def _message(parsed: object) -> str:
    if isinstance(parsed, dict):
        return str(parsed.get("message") or parsed.get("reason") or json.dumps(parsed))
    return parsed if isinstance(parsed, str) else json.dumps(parsed)
