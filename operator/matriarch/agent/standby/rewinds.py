"""What one member remembers of rewinds that did not come about."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.postgres.clone import Cloning
from matriarch.agent.postgres.facts import RewindResult
from matriarch.common.errors import Unavailable
from matriarch.postgres.conninfo import Upstream

FAILURES = 2
"""A rewind that failed so often without touching a file is not tried again: a new copy follows."""
REFUSALS = 30
"""So often a source that takes no connection fails nothing: clients that all come back after a failover may fill it."""
PAUSE = 10 * SECOND
"""Between two of those; the server runs meanwhile, and can vote."""
SOON = SECOND
"""Until a source is asked again whether it has made its first checkpoint."""


@dataclass(slots=True)
class Rewinds:
    failures: int = 0
    refusals: int = 0
    not_before: int = 0
    why: str = ""  # the source refused the last one

    @property
    def failed(self) -> bool:
        return self.failures >= FAILURES

    async def may_begin(self, server: Cloning, source: Upstream) -> bool:
        """Whether the source is ready for one. To be asked while the server runs, which goes on where it is not."""
        try:
            why = await server.awaits_checkpoint(source)
        except Unavailable as e:
            self.note(RewindResult(done=False, refused=True, reason=str(e)), boottime())
            return False
        if why:  # that is over soon, and fails nothing
            self.why, self.not_before = why, boottime() + SOON
        return not why

    def note(self, result: RewindResult, now: int) -> None:
        if result.refused and self.refusals < REFUSALS:
            self.refusals += 1
            self.why = result.reason
            self.not_before = now + PAUSE
        elif not result.done:
            self.failures += FAILURES if result.unusable else 1

    def pause(self, now: int) -> float:
        """Seconds until the next may begin."""
        return max(0, self.not_before - now) / SECOND
