"""How many resources are looked at at once. Looks that only wait for a silent agent are not counted.

Kubernetes goes on saying of a lost node's containers that they run, until somebody deletes the Node. So each look at a
cluster that had an instance there waits for its agent in vain, again and again, and all other clusters would wait, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

SOON = 0.5  # seconds in which agents answer, also those of a busy node
ASIDE = 100  # looks that wait without a place: each holds all that was read of its cluster


@dataclass(slots=True)
class WorkerSlots:
    """For one event loop, and one task that takes places."""

    _taken: int = 0
    _aside: int = 0
    _left: asyncio.Event = field(default_factory=asyncio.Event)

    async def take(self, most: int) -> None:
        """Wait until fewer than `most` are taken, and take one; `leave` must follow."""
        while self._taken >= most:
            self._left.clear()
            await self._left.wait()
        self._taken += 1

    def leave(self) -> None:
        """Its run ended."""
        self._taken -= 1
        self._left.set()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Inside, a run only waits for agents: when that takes long, another run begins meanwhile."""
        gave = False

        def give() -> None:
            nonlocal gave
            if self._aside < ASIDE:
                gave = True
                self._aside += 1
                self.leave()

        timer = asyncio.get_running_loop().call_later(SOON, give)
        try:
            yield
        finally:
            timer.cancel()
            if gave:  # it goes on at once, though there may be one too many then: what it has read grows old
                self._aside -= 1
                self._taken += 1
