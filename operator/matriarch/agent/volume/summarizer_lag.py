"""Measure the lag of PostgreSQL's WAL summarizer, for the controller.

The query takes a lock of the summarizer, which may hang. A status request must not wait for it, because the controller
uses the status to judge liveness and peers use it to choose a primary. The status therefore reports the last known
value, and the query runs in its own session. A query that got no response may still be blocked, so it is not repeated
for a while.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

from matriarch.common.errors import MatriarchError

POLL_INTERVAL = 60.0
"""Seconds between queries."""
RETRY_DELAY = 300.0
"""Seconds to wait after a query that got no response."""


class SummarizerLag:
    """The cached lag. `query` returns bytes, or None if the summarizer is off, and raises Unavailable on a timeout."""

    def __init__(self, query: Callable[[], Awaitable[int | None]], clock: Callable[[], float] = time.monotonic) -> None:
        self._query = query
        self._clock = clock
        self._next = clock()
        self._known: int | None = None
        self._silent = False
        self._request_task: asyncio.Task[None] | None = None

    def behind(self) -> int | None:
        """Return the last known lag in bytes, or None. Start a refresh in the background if one is due."""
        now = self._clock()
        if now >= self._next and (self._request_task is None or self._request_task.done()):
            self._next = now + POLL_INTERVAL
            self._request_task = asyncio.create_task(self._refresh(), name="summaries")
        return self._known

    async def _refresh(self) -> None:
        """Refresh the value. Keep it after one failed query, so that a pending alert does not restart its timer."""
        try:
            self._known = await self._query()
        except MatriarchError:
            self._known = None if self._silent else self._known
            self._silent, self._next = True, self._clock() + RETRY_DELAY
        else:
            self._silent = False

    async def close(self) -> None:
        """Cancel the query in progress."""
        if self._request_task is not None:
            self._request_task.cancel()
            await asyncio.gather(self._request_task, return_exceptions=True)
