"""Manage which voters the consumers of logical slots wait for, so that a change of voters leaves no gap."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.logical_slots import (
    missing_slots,
    must_disconnect_consumers,
    synchronized_after,
    synchronized_voters,
)
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import VoterChange
from matriarch.postgres.conninfo import slot_name

log = logging.getLogger(__name__)

RETRY_INTERVAL = 5 * SECOND
COPIES_WAIT = 10 * SECOND
"""How long a planned switchover waits for the target to have copies of the logical slots."""


class LogicalConsumers:
    """Maintain `synchronized_standby_slots` during one term as primary."""

    def __init__(self, instance: Instance, lease: LeaseState) -> None:
        self._instance = instance
        # Promotion and start-up set this list before any client can connect (`agent/settings.py`,
        # `agent/primary/promotion.py`). The list in force before an agent restart is unknown, so the first stricter
        # rule terminates all consumers.
        self._present = synchronized_voters(lease)
        self._known = False
        self._used: set[Member] = set(self._present)
        self._number = 0
        self._retry_at = 0

    async def reconcile(self, lease: LeaseState, streaming: Collection[Member]) -> None:
        """Prefer streaming voters, so that an absent one blocks no consumer. A failure is retried after a delay."""
        wanted = synchronized_voters(lease, streaming, self._present)
        if (self._known and wanted == self._present) or boottime() < self._retry_at:
            return
        self._retry_at = boottime() + RETRY_INTERVAL
        await self._set(wanted)
        self._retry_at = 0

    async def before_voter_change(self, change: VoterChange, streaming: Collection[Member]) -> None:
        """Update the list before the standby names, as for every stricter rule. The barrier that follows covers both.

        Raises Unavailable if a consumer that ran under an older list remains. The Lease must not be updated then.
        """
        await self._set(synchronized_after(change, streaming, self._present))
        if must_disconnect_consumers(change, self._used, self._number):
            ended = await self._instance.server.logical.terminate_consumers()
            if ended:
                log.info(
                    "terminated %d logical slot consumers, which may have read WAL that the new voters lack", ended
                )
            self._used, self._number = set(self._present), len(self._present)

    async def _set(self, wanted: tuple[Member, ...]) -> None:
        if self._known and wanted == self._present:
            return
        self._known = False
        self._used |= set(wanted)
        self._number = min(self._number, len(wanted))
        await self._instance.server.logical.set_standby_slots([slot_name(m.instance) for m in wanted], timeout=2.0)
        self._present = wanted
        self._known = True


async def await_copies(instance: Instance, target: Member) -> None:
    """Before a switchover, give the target a short time to copy the logical slots.

    This never fails. A slot whose consumer is disconnected may not be copied for days, and must not block a rolling
    update.
    """
    end = boottime() + COPIES_WAIT
    while True:
        try:
            here = [s.name for s in await instance.server.logical.failover_slots() if s.usable]
            response = await instance.peers.get(target.instance, "/v1/status", timeout=2.0) if here else {}
        except (Unavailable, Refused, MatriarchError) as e:
            log.warning("cannot check the logical slots of %s: %s", target.instance, e)
            return
        missing = missing_slots(here, response.get("logical_slots") or [])
        if not missing:
            return
        if boottime() >= end:
            log.warning("%s has no copy of the logical slots %s", target.instance, ", ".join(missing))
            return
        await asyncio.sleep(0.2)
