"""A holder whose heartbeats never arrived while its WAL does is not lost. A NetworkPolicy or a firewall lets TCP
through and not UDP: each successor would meet the same, and clients would be led from one to the next for ever."""

from __future__ import annotations

import asyncio

from matriarch.agent.instance import Instance

APART = 0.7
"""Seconds between two looks: a primary commits every 0.5 s (`decide/ha/canary.py`)."""


async def only_beats_are_lost(instance: Instance) -> bool:
    """Asked of a holder that is silent. One that was ever heard at this epoch is not waited for."""
    lease, sight = instance.lease, instance.sight()
    if lease is None or lease.mode != "quorum" or sight.granted_until is not None or sight.fenced or sight.gone:
        return False
    first = await instance.look()
    if first is None or not first.received_lsn:
        return False
    await asyncio.sleep(APART)
    then = await instance.look()
    return then is not None and (then.received_lsn or 0) > first.received_lsn


def message(instance: Instance) -> str:
    """For people."""
    holder = instance.lease.holder if instance.lease is not None else None
    return (
        f"no heartbeat of {holder.instance if holder is not None else 'the primary'} arrives, although its WAL does,"
        " so a lost node is noticed late: let UDP port 7431 through between the instances"
        " (manifests/samples/network-policy.yaml)"
    )
