"""The client for the plain port of the monitor in a cluster's primary Pod. That port never sends query text."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeVar

import aiohttp
import msgspec

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Unavailable
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.controller.agent_client import read_body
from matriarch.controller.env import Env
from matriarch.kube.client import Object
from matriarch.postgres.monitoring import METRICS_PORT

T = TypeVar("T")

TIMEOUT = 5.0  # seconds
MAX_RESPONSE = 8 << 20  # bytes


@dataclass(frozen=True, slots=True)
class Monitor:
    pod: str
    address: str

    async def read(self, kind: type[T], path: str, seconds: float = TIMEOUT) -> T:
        try:
            return msgspec.json.decode(await self.get(path, seconds), type=kind)
        except ValueError as error:
            raise Unavailable(f"The monitor of {self.pod} sent an invalid response.") from error

    async def get(self, path: str, seconds: float = TIMEOUT) -> bytes:
        host = f"[{self.address}]" if ":" in self.address else self.address
        url = f"http://{host}:{METRICS_PORT}{path}"
        timeout = aiohttp.ClientTimeout(total=seconds, connect=3)
        try:
            async with aiohttp.request("GET", url, timeout=timeout, allow_redirects=False) as response:
                body = await read_body(response, MAX_RESPONSE)
        except (aiohttp.ClientError, OSError) as error:
            cause = connection_error_text(error)
            message = f"The monitor of {self.pod} is not reachable on port {METRICS_PORT}: {cause}."
            raise Unavailable(message) from error
        except ValueError as error:
            raise Unavailable(f"The monitor of {self.pod} sent an oversized response.") from error
        if response.status != 200:
            raise Unavailable(f"The monitor of {self.pod} failed: {body[:MAX_ERROR_EXCERPT].decode(errors='replace')}")
        return body


async def find_monitor(env: Env, cluster: Object) -> Monitor:
    primary = (cluster.get("status") or {}).get("primary")
    pod = await env.kube.get("Pod", cluster["metadata"]["namespace"], primary) if primary else None
    if pod is None or not (address := (pod.get("status") or {}).get("podIP")):
        raise Unavailable("The cluster has no running primary whose monitor could be read.")
    return Monitor(pod["metadata"]["name"], address)
