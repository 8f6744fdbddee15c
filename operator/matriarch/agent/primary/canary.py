"""Report a slow primary, and fence a stalled one. The rules are in `decide/ha/canary.py`.

On a standby, the same task opens an empty connection every five seconds (`agent/standby/connection_probe.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from dataclasses import replace

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.primary import demotion
from matriarch.agent.primary.canary_probe import CanaryProbe
from matriarch.agent.primary.successors import successor_exists
from matriarch.agent.standby.connection_probe import ConnectionProbe
from matriarch.agent.ticks import next_tick
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha import canary
from matriarch.decide.ha.canary import CanaryPoll, StallTimers, Wait
from matriarch.decide.ha.failover_cause import describe_cause
from matriarch.decide.ha.lease import Stall

SUCCESSOR_HEALTHY_FOR = 2 * SECOND
"""When a stall of shared storage ends, the replicas may recover a little earlier than the primary."""

_SYMPTOMS = {
    "disk": "its volume has stalled",
    "commits": "PostgreSQL does not complete commits",
    "connections": "PostgreSQL does not accept connections",
}


class Canary:
    """The canary task. It runs for the life of the agent, and attempts commits only on the primary."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._probe: CanaryProbe | None = None
        self._timers = StallTimers()
        self._recent: deque[Wait | None] = deque(maxlen=canary.RECENT_POLLS)
        self._successor_since: int | None = None  # the length of the stall when a successor was found
        self._primary_since = boottime()
        self._connection_probe = ConnectionProbe(instance)

    async def watch(self) -> None:
        instance = self._instance
        device = (await asyncio.to_thread(instance.server.paths.volume.stat)).st_dev
        try:
            while True:
                await next_tick(5)
                now = boottime()
                instance.standby.frozen_since = self._connection_probe.poll(now)
                if not self._is_watched(now):
                    self._reset()
                elif self._probe is None:
                    self._probe = CanaryProbe(instance.server, device, now)
                else:
                    status = instance.postgres.status
                    poll = self._probe.poll(now, status.flushed_lsn if status is not None else 0)
                    if not instance.fencing.enforced or now <= (instance.view.deadline or now):  # not suspended
                        await self.react(poll, out_of_ids=self._probe.out_of_ids)
        finally:
            self._reset()

    def _is_watched(self, now: int) -> bool:
        instance = self._instance
        if instance.server_role != "primary" or not instance.is_holder:
            self._primary_since = now
            return False
        clients = instance.gate.state == "open"
        stopping = instance.postgres.stopping > 0
        return canary.is_watched(clients=clients, stopping=stopping, primary_for=now - self._primary_since)

    async def react(self, poll: CanaryPoll, *, out_of_ids: bool = False) -> None:
        """Update the status after a poll, and stop a primary that has stalled for too long."""
        instance = self._instance
        lease = self._instance.lease
        assert lease is not None
        self._timers = canary.advance(self._timers, poll)
        self._recent.append(poll.commit or poll.login)
        stalled = self._timers.longest
        cause = canary.stall_cause(poll)
        stalls = canary.recent_stalls(lease.stall, time.time() - stalled / SECOND)
        limit = canary.stall_limit(instance.timeouts.stall, stalls)

        instance.primary.slow_cause = canary.slow_cause(self._recent)
        instance.primary.stuck_reason = "PostgreSQL is out of transaction IDs" if out_of_ids else ""
        if stalled >= instance.timeouts.stall:
            instance.primary.stuck_reason = f"{_SYMPTOMS[cause]}, and " + (
                f"a failover waits {limit // SECOND} s because of earlier stalls"
                if stalled < limit
                else "no healthy replica can be elected now"
            )

        if stalled <= max(0, limit - SUCCESSOR_HEALTHY_FOR - SECOND):
            self._successor_since = None
        elif self._successor_since and stalled >= max(limit, self._successor_since + SUCCESSOR_HEALTHY_FOR):
            self._successor_since = None
            with contextlib.suppress(MatriarchError):
                await self._stop(Stall(lease.epoch, int(time.time()), stalls + 1, cause))
        else:
            asked = boottime()
            has_successor = await successor_exists(instance)
            self._successor_since = (self._successor_since or stalled + boottime() - asked) if has_successor else None

    async def _stop(self, stall: Stall) -> None:
        """Record the stall, which also proves that a successor could write the Lease, and stop PostgreSQL."""
        instance = self._instance
        lease = await instance.leases.change(lambda s: replace(s, stall=stall) if s.epoch == stall.epoch else s)
        if lease.epoch != stall.epoch:
            return
        self._reset()
        if lease.mode == "async" and stall.count == 1:
            await self._restart()
            return
        if stall.cause == "disk":
            await demotion.stop_heartbeats(instance)  # the fence will not reach the volume, so do not wait for that
        await demotion.fence(instance, describe_cause(stall.cause, instance.env.instance))

    async def _restart(self) -> None:
        """Restart PostgreSQL in place, after a first stall in mode `async`.

        Reporting "fenced" would immediately elect a replica that may lack commits, while a local restart keeps them
        all.
        """
        try:
            await demotion.handle_postgres_exit(self._instance, None)
        # Its processes are blocked on the disk, so the replicas must wait for the Lease to expire.
        except MatriarchError:
            await demotion.stop_heartbeats(self._instance)

    def _reset(self) -> None:
        """Discard the attempts and observations, which no longer apply to the current server."""
        if self._probe is not None:
            self._probe.close()
        self._probe, self._timers, self._successor_since = None, StallTimers(), None
        self._recent.clear()
        self._instance.primary.slow_cause = None
        self._instance.primary.stuck_reason = ""
