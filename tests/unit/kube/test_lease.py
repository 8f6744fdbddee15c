"""A standby controller is ready only if it could take over."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from matriarch.common.errors import Unavailable
from matriarch.controller.health import Health
from matriarch.controller.queue import WorkQueue
from matriarch.kube.client import Kube
from matriarch.kube.config import Connection, Credentials
from matriarch.kube.lease import Leadership

HELD = {"metadata": {"resourceVersion": "1"}, "spec": {"holderIdentity": "another", "leaseDurationSeconds": 60}}


class Server(Kube):
    """Fails, or returns a Lease held by another controller."""

    def __init__(self) -> None:
        super().__init__(Connection("http://x", None, Credentials()))
        self.refuses = True

    async def get(self, *_: Any, **__: Any) -> Any:
        if self.refuses:
            raise Unavailable("certificate verify failed")
        return HELD

    async def watch(self, *_: Any, **__: Any) -> Any:
        await asyncio.Event().wait()
        yield


async def readiness(health: Health) -> web.Response:
    return await health._readyz(make_mocked_request("GET", "/readyz"))


async def test_standby_without_api_server_is_unready_and_reports_why() -> None:
    server = Server()
    leadership = Leadership(server, "system", "lock", "me")
    health = Health(WorkQueue(), lease_error=lambda: leadership.last_error)
    waiting = asyncio.create_task(leadership._acquire())
    try:
        await asyncio.sleep(0.1)
        answer = await readiness(health)
        assert answer.status == 503
        assert "system/lock: certificate verify failed" in (answer.text or "")
        server.refuses = False
        await asyncio.sleep(1.5)  # the Lease is polled every second
        answer = await readiness(health)
        assert (answer.status, answer.text) == (200, "standing by")
    finally:
        waiting.cancel()
        with suppress(asyncio.CancelledError):
            await waiting
