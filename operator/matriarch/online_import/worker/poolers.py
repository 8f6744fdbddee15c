"""Hold the clients of both clusters' poolers during a cut-over or rollback. See agent/pooler/forwarding.py."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import aiohttp

from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.import_spec import PoolerPod
from matriarch.online_import.model import OPEN_TRANSACTIONS, SideName
from matriarch.online_import.worker.access import SideAccess

log = logging.getLogger(__name__)

FIRST_DRAIN = 0.5
"""Seconds for which the first attempts wait for open transactions. Other clients are held for that long in vain."""
SHORT_ATTEMPTS = 5
BETWEEN_ATTEMPTS = 1.0
CHECK_TIMEOUT = 30.0
RESPONSE_TIMEOUT = 3.0
RELEASE_ATTEMPTS = 5


class PoolerRouter:
    """The import's Router. `pods` returns the current Pods, and `confirm` raises if the request was withdrawn."""

    def __init__(
        self,
        http: aiohttp.ClientSession,
        sides: Mapping[str, SideAccess],
        pods: Callable[[], Sequence[PoolerPod]],
        confirm: Callable[[], None],
        longest_drain: float,
    ) -> None:
        self._http = http
        self._sides = sides
        self._pods = pods
        self._confirm = confirm
        self._tls = {name: side.pooler_tls() for name, side in sides.items() if side.is_cluster}
        self._drains = [FIRST_DRAIN] * SHORT_ATTEMPTS + [max(FIRST_DRAIN, longest_drain)]
        self._held_since: float | None = None
        self.held_seconds = 0.0  # of the last hold

    @property
    def is_holding(self) -> bool:
        return self._held_since is not None

    async def check(self) -> list[PoolerPod]:
        """Return the Pods to hold. Raise Unavailable unless each can take its clients to the other side."""
        pods = self._pods()
        responses = await self._post_all(pods, "check", CHECK_TIMEOUT)
        for pod, response in zip(pods, responses, strict=True):
            if isinstance(response, Unavailable) and not pod.is_leaving:
                raise response
        return [pod for pod, response in zip(pods, responses, strict=True) if isinstance(response, dict)]

    async def pause(self) -> None:
        """No transaction is aborted. If some stay open, the clients are released and the attempt is repeated."""
        for seconds in self._drains:
            pods = await self.check()
            self._confirm()
            self._held_since = time.monotonic()
            responses = await self._post_all(pods, "hold", seconds + RESPONSE_TIMEOUT, seconds=seconds)
            if all(isinstance(response, dict) and response["paused"] for response in responses):
                return
            await self.resume()
            await asyncio.sleep(BETWEEN_ATTEMPTS)
        raise Refused(
            f"Transactions through the pooler stayed open for more than {self._drains[-1]:g} s, so nothing was "
            "switched. End them, or raise pooler.pauseTimeoutMilliseconds.",
            reason=OPEN_TRANSACTIONS,
        )

    async def switch(self, side: SideName) -> None:
        log.info("the %s is live", side)  # Each pooler reads that from its primary before it releases its clients.

    async def resume(self) -> None:
        """A pooler that cannot be reached ends its hold by itself."""
        await asyncio.gather(*map(self._release, self._pods()))
        if self._held_since is not None:
            self.held_seconds = time.monotonic() - self._held_since
            self._held_since = None

    async def _release(self, pod: PoolerPod) -> None:
        for attempt in range(1 if pod.is_leaving else RELEASE_ATTEMPTS):
            await asyncio.sleep(attempt * 0.2)
            response = await self._post(pod, "release", RESPONSE_TIMEOUT, {})
            if isinstance(response, dict):
                return
            log.warning("%s", response)

    async def _post_all(
        self, pods: Sequence[PoolerPod], step: str, limit: float, **body: float
    ) -> list[dict[str, Any] | Unavailable]:
        return await asyncio.gather(*(self._post(pod, step, limit, body) for pod in pods))

    async def _post(self, pod: PoolerPod, step: str, limit: float, body: object) -> dict[str, Any] | Unavailable:
        host = f"[{pod.address}]" if ":" in pod.address else pod.address
        try:
            async with self._http.post(
                f"https://{host}:{pod.port}/v1/import/{step}",
                json=body,
                ssl=self._tls[pod.side],
                server_hostname=self._sides[pod.side].endpoint.pooler_name,
                timeout=aiohttp.ClientTimeout(total=limit, sock_connect=RESPONSE_TIMEOUT),
            ) as response:
                document = await response.json()
                if response.status == 200:
                    return dict(document)
                cause = document.get("message") or document.get("reason")
        except (OSError, aiohttp.ClientError) as error:
            cause = f"port {pod.port} does not respond ({type(error).__name__})"
        return Unavailable(f"Pooler {pod.name} cannot switch its clients: {cause}.", reason="PoolerNotReady")
