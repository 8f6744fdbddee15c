"""A local port that leads to a cluster's current primary, or to a replica.

Each client gets a port-forward of its own, so the end of one connection cannot affect another. The destination comes
from the EndpointSlices of the cluster's Services, which the agents update even while the operator is down. A cluster
with members has no EndpointSlices of those names, so its coordinator's or its writers' are used.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.kube.errors import Forbidden
from matriarch.kube.portforward import PortStream
from matriarch.resources.homes import client_members

HOST = "127.0.0.1"
MAX_CONNECTIONS = 100
WAIT_SECONDS = 30.0  # how long a new connection waits for a server
RETRY_SECONDS = 0.5
CHECK_SECONDS = 2.0  # how often open connections are compared with the current primary
_REPLY_SECONDS = 10.0  # after this, a silent server is given up, so that its successor can be tried
_CHUNK_BYTES = 32 << 10
_POSTGRES_PORT = 5432
# The code of the request that cancels a query. The server closes the connection without a reply.
_CANCEL_CODE = (80877102).to_bytes(4)


@dataclass(slots=True)
class _Client:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    pod: str | None = None
    """Set once a server has replied."""
    greeting: bytearray = field(default_factory=bytearray)
    """What the client sent before that. It precedes authentication, so it is safe to send to another server."""


class Tunnel:
    def __init__(
        self,
        kube: PodClient,
        namespace: str,
        cluster: str,
        *,
        replica: bool,
        timeout: float = WAIT_SECONDS,
        verbose: bool = False,
    ) -> None:
        self._kube = kube
        self._namespace = namespace
        self._cluster = cluster
        self._replica = replica
        self._timeout = timeout
        self._verbose = verbose
        self._clients: dict[asyncio.Task[None], _Client] = {}
        self.role = "replica" if replica else "primary"
        self.pod: str | None = None
        """Where the latest connection went."""

    @contextlib.asynccontextmanager
    async def listen(self, port: int) -> AsyncIterator[int]:
        """Wait for a server, then accept clients until the block ends. Yield the port, which is any free one for 0."""
        try:
            server = await asyncio.start_server(self._accept, HOST, port)
        except OSError as error:
            raise Refused(
                f"Cannot listen on {HOST}:{port}: {os.strerror(error.errno or 0)}. Choose another --port.",
                reason="PortUnavailable",
            ) from error
        checks = asyncio.create_task(self._disconnect_former_primary())
        try:
            await self._connect(None)
            yield server.sockets[0].getsockname()[1]
        finally:
            server.close()
            tasks = [checks, *self._clients]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._clients) >= MAX_CONNECTIONS:
            note(f"refused a connection: {MAX_CONNECTIONS} are open already")
            writer.close()
            return
        client = _Client(reader, writer)
        task = asyncio.create_task(self._serve(client))
        self._clients[task] = client
        task.add_done_callback(lambda _: self._clients.pop(task).writer.close())

    async def _serve(self, client: _Client) -> None:
        try:
            client.greeting += await asyncio.wait_for(client.reader.read(_CHUNK_BYTES), WAIT_SECONDS)
            if client.greeting:  # otherwise it was a check whether the port is open
                await self._connect(client)
        except OSError:  # the client is gone, or sent nothing
            pass
        except MatriarchError as error:
            note(printable(f"closed a connection: {error}"))

    async def _connect(self, client: _Client | None) -> None:
        """Serve a client, and retry until a server replies. Without a client, only check that a port-forward opens."""
        started = time.monotonic()
        announced = False
        while True:
            try:
                pod = await self._choose_pod()
                async with self._kube.open_port(self._namespace, pod, _POSTGRES_PORT) as stream:
                    if self._verbose and self.pod not in (None, pod):
                        note(printable(f"new connections go to {pod}"))
                    self.pod = pod
                    if client is not None:
                        await _relay(client, stream, pod)
                    return
            except Forbidden as error:
                raise Refused(
                    f"Kubernetes denied permission: {error}. A tunnel needs `get` on endpointslices, and `get` and "
                    f"`create` on pods/portforward in the namespace {self._namespace}.",
                    reason="Forbidden",
                ) from error
            except MatriarchError as error:
                if client is not None and (client.pod is not None or client.reader.at_eof()):
                    return  # the session has ended, and the client reports that itself
                if time.monotonic() - started >= self._timeout:
                    raise Unavailable(
                        f"No {self.role} of {self._cluster} was reachable within {self._timeout:g} s ({error}). "
                        f"See `matriarch status {self._cluster}`.",
                        reason="NoReplica" if self._replica else "NoPrimary",
                    ) from error
                if not announced:
                    announced = True
                    note(f"waiting up to {self._timeout:g} s for a {self.role} of {self._cluster}")
            await asyncio.sleep(RETRY_SECONDS)

    async def _routed_pods(self) -> list[str]:
        if pods := await self._pods_of(self._cluster):
            return pods
        cluster = await self._kube.get("DatabaseCluster", self._namespace, self._cluster)
        if cluster:
            for member in client_members(cluster):
                pods += await self._pods_of(member)
        return pods

    async def _pods_of(self, cluster: str) -> list[str]:
        service = f"{cluster}-ro" if self._replica else f"{cluster}-rw"
        endpoint_slice = await self._kube.get("EndpointSlice", self._namespace, service) or {}
        endpoints = endpoint_slice.get("endpoints") or ()
        return [endpoint["targetRef"]["name"] for endpoint in endpoints if endpoint.get("targetRef")]

    async def _choose_pod(self) -> str:
        """Stay with the same replica while it is ready, so that a request to cancel reaches the query's server."""
        pods = await self._routed_pods()
        if not pods:
            raise Unavailable("none is ready")
        return self.pod if self.pod is not None and self.pod in pods else pods[0]

    async def _disconnect_former_primary(self) -> None:
        """Close connections to a primary that was replaced. If its node is lost, they would hang for minutes."""
        while not self._replica:
            await asyncio.sleep(CHECK_SECONDS)
            if connected := {task: client.pod for task, client in self._clients.items() if client.pod is not None}:
                with contextlib.suppress(MatriarchError):
                    pods = await self._routed_pods()
                    for task, pod in connected.items():
                        if pods and pod not in pods:
                            task.cancel()


async def _relay(client: _Client, stream: PortStream, pod: str) -> None:
    """Copy data both ways until one side closes. Raise Unavailable if the server fails or never replies."""

    async def upload() -> None:
        await stream.send(bytes(client.greeting))
        while data := await client.reader.read(_CHUNK_BYTES):
            if client.pod is None:
                client.greeting += data
                if len(client.greeting) > 2 * _CHUNK_BYTES:
                    return  # a PostgreSQL client would have waited for a reply
            await stream.send(data)

    async def download() -> None:
        try:
            data = await asyncio.wait_for(stream.receive(), _REPLY_SECONDS)
        except TimeoutError:
            data = b""
        if not data and client.greeting[4:8] != _CANCEL_CODE:
            raise Unavailable(f"{pod} did not reply")
        client.pod = pod
        while data:
            client.writer.write(data)
            await client.writer.drain()
            data = await stream.receive()

    tasks = [asyncio.create_task(upload()), asyncio.create_task(download())]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
