"""Check that the primary still works by committing on a new connection twice a second.

On a standby, the same task opens an empty connection every five seconds (`agent/standby/connection_probe.py`).
"""

from __future__ import annotations

import contextlib
import logging

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.background_query import BackgroundQuery
from matriarch.agent.primary import demotion
from matriarch.agent.standby.connection_probe import ConnectionProbe
from matriarch.agent.ticks import TICK_INTERVAL, next_tick
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha import canary
from matriarch.decide.ha.canary import DEADLINE, EVERY, MOST_WAITING, STARVED, CanaryFacts

log = logging.getLogger(__name__)

ON_TIME = int(TICK_INTERVAL * SECOND) // 2
"""Half a tick of tolerance, because a tick can fire slightly early or late."""
REPEAT_HANG_WINDOW = 60 * SECOND
"""In mode `async`, a second hang within this time shows that a restart did not help, so the primary fences itself."""


class Canary:
    """The canary task. It runs for the life of the agent, and attempts commits only on the primary."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._attempts: dict[BackgroundQuery, int] = {}
        self._succeeded = self._begun = boottime()
        self._failed = self._starved = 0
        self._out_of_ids = False
        self._primary_since = self._begun
        self._restarted = self._begun - REPEAT_HANG_WINDOW - 1
        self._connection_probe = ConnectionProbe(instance)

    async def watch(self) -> None:
        try:
            while True:
                # A result is normally read when the next attempt starts. If it is late or has failed, poll on every
                # tick.
                before, ticks = boottime(), 1 if len(self._attempts) > 1 or self._failed else 5
                await next_tick(ticks)
                now = boottime()
                if now - before - int(ticks * TICK_INTERVAL * SECOND) > STARVED:
                    self._starved = now
                self._instance.standby.frozen_since = self._connection_probe.poll(now)
                if not self._is_watched(now):
                    self._reset(now)
                    continue
                self._collect(now)
                if now - self._begun >= EVERY - ON_TIME and len(self._attempts) < MOST_WAITING:
                    self._begin(now)
                await self._act(now)
        finally:
            self._reset(boottime())

    def _begin(self, now: int) -> None:
        self._begun = now
        try:
            self._attempts[self._instance.server.queries.canary()] = now
        except OSError:
            self._failed += 1

    def _is_watched(self, now: int) -> bool:
        instance = self._instance
        if instance.server_role != "primary" or not instance.is_holder:
            self._primary_since = now
            return False
        clients, stopping = instance.gate.state == "open", instance.postgres.stopping > 0
        return canary.is_watched(clients=clients, stopping=stopping, primary_for=now - self._primary_since)

    def _collect(self, now: int) -> None:
        for attempt, begun in list(self._attempts.items()):
            good = attempt.outcome()
            if good is None and now - begun < DEADLINE:
                continue
            attempt.close()
            del self._attempts[attempt]
            if good:
                self._succeeded, self._failed, self._out_of_ids = now, 0, attempt.out_of_ids
            else:
                self._failed += 1

    async def _act(self, now: int) -> None:
        instance = self._instance
        seen = CanaryFacts(now, self._succeeded, tuple(self._attempts.values()), self._failed, self._starved)
        match canary.verdict(seen):
            case "good":
                instance.report.warnings.pop("canary", None)
                instance.primary.stuck_reason = "PostgreSQL is out of transaction IDs" if self._out_of_ids else ""
            case "late":
                instance.report.warnings["canary"] = (
                    f"no canary commit has completed for {(now - self._succeeded) / SECOND:.1f} s"
                )
            case "hung" if demotion.enough_voters(instance):
                self._reset(now)
                if (
                    instance.lease is not None
                    and instance.lease.mode == "async"
                    and now - self._restarted > REPEAT_HANG_WINDOW
                ):
                    self._restarted = now
                    await self._restart()
                    return
                with contextlib.suppress(MatriarchError):
                    await demotion.fence(instance, "PostgreSQL no longer completes commits")
            case "hung":
                instance.primary.stuck_reason = (
                    "PostgreSQL does not complete commits, and no replica can be elected now"
                )
                instance.report.warnings["canary"] = instance.primary.stuck_reason

    async def _restart(self) -> None:
        """Restart PostgreSQL in place, in mode `async`.

        Reporting "fenced" would immediately elect a replica that may lack commits, while a local restart keeps them
        all.
        """
        try:
            await demotion.handle_postgres_exit(self._instance, None)
        # Its processes are blocked on the disk, so the replicas must wait for the Lease to expire.
        except MatriarchError:
            await demotion.stop_heartbeats(self._instance)

    def _reset(self, now: int) -> None:
        """Discard the pending attempts and reset the counters, which no longer apply to the current server state."""
        for attempt in self._attempts:
            attempt.close()
        self._attempts.clear()
        self._succeeded = self._begun = now
        self._failed = 0
