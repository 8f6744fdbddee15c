"""PID 1 of a pooler Pod, run as `python -m matriarch.agent.pooler.main`. Starts PgBouncer and tracks the primary.

Queries pass through PgBouncer only, never through this process. The container exits when either process does.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import logging
import os
import resource
import signal
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import msgspec

from matriarch.agent.log_handler import configure_console_logging
from matriarch.agent.memory import configure_memory, trim_heap
from matriarch.agent.pooler.console import Console, first_login
from matriarch.agent.pooler.control import Control
from matriarch.agent.pooler.forwarding import Forwarding
from matriarch.agent.pooler.gate import Gate
from matriarch.agent.pooler.metrics import serve_metrics
from matriarch.agent.pooler.output import logged_output
from matriarch.agent.pooler.primary import Sentinel, connect_to_primary
from matriarch.agent.pooler.relay import Relay
from matriarch.agent.pooler.resolver import Resolver
from matriarch.agent.primary.routing import epoch_of
from matriarch.agent.tls import FOLDER as TLS
from matriarch.agent.tls import Tls
from matriarch.agent.watches import keep_running
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.pod_namespace import require_own_namespace
from matriarch.decide.instance.write_endpoint import WriteEndpoint
from matriarch.kube.client import Kube, Object
from matriarch.postgres.config.pgbouncer import CONSOLE_DATABASE, SCHEMA_REVISION
from matriarch.postgres.import_route import ROUTE_KEY, Route, route_secret

log = logging.getLogger("matriarch.pooler")

PROGRAM = "/usr/sbin/pgbouncer"
SETTINGS = Path("/etc/matriarch/pooler")
SOCKET = Path("/run/matriarch/.s.PGSQL.5432")
RESOLV_CONF = SOCKET.parent / "resolv.conf"
FIRST_ENDPOINT_WAIT = 5.0
"""Seconds to wait for the EndpointSlice at the start, before the gate looks for the primary through the Service."""
FILE_POLL_INTERVAL = 5.0
"""Seconds between checks of the mounted files."""
ENDPOINT_REMOVAL_DELAY = 2.0
"""Seconds between failing the readiness probe and refusing new connections, for the Service to drop this Pod."""
CLIENT_DRAIN_WAIT = 40.0
"""Seconds to wait for clients to disconnect. PgBouncer's own wait would count this process's console session."""
STOP_SIGNALS = ((signal.SIGINT, 10.0), (signal.SIGQUIT, 2.0), (signal.SIGKILL, 2.0))
"""Signals sent after that, each with its timeout in seconds. SIGINT waits for transactions and the others do not. The
total is less than the Pod's termination grace period.
"""


@dataclass(frozen=True, slots=True)
class Environment:
    cluster: str
    namespace: str
    kind: str

    @classmethod
    def read(cls) -> Environment:
        return cls(os.environ["MATRIARCH_CLUSTER"], os.environ["MATRIARCH_NAMESPACE"], os.environ["MATRIARCH_POOLER"])

    @property
    def service(self) -> str:
        return f"{self.cluster}-{self.kind}"

    @property
    def host(self) -> str:
        return f"{self.service}.{self.namespace}.svc"

    @property
    def settings(self) -> Path:
        return SETTINGS / f"pgbouncer-{self.kind}.ini"


class Mounted:
    """Calls `read` when the kubelet updates the files. A failed call is retried at the next poll."""

    def __init__(self, files: list[Path], read: Callable[[], Awaitable[None]]) -> None:
        self._files = files
        self._read = read
        self._known = self._stamps()

    async def poll(self) -> None:
        now = self._stamps()
        if now != self._known:
            await self._read()
            self._known = now

    def _stamps(self) -> list[int]:
        return [file.stat().st_mtime_ns for file in self._files]


class Pooler:
    """The main process of a pooler Pod. PgBouncer logs to the descriptor `output`."""

    def __init__(self, env: Environment, output: int) -> None:
        self.env = env
        self.output = output
        self.tls = Tls()
        files = [env.settings, *(TLS / name for name in ("tls.crt", "tls.key", "ca.crt"))]
        self.mounted = Mounted(files, self._reload)
        self.console = Console(SOCKET)
        self.gate = Gate(SOCKET, self._connect) if env.kind == "rw" else None
        self.resolver = Resolver(env.host, self.gate.primary_address) if self.gate is not None else None
        relay = Relay(PROGRAM, SOCKET.parent, output, read_only=env.kind == "ro")
        primary = f"{env.cluster}-rw.{env.namespace}.svc"
        self.forwarding = Forwarding(
            env.settings,
            SOCKET,
            relay,
            lambda seconds: connect_to_primary(primary, TLS, seconds),
            RESOLV_CONF if self.resolver is not None else None,
        )
        self.has_read_route = False
        self.kube = Kube.connect(timeout=15.0, manager="matriarch-pooler")
        self.ending = asyncio.Event()
        self.up = False
        self.write_endpoint: WriteEndpoint | None = None
        self.has_write_endpoint = asyncio.Event()
        self.replicas: frozenset[str] | None = None
        """The addresses of the read Service as of the last change that was applied to PgBouncer."""
        self.schema_revision: str | None = None
        """The last value of the annotation `SCHEMA_REVISION`, or None before the ConfigMap has been read."""

    async def run(self) -> int:
        """Run until PgBouncer exits or a signal arrives. Return the exit code, which is 0 after SIGTERM."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.ending.set)
        # Every client and server connection needs a file descriptor. Some runtimes set a soft limit of 1024, and
        # PgBouncer does not raise it.
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        if self.resolver is not None:
            await self.resolver.start(RESOLV_CONF)
        child = await asyncio.create_subprocess_exec(PROGRAM, self.forwarding.settings, stderr=self.output)
        control = Control(self.env.cluster, self.gate, self.forwarding, self.tls, self._is_ready)
        await control.start()
        jobs = {"files": self._files, "health": self._health, "metrics": self._metrics}
        jobs |= {"route": self._route, "forwarding": self.forwarding.run, "heap trimming": trim_heap}
        jobs["schema"] = self._schema
        if self.gate is not None:
            jobs |= {"primary": self._primary, "Service": self._write_service}
        else:
            jobs["Service"] = self._read_service
        tasks = [asyncio.create_task(keep_running(name, job)) for name, job in jobs.items()]  # type: ignore[arg-type]
        ended = asyncio.create_task(child.wait())
        asked = asyncio.create_task(self.ending.wait())
        await asyncio.wait([ended, asked], return_when=asyncio.FIRST_COMPLETED)
        if not ended.done():
            await self._end(child, ended)
        for task in (*tasks, asked):
            task.cancel()
        if self.resolver is not None:
            self.resolver.close()
        await control.close()
        await self.forwarding.close()
        await self.kube.close()
        if not self.ending.is_set():
            log.error("PgBouncer exited with status %s", child.returncode)
            return 1
        return 0

    def _is_ready(self) -> bool:
        return self.up and self.has_read_route and self.forwarding.knows_live_side and not self.ending.is_set()

    async def _end(self, child: asyncio.subprocess.Process, ended: asyncio.Task[int]) -> None:
        await asyncio.wait([ended], timeout=ENDPOINT_REMOVAL_DELAY)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLIENT_DRAIN_WAIT):
                while not ended.done() and await self._clients():
                    await asyncio.wait([ended], timeout=0.2)
        for number, seconds in STOP_SIGNALS:
            if ended.done():
                return
            with contextlib.suppress(ProcessLookupError):
                child.send_signal(number)
            await asyncio.wait([ended], timeout=seconds)

    async def _clients(self) -> int:
        try:
            rows = await self.console.query("SHOW CLIENTS")
        except MatriarchError:
            return 0
        return sum(row["database"] != CONSOLE_DATABASE for row in rows)

    async def _health(self) -> None:
        while True:
            try:
                await self.console.query("SHOW VERSION")
            except MatriarchError as e:
                self.up = False
                log.debug("%s", e)
            else:
                self.up = True
            await asyncio.sleep(1.0 if self.up else 0.1)

    async def _metrics(self) -> None:
        await serve_metrics(SOCKET)

    async def _files(self) -> None:
        """Reload the settings and certificates when their mounted files change. This disconnects no client."""
        while True:
            await asyncio.sleep(FILE_POLL_INTERVAL)
            await self.mounted.poll()

    async def _reload(self) -> None:
        self.tls.refresh()
        await self.forwarding.reload()
        log.info("reloaded the settings and certificates")

    async def _route(self) -> None:
        """Watch the route of an Import. A closed database still answers reads, so readiness waits for the route."""
        name = route_secret(self.env.cluster)
        try:
            self.forwarding.set_route(_read_route(await self.kube.get("Secret", self.env.namespace, name)))
        except MatriarchError as e:
            log.warning("cannot check for an Import: %s", e)
            if self.forwarding.was_forwarding:  # Any other pooler must start without the API server too.
                return
        self.has_read_route = True
        async for event, secret in self.kube.watch("Secret", self.env.namespace, name=name):
            self.forwarding.set_route(_read_route(None if event == "DELETED" else secret))

    async def _schema(self) -> None:
        """Drop the prepared statements after a deploy. Each server connection closes once its client releases it."""
        async for _, settings in self.kube.watch("ConfigMap", self.env.namespace, name=f"{self.env.cluster}-pooler"):
            revision = (settings["metadata"].get("annotations") or {}).get(SCHEMA_REVISION, "")
            if self.schema_revision not in (None, revision):
                log.info("replacing the server connections after a deploy")
                await self.console.query("RECONNECT")
            self.schema_revision = revision

    async def _connect(self, address: str | None, seconds: float) -> Sentinel:
        return await connect_to_primary(self.env.host, TLS, seconds, address=address)

    async def _primary(self) -> None:
        assert self.gate is not None
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.has_write_endpoint.wait(), FIRST_ENDPOINT_WAIT)
        await self.gate.run()

    async def _write_service(self) -> None:
        """Watch the write Service's EndpointSlice, which names the primary."""
        assert self.gate is not None
        async for kind, obj in self.kube.watch("EndpointSlice", self.env.namespace, name=self.env.service):
            endpoint = _write_endpoint(obj)
            if kind == "DELETED" or endpoint == self.write_endpoint:
                continue
            target = f"{endpoint.instance} at {endpoint.address}" if endpoint.address else "no endpoints"
            log.info("Service %s routes to %s, at epoch %d", self.env.service, target, endpoint.epoch)
            await self.gate.set_endpoint(endpoint)
            self.write_endpoint = endpoint
            self.has_write_endpoint.set()

    async def _read_service(self) -> None:
        """Replace the server connections whenever the set of replicas changes."""
        async for kind, obj in self.kube.watch("EndpointSlice", self.env.namespace, name=self.env.service):
            now = frozenset(a for e in obj.get("endpoints") or () for a in e.get("addresses") or ())
            if kind == "DELETED" or now == self.replicas:
                continue
            if self.replicas is not None:
                log.info("Service %s routes to %s", self.env.service, ", ".join(sorted(now)) or "no endpoints")
                await self.console.query("RECONNECT")
                if now:
                    await first_login(SOCKET)
            self.replicas = now  # Updated last, so that after a failure the restarted watch sees the difference again.


def _write_endpoint(endpoint_slice: Object) -> WriteEndpoint:
    epoch = epoch_of(endpoint_slice)
    for endpoint in endpoint_slice.get("endpoints") or ():
        instance = (endpoint.get("targetRef") or {}).get("name", "")
        return WriteEndpoint(instance, endpoint["addresses"][0], epoch)
    return WriteEndpoint(epoch=epoch)


def _read_route(secret: Object | None) -> Route | None:
    encoded = ((secret or {}).get("data") or {}).get(ROUTE_KEY)
    return msgspec.json.decode(base64.b64decode(encoded), type=Route) if encoded else None


def main() -> None:
    configure_memory()
    configure_console_logging()
    try:
        require_own_namespace()
    except Refused as error:
        sys.exit(str(error))
    with logged_output() as output:
        status = asyncio.run(Pooler(Environment.read(), output).run())
    sys.exit(status)


if __name__ == "__main__":
    main()
