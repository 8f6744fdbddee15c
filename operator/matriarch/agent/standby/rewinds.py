"""Track a member's failed and refused rewinds."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.postgres.facts import RewindResult
from matriarch.agent.postgres.server import Server
from matriarch.common.errors import Unavailable
from matriarch.postgres.conninfo import Upstream

MAX_FAILURES = 2
"""After this many failed rewinds that modified no file, the member is re-cloned instead."""
MAX_REFUSALS = 30
"""This many refused connections are not failures. Clients that reconnect after a failover may fill the source."""
RETRY_DELAY = 10 * SECOND
"""The delay after a refused connection. The server keeps running and can vote in the meantime."""
SOON = SECOND
"""The delay before asking the source again whether it has completed its first checkpoint."""


@dataclass(slots=True)
class Rewinds:
    failures: int = 0
    refusals: int = 0
    not_before: int = 0
    why: str = ""  # why the source refused the last rewind

    @property
    def failed(self) -> bool:
        return self.failures >= MAX_FAILURES

    async def may_begin(self, server: Server, source: Upstream) -> bool:
        """Return whether the source is ready for a rewind. Call this first, so that the server keeps running if not."""
        try:
            cause = await server.cloning.rewind_blocker(source)
        except Unavailable as e:
            self.record(RewindResult(done=False, refused=True, reason=str(e)), boottime())
            return False
        if cause:  # this ends soon and does not count as a failure
            self.why, self.not_before = cause, boottime() + SOON
        return not cause

    def record(self, result: RewindResult, now: int) -> None:
        if result.refused and self.refusals < MAX_REFUSALS:
            self.refusals += 1
            self.why = result.reason
            self.not_before = now + RETRY_DELAY
        elif not result.done:
            self.failures += MAX_FAILURES if result.unusable else 1

    def pause(self, now: int) -> float:
        """Return the seconds until the next rewind may start."""
        return max(0, self.not_before - now) / SECOND
