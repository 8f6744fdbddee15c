"""Limit the number of concurrent reconciles, not counting those that only wait for an unresponsive agent.

Kubernetes reports the containers of a lost node as running until the Node is deleted. Every reconcile of a cluster with
an instance on that node therefore waits for the agent to time out. If it kept its worker slot meanwhile, it would delay
all other clusters.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

USUAL_RESPONSE_TIME = 0.5  # seconds within which an agent normally responds, even on a busy node
MAX_WAITING = 100  # maximum number of reconciles that wait without a slot; each keeps its cluster's objects in memory


@dataclass(slots=True)
class WorkerSlots:
    """Counts the worker slots in use. It belongs to one event loop, and only one task may call `take`."""

    _taken: int = 0
    _aside: int = 0
    _left: asyncio.Event = field(default_factory=asyncio.Event)

    async def take(self, most: int) -> None:
        """Wait until fewer than `most` slots are in use, then take one. The caller must release it with `leave`."""
        while self._taken >= most:
            self._left.clear()
            await self._left.wait()
        self._taken += 1

    def leave(self) -> None:
        """Release a slot."""
        self._taken -= 1
        self._left.set()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Mark a block that only waits for agents. If the wait is long, another reconcile gets the slot."""
        gave = False

        def give() -> None:
            nonlocal gave
            if self._aside < MAX_WAITING:
                gave = True
                self._aside += 1
                self.leave()

        timer = asyncio.get_running_loop().call_later(USUAL_RESPONSE_TIME, give)
        try:
            yield
        finally:
            timer.cancel()
            if gave:  # Resume at once, even if this exceeds the limit: the objects already read would become stale.
                self._aside -= 1
                self._taken += 1
