"""Read insights from the monitors in a cluster's Pods.

The Pod's address comes from the DatabaseCluster's status, which a user may be able to write. So only IP addresses that
a Pod can have are called, on fixed ports and paths and without redirects. A response is bounded, and only the fields of
the expected document are passed on. The caller's Kubernetes token is never sent.
"""

from __future__ import annotations

import asyncio
import ipaddress
import json
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

import aiohttp
import msgspec

from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.objects import status_of
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.postgres.monitoring import METRICS_PORT, QUERIES_PORT, TOKEN_HEADER, TOKEN_KEY
from matriarch.resources import names
from matriarch.web.kubernetes import clusters

T = TypeVar("T")
CONNECT_TIMEOUT = 3.0  # seconds
TIMEOUT = 20.0  # seconds
METRICS_TIMEOUT = 5.0  # seconds; an audit waits for each member of a cluster in turn
MAX_RESPONSE = 4 << 20  # bytes
SLOTS = 16  # concurrent calls; with MAX_RESPONSE this bounds memory


@dataclass(frozen=True, slots=True)
class QueryTextAccess:
    """The content of the Secret `<cluster>-insights`."""

    token: str = field(repr=False)
    ca: str


async def query_text_access(kube: Kube, cluster: Object) -> QueryTextAccess | None:
    """Return None if the caller may not read the Secret, or if it does not exist yet."""
    metadata = cluster["metadata"]
    try:
        secret = await kube.get("Secret", metadata["namespace"], names.insights_secret(metadata["name"]))
    except Forbidden:
        return None
    token = pki.text(secret, TOKEN_KEY)
    ca = pki.text(secret, "ca.crt")
    return QueryTextAccess(token, ca) if token and ca else None


class MonitorReader(Protocol):
    async def read(
        self,
        kind: type[T],
        cluster: Object,
        path: str,
        access: QueryTextAccess | None = None,
        instance: str | None = None,
    ) -> T:
        """Return the document at `path` of an instance's monitor, by default the primary's. Raises MatriarchError."""

    async def metrics(self, pod: Object) -> str:
        """Return the metrics of the monitor in a Pod. Raises MatriarchError."""


async def from_any_instance(cluster: Object, read: Callable[[str], Awaitable[T]]) -> T:
    """Return `read(instance)` for the primary or, during an outage, for the first instance that answers."""
    errors = []
    for instance in clusters.monitored_instances(cluster):
        try:
            return await read(instance)
        except Unavailable as error:
            errors.append(error)
    if errors and clusters.leader(cluster):
        raise errors[0]
    message = f"{cluster['metadata']['name']} has no primary, and no other instance answers."
    raise Unavailable(f"{message} {errors[0]}" if errors else message, reason="NoPrimary")


def pod_host(address: str, *, allow_loopback: bool = False) -> str | None:
    """Return the address as the host of a URL, or None if no Pod can have it."""
    try:
        ip = ipaddress.ip_address(address)
    except ValueError:
        return None
    if isinstance(ip, ipaddress.IPv6Address) and (ip.ipv4_mapped or ip.scope_id):
        return None
    if ip.is_link_local or ip.is_multicast or ip.is_unspecified or (ip.is_loopback and not allow_loopback):
        return None
    return f"[{ip}]" if ip.version == 6 else str(ip)


@dataclass(frozen=True, slots=True)
class Monitors:
    allow_loopback: bool = False
    metrics_port: int = METRICS_PORT
    queries_port: int = QUERIES_PORT
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(SLOTS))

    async def read(
        self,
        kind: type[T],
        cluster: Object,
        path: str,
        access: QueryTextAccess | None = None,
        instance: str | None = None,
    ) -> T:
        """Return the document at `path`, over TLS if `access` is given. Raises Unavailable."""
        instance, host = self._locate(cluster, instance)
        try:
            async with self.slots, asyncio.timeout(TIMEOUT):
                status, body = await self._get(cluster, instance, host, path, access)
            document = json.loads(body, parse_constant=lambda _: None)
            if status == 200:
                return msgspec.convert(document, kind)
            message = str(document["message"])[:MAX_STATUS_TEXT]
        except TimeoutError:
            raise _unavailable(instance, "did not respond in time. Check that no NetworkPolicy blocks it") from None
        except (aiohttp.ClientSSLError, ssl.SSLError):
            raise _unavailable(instance, "has no certificate from the CA in the cluster's insights Secret") from None
        except (aiohttp.ClientError, OSError):
            raise _unavailable(instance, "is not reachable. It may be starting, or monitoring is off") from None
        except (ValueError, KeyError, TypeError, RecursionError):
            raise _unavailable(instance, "sent an invalid or oversized response") from None
        raise _unavailable(instance, f"reports: {message.rstrip('.')}")

    async def metrics(self, pod: Object) -> str:
        instance = pod["metadata"]["name"]
        host = pod_host(status_of(pod).get("podIP") or "", allow_loopback=self.allow_loopback)
        if host is None:
            raise Unavailable("the Pod is not running")
        try:
            async with self.slots, asyncio.timeout(METRICS_TIMEOUT):
                status, body = await self._get(pod, instance, host, "/metrics", None)
        except (aiohttp.ClientError, OSError, ValueError):
            raise Unavailable("the monitor is not reachable") from None
        if status != 200:
            raise Unavailable(f"the monitor is not reachable: HTTP status {status}")
        return body.decode(errors="replace")

    def _locate(self, cluster: Object, chosen: str | None) -> tuple[str, str]:
        target = chosen or clusters.leader(cluster)
        for instance in status_of(cluster).get("instanceStatuses") or ():
            host = pod_host(instance.get("address") or "", allow_loopback=self.allow_loopback)
            if instance["name"] == target and host is not None:
                return instance["name"], host
        if target and target != clusters.leader(cluster):
            raise _unavailable(target, "has no Pod address")
        name = cluster["metadata"]["name"]
        raise Unavailable(f"{name} has no primary with a Pod address yet: retry when it is ready.", reason="NoPrimary")

    async def _get(
        self, cluster: Object, instance: str, host: str, path: str, access: QueryTextAccess | None
    ) -> tuple[int, bytes]:
        url = f"http://{host}:{self.metrics_port}{path}"
        options = dict[str, Any]()
        if access is not None:
            metadata = cluster["metadata"]
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(cadata=access.ca)
            url = f"https://{host}:{self.queries_port}{path}"
            options = {
                "ssl": context,
                "server_hostname": f"{instance}.{names.members_service(metadata['name'])}.{metadata['namespace']}.svc",
                "headers": {TOKEN_HEADER: access.token},
            }
        async with (
            aiohttp.ClientSession(
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT),
                auto_decompress=False,
                headers={"Accept-Encoding": "identity"},
            ) as session,
            session.get(url, allow_redirects=False, **options) as response,
        ):
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > MAX_RESPONSE:
                    raise ValueError("the response is too long")
            return response.status, bytes(body)


def _unavailable(instance: str, problem: str) -> Unavailable:
    return Unavailable(f"The monitor of {instance} {problem}.", reason="MonitorUnavailable")
