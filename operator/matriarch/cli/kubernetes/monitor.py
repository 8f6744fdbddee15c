"""Read insights from the monitor in a cluster's primary Pod, through the API server's `pods/proxy`."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Any, TypeVar

import aiohttp
import msgspec

from matriarch.cli.insights_output import with_printable_errors
from matriarch.cli.kubernetes.cluster import call, get_current_cluster
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden
from matriarch.postgres.monitoring import METRICS_PORT, QUERIES_PORT, TOKEN_HEADER, TOKEN_KEY
from matriarch.reports.forecast import FORECAST_PATH, Forecasts
from matriarch.reports.insights import History, Inspection, Report, Topic
from matriarch.resources.members import owner_of
from matriarch.resources.names import insights_secret

T = TypeVar("T")

TIMEOUT = 70.0  # seconds; the monitor gives an analysis 60
METRICS_TIMEOUT = 15.0  # seconds


def read_monitor(name: str, namespace: str | None, read: Callable[[Monitor], Awaitable[T]]) -> T:
    async def work(kube: PodClient, here: str) -> T:
        return await with_printable_errors(read(Monitor(kube, await get_current_cluster(kube, here, name))))

    return call(work, namespace, interrupted="nothing was changed")


@dataclass(frozen=True, slots=True)
class Monitor:
    """Each method raises MatriarchError."""

    kube: PodClient
    cluster: Object
    instance: str | None = None
    """The default is the primary."""

    @property
    def namespace(self) -> str:
        return str(self.cluster["metadata"]["namespace"])

    @property
    def pod(self) -> str:
        if self.instance is not None:
            return self.instance
        status = self.cluster.get("status", {})
        if primary := status.get("primary") or (status.get("replica") or {}).get("designatedPrimary"):
            return str(primary)
        if self.cluster["spec"].get("engine") == "sqlite" and status.get("instanceStatuses"):
            return str(status["instanceStatuses"][0]["name"])  # A damaged database is not ready, but can be inspected.
        name = self.cluster["metadata"]["name"]
        raise Unavailable(f"{name} has no primary. See `matriarch status {name}`.", reason="NoPrimary")

    async def inspect(self, topic: Topic) -> Inspection:
        return await self.read(Inspection, f"/v1/inspect/{topic}")

    async def history(self, seconds: int) -> History:
        return await self.read(History, f"/v1/history?seconds={seconds}")

    async def forecasts(self) -> Forecasts:
        return await self.read(Forecasts, FORECAST_PATH)

    async def report(self, token: str | None = None) -> Report:
        return await self.read(Report, "/v1/report", token)

    async def report_with_query_text(self) -> Report:
        """If the caller may not see query text, return the report without it, with a note on the cause."""
        if self.cluster["spec"].get("engine") == "sqlite":
            return await self.report()
        name = insights_secret(owner_of(self.cluster, self.pod))
        try:
            secret = await self.kube.get("Secret", self.namespace, name) or {}
            if token := base64.b64decode((secret.get("data") or {}).get(TOKEN_KEY, "")).strip():
                return await self.report(token.decode("latin-1"))
            reason = f"The Secret {name} does not exist yet, or has no token."
        except Forbidden:
            reason = f"It needs the permission to `get` the Secret {name} in the namespace {self.namespace}."
        except MatriarchError as error:  # For example, the Pod has not received a new token yet.
            reason = str(error)
        plain = await self.report()
        return replace(plain, notes=(*plain.notes, f"Query text is hidden. {reason}"))

    async def read(self, kind: type[T], path: str, token: str | None = None) -> T:
        # The API server does not verify the Pod's certificate, and passes the token's header on.
        target = f"{self.pod}:{METRICS_PORT}" if token is None else f"https:{self.pod}:{QUERIES_PORT}"
        headers = {} if token is None else {TOKEN_HEADER: token}
        try:
            async with asyncio.timeout(TIMEOUT):
                status, body = await self.kube.proxy_get(self.namespace, target, path, headers)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise self._unreachable(str(error) or f"no response within {TIMEOUT:g} s") from error
        try:
            document = json.loads(body)
            if status == 200:
                return msgspec.convert(document, kind)
            raise self._error(status, document)
        except (ValueError, AttributeError):
            raise self._unreachable(
                body[:MAX_ERROR_EXCERPT].decode(errors="replace") if status != 200 else "invalid JSON"
            ) from None

    def _error(self, status: int, document: Any) -> MatriarchError:
        reason = str(document.get("reason") or "Unavailable")
        message = str(document.get("message"))
        if document.get("kind") != "Status":  # The monitor sent it.
            return (Unavailable if status >= 500 else Refused)(message, reason=reason)
        if status in (401, 403):
            return Refused(
                f"Reading the monitor needs the permission to `get` pods/proxy in the namespace {self.namespace}.",
                reason="Forbidden",
            )
        return self._unreachable(message)

    def _unreachable(self, cause: str) -> Unavailable:
        return Unavailable(
            f"The monitor of {self.pod} is not reachable ({cause.strip()}). Check that the Pod runs with monitoring, "
            f"and that the API server can reach its ports {METRICS_PORT} and {QUERIES_PORT}.",
            reason="MonitorUnavailable",
        )


async def read_metrics(kube: PodClient, pod: Object) -> str:
    """Return the metrics of the monitor in `pod`. Raises Unavailable."""
    target = f"{pod['metadata']['name']}:{METRICS_PORT}"
    try:
        async with asyncio.timeout(METRICS_TIMEOUT):
            status, body = await kube.proxy_get(pod["metadata"]["namespace"], target, "/metrics", {})
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise Unavailable(f"the monitor is not reachable: {connection_error_text(error)}") from error
    if status in (401, 403):
        raise Unavailable("reading the monitor needs the permission to `get` pods/proxy")
    if status != 200:
        raise Unavailable(f"the monitor is not reachable: HTTP status {status}")
    return body.decode(errors="replace")
