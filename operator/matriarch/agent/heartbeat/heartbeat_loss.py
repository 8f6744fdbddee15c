"""Detect a primary whose WAL arrives although its heartbeats never have.

That primary has not failed: a NetworkPolicy or firewall allows TCP and blocks UDP. Every successor would have the same
problem, so the cluster would fail over endlessly.
"""

from __future__ import annotations

import asyncio

from matriarch.agent.instance import Instance

POLL_GAP = 0.7
"""Seconds between the two polls of the WAL position. A primary commits every 0.5 s (`decide/ha/canary.py`)."""


async def only_beats_are_lost(instance: Instance) -> bool:
    """Return whether WAL still arrives from a silent primary. False at once if it was ever heard in this epoch."""
    lease, liveness = instance.lease, instance.leader_liveness()
    if (
        lease is None
        or lease.mode != "quorum"
        or liveness.granted_until is not None
        or liveness.fenced
        or liveness.gone
    ):
        return False
    first = await instance.poll_postgres()
    if first is None or not first.received_lsn:
        return False
    await asyncio.sleep(POLL_GAP)
    then = await instance.poll_postgres()
    return then is not None and (then.received_lsn or 0) > first.received_lsn


def message(instance: Instance) -> str:
    """Return the warning for the user."""
    holder = instance.lease.holder if instance.lease is not None else None
    return (
        f"WAL arrives from {holder.instance if holder is not None else 'the primary'} but heartbeats do not, "
        "so a node failure is detected late: allow UDP port 7431 between the instances "
        "(manifests/samples/network-policy.yaml)"
    )
