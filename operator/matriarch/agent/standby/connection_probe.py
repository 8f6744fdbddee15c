"""Check whether a standby's PostgreSQL still accepts connections. See `decide/instance/frozen.py`."""

from __future__ import annotations

from matriarch.agent.instance import Instance
from matriarch.decide.instance import frozen
from matriarch.decide.instance.frozen import KNOCK_EVERY, ProbeAttempt


class ConnectionProbe:
    """A non-blocking probe that is polled about twice a second. Every five seconds it opens an empty connection."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._knock: ProbeAttempt | None = None
        self._begun = 0

    def look(self, now: int) -> int:
        """Return since when PostgreSQL has been frozen (boot-time ns), or 0 if it is not frozen or not a standby."""
        server = self._instance.server
        if self._instance.server_role != "standby":
            self._knock = None
        elif self._knock is not None:
            self._knock = frozen.update_probe(self._knock, server.repair.turns(), now)
        elif now - self._begun >= KNOCK_EVERY:
            self._begun = now
            turns = server.repair.turns()  # read this first, because the postmaster may respond immediately
            if turns is not None and server.repair.knock():
                self._knock = ProbeAttempt(turns, now, now)
        return frozen.frozen_since(self._knock)
