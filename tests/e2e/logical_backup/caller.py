"""A client of the REST API."""

from __future__ import annotations

import asyncio
import ssl
from dataclasses import dataclass
from typing import Any

import aiohttp

from dev.clients.kubectl import wait

BUCKET = "e2e-web"
NAME = "matriarch-web"
BACKUPS = "/api/database/backup"
TIMEOUT = 300.0  # seconds for each backup and restore, on a busy machine


@dataclass(frozen=True)
class Caller:
    """A client with a token and the API's public certificate."""

    address: str
    authority: str
    token: str

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        async def call() -> tuple[int, Any]:
            async with (
                aiohttp.ClientSession(headers={"Authorization": f"Bearer {self.token}"}) as session,
                session.request(
                    method,
                    f"https://{self.address}{path}",
                    json=body,
                    ssl=ssl.create_default_context(cadata=self.authority),
                    server_hostname=NAME,
                    timeout=aiohttp.ClientTimeout(total=60),
                ) as answer,
            ):
                return answer.status, await answer.json()

        return asyncio.run(call())

    def post_and_wait(self, body: object, path: str = BACKUPS) -> dict[str, Any]:
        """Start an operation, and poll it until it has completed."""
        status, accepted = self.request("POST", path, body)
        assert status == 202, accepted

        def poll() -> dict[str, Any] | None:
            _, found = self.request("GET", accepted["watch"])
            return found if found["state"] in ("Complete", "Failed") else None

        found = wait(f"the end of {accepted['watch']}", poll, timeout=TIMEOUT)
        assert found["state"] == "Complete", found
        return found
