"""The agent's Kubernetes client, whose timeouts follow the API server's response times.

The agent's timeouts are short, so that a dead connection does not delay a failover. Fixed ones would make a slow API
server look unavailable, and no primary could be elected.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.state import ApiLatency
from matriarch.kube.client import Kube, Object

SLOW_RESPONSE = 7.0
"""The timeout in seconds of requests that must succeed before the API server is known to be slow."""


class AdaptiveKube(Kube):
    @cached_property
    def latency(self) -> ApiLatency:
        return ApiLatency()

    async def _call(self, method: str, path: str, *, timeout: float | None, **request: Any) -> Object:
        sent = boottime()
        limit = (timeout or self._timeout) + self.latency.allowance / SECOND
        response = await super()._call(method, path, timeout=limit, **request)
        self.latency.recent.append(boottime() - sent)
        return response
