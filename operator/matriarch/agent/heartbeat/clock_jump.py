"""In mode `async`, close the connection gate after a clock jump until the Lease has been read again (T3).

Fencing deadlines use CLOCK_BOOTTIME, which stops while a virtual machine is paused, and another primary may be elected
during the pause. The real-time clock reveals the pause when the hypervisor or NTP corrects it. A false alarm from a
clock that was merely set costs one read of the Lease.
"""

from __future__ import annotations

import logging
import time

from matriarch.agent.clock import boottime
from matriarch.agent.instance import Instance
from matriarch.agent.settings import apply_config
from matriarch.agent.ticks import next_tick
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.election import ASYNC_FENCE
from matriarch.decide.ha.voters import standby_names

log = logging.getLogger(__name__)


def jumped(before: int, now: int) -> bool:
    """Return whether real time gained more than the fencing timeout on boot time. Arguments are their offsets in ns."""
    return now - before > ASYNC_FENCE


async def watch_clock(instance: Instance) -> None:
    """Check for clock jumps for the life of the agent."""
    known = time.time_ns() - boottime()
    while True:
        exposed = instance.lease is not None and instance.lease.mode == "async" and instance.is_holder
        await next_tick(1 if exposed else 5)
        now = time.time_ns() - boottime()
        if jumped(known, now) and instance.lease is not None and instance.lease.mode == "async":
            instance.fencing.clock_jumped = True
        known = now
        if instance.fencing.clock_jumped:
            try:
                await _recheck_lease(instance)
            except MatriarchError as e:
                log.warning("cannot read the Lease after a clock jump: %s", e)


async def _recheck_lease(instance: Instance) -> None:
    """Close the gate, and then read the Lease. If this instance has lost it, the normal path deposes the server."""
    if instance.gate.state == "open" and instance.server_role == "primary" and instance.config and instance.lease:
        log.warning("the node's clock jumped; clients are blocked until the Lease is read again")
        instance.gate.state = "closed"
        instance.gate.reason = "the node's clock jumped"
        await apply_config(instance, standby_names(instance.lease, instance.config.desired_quorum), gate="waits")
        await instance.server.following.end_client_sessions()
    await instance.leases.read(wait=1.0)
    instance.fencing.clock_jumped = False
    instance.wake_loop()
