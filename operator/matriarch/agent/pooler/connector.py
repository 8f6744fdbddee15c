"""Connect to a primary that may be dead or only slow.

An attempt that reached a dead server must not delay the next one, but a slow server never completes a login that is
cancelled early. An overdue attempt therefore continues beside the later ones, and the first session wins.

Attempts use the address in the write Service's EndpointSlice. The pooler's watch of that slice can be outdated, so a
search that lasts also tries the Service.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable

from matriarch.agent.pooler.primary import Sentinel
from matriarch.common.errors import Unavailable

LOGIN_TIMEOUT = 15.0  # seconds
SERVICE_INTERVAL = 1.0
"""Seconds before the first attempt through the Service, and between those attempts."""

Connect = Callable[[str | None, float], Awaitable[Sentinel]]
"""Opens a session with a writable server within a number of seconds, or raises Unavailable.

It connects to the given address, or for None to the write Service.
"""


class PrimaryConnector:
    """Runs overlapping attempts to connect to the primary."""

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._address: str | None = None
        self._has_news = asyncio.Event()  # a new address or a session, since the latest attempt began
        self._service_due: float | None = None  # None between searches
        self._overdue: set[asyncio.Task[Sentinel]] = set()

    def move_to(self, address: str | None) -> None:
        """Use a new address from the EndpointSlice, and stop waiting for the previous one."""
        if address != self._address:
            self._address = address
            self._has_news.set()
            self.abandon_overdue()

    async def connect(self, seconds: float) -> Sentinel:
        """Start an attempt, and return the first result of any attempt.

        Raises Unavailable after `seconds`, or as soon as the address changes.
        """
        self._has_news.clear()
        tried = self._address
        for address in self._next_addresses():
            self._overdue.add(asyncio.create_task(self._attempt(address, max(seconds, LOGIN_TIMEOUT))))
        await asyncio.wait(set(self._overdue), timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        failure = Unavailable(f"no response within {seconds:g} s" if self._address == tried else "it has moved")
        for finished in [task for task in self._overdue if task.done()]:
            self._overdue.remove(finished)
            try:
                sentinel = finished.result()
            except Unavailable as error:
                failure = error
            else:
                self.abandon_overdue()
                return sentinel
        raise failure

    async def wait_to_retry(self, seconds: float) -> None:
        """Wait for `seconds`, or until there is a new address or an overdue attempt succeeds."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._has_news.wait(), seconds)

    def abandon_overdue(self) -> None:
        """End the overdue attempts, which may lead to a former primary."""
        self._service_due = None
        while self._overdue:
            attempt = self._overdue.pop()
            if not attempt.cancel() and attempt.exception() is None:
                attempt.result().close()

    async def _attempt(self, address: str | None, seconds: float) -> Sentinel:
        sentinel = await self._connect(address, seconds)
        self._has_news.set()
        return sentinel

    def _next_addresses(self) -> list[str | None]:
        if self._address is None:
            return [None]
        now = time.monotonic()
        if self._service_due is None:
            self._service_due = now + SERVICE_INTERVAL
        if now < self._service_due:
            return [self._address]
        self._service_due = now + SERVICE_INTERVAL
        return [self._address, None]
