"""The timeouts of `spec.failover`. Safety depends on neither, so members need not agree on them."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.ha.election import LEASE, SECOND


@dataclass(frozen=True, slots=True)
class FailoverTimeouts:
    """Durations in nanoseconds."""

    stall: int = 15 * SECOND
    silence: int = LEASE

    @property
    def extra_silence(self) -> int:
        """How much longer than safety requires a voter waits for a silent primary."""
        return max(0, self.silence - LEASE)
