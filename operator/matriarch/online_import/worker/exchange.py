"""Read the worker's task and write its report. The task is not mounted, because a mounted Secret lags by a minute."""

from __future__ import annotations

import asyncio
import base64
import json
import time

import msgspec

from matriarch.common.errors import Unavailable
from matriarch.jobs.import_spec import CONFIG_KEY, REPORT_KEY, REQUEST_KEY, Config, Report, Request
from matriarch.kube.client import Kube


class Exchange:
    """The methods raise Unavailable or ApiError."""

    def __init__(self, kube: Kube, namespace: str, name: str) -> None:
        self._kube = kube
        self._namespace = namespace
        self._name = name
        self._lock = asyncio.Lock()

    async def read_task(self) -> tuple[Config, Request]:
        secret = await self._kube.get("Secret", self._namespace, self._name)
        if secret is None:
            raise Unavailable(f"Secret {self._name} does not exist.")
        config, request = (json.loads(base64.b64decode(secret["data"][key])) for key in (CONFIG_KEY, REQUEST_KEY))
        return msgspec.convert(config, Config), msgspec.convert(request, Request)

    async def read_report(self) -> Report:
        config_map = await self._kube.get("ConfigMap", self._namespace, self._name) or {}
        return msgspec.json.decode((config_map.get("data") or {}).get(REPORT_KEY, "{}"), type=Report)

    async def write_report(self, report: Report) -> None:
        async with self._lock:
            report.time = time.time()
            data = {REPORT_KEY: json.dumps(msgspec.to_builtins(report))}
            await self._kube.patch("ConfigMap", self._namespace, self._name, {"data": data})
