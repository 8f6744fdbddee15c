"""Check whether a standby's PostgreSQL still accepts connections. See `decide/instance/frozen.py`."""

from __future__ import annotations

from matriarch.agent.instance import Instance
from matriarch.decide.instance import frozen
from matriarch.decide.instance.frozen import PROBE_INTERVAL, ProbeAttempt


class ConnectionProbe:
    """A non-blocking probe that is polled about twice a second. Every five seconds it opens an empty connection."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._attempt: ProbeAttempt | None = None
        self._begun = 0

    def poll(self, now: int) -> int:
        """Return since when PostgreSQL has been frozen (boot-time ns), or 0 if it is not frozen or not a standby."""
        server = self._instance.server
        if self._instance.server_role != "standby":
            self._attempt = None
        elif self._attempt is not None:
            self._attempt = frozen.update_probe(self._attempt, server.repair.context_switches(), now)
        elif now - self._begun >= PROBE_INTERVAL:
            self._begun = now
            # Read this first, because the postmaster may respond immediately.
            switches = server.repair.context_switches()
            if switches is not None and server.repair.probe_postmaster():
                self._attempt = ProbeAttempt(switches, now, now)
        return frozen.frozen_since(self._attempt)
