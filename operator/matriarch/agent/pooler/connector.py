"""Connect to a primary that may be dead or only slow.

An attempt that reached a dead server must not delay the next one, but a slow server never completes a login that is
cancelled early. An overdue attempt therefore continues beside the later ones, and the first session wins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from matriarch.agent.pooler.primary import Sentinel
from matriarch.common.errors import Unavailable

LOGIN_TIMEOUT = 15.0  # seconds


class PrimaryConnector:
    """`connect` must open a session within the given number of seconds, or raise Unavailable."""

    def __init__(self, connect: Callable[[float], Awaitable[Sentinel]]) -> None:
        self._connect = connect
        self._overdue: set[asyncio.Future[Sentinel]] = set()

    async def connect(self, seconds: float) -> Sentinel:
        """Start an attempt, and return the first result of any attempt. Raise Unavailable after `seconds`."""
        attempt = asyncio.ensure_future(self._connect(max(seconds, LOGIN_TIMEOUT)))
        try:
            await asyncio.wait({attempt, *self._overdue}, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._overdue.add(attempt)
        failure = Unavailable(f"no response within {seconds:g} s")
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

    def abandon_overdue(self) -> None:
        """End the overdue attempts, which may lead to a former primary."""
        while self._overdue:
            attempt = self._overdue.pop()
            if not attempt.cancel() and attempt.exception() is None:
                attempt.result().close()
