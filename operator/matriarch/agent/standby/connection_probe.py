"""Looks whether PostgreSQL of a standby still takes connections: see `decide/instance/frozen.py`."""

from __future__ import annotations

from matriarch.agent.instance import Instance
from matriarch.decide.instance import frozen
from matriarch.decide.instance.frozen import KNOCK_EVERY, ProbeAttempt


class ConnectionProbe:
    """To be asked about twice a second. It waits for nothing, and every five seconds PostgreSQL has a connection to
    take, from which nothing comes."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._knock: ProbeAttempt | None = None
        self._begun = 0

    def look(self, now: int) -> int:
        """Since when it is frozen (boot-time ns); 0 while it is not, and for who is no standby."""
        server = self._instance.server
        if self._instance.server_role != "standby":
            self._knock = None
        elif self._knock is not None:
            self._knock = frozen.looked(self._knock, server.turns(), now)
        elif now - self._begun >= KNOCK_EVERY:
            self._begun = now
            turns = server.turns()  # first, for it may answer at once
            if turns is not None and server.knock():
                self._knock = ProbeAttempt(turns, now, now)
        return frozen.frozen_since(self._knock)
