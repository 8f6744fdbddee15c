"""Detect a primary that has not failed although its heartbeats are missing.

If its WAL arrives and its heartbeats never have, a NetworkPolicy or firewall allows TCP and blocks UDP. Every successor
would have the same problem, so the cluster would fail over endlessly.

If its node still accepts TCP connections for the Pod, its processes are probably waiting for a CPU. No priority
prevents that once a CPU limit is used up, but the kernel completes a handshake without them.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket

from matriarch.agent.clock import SECOND
from matriarch.agent.instance import Instance
from matriarch.agent.peers import PORT
from matriarch.decide.ha.election import may_be_starved

POLL_GAP = 0.7
"""Seconds between the two polls of the WAL position. A primary commits every 0.5 s (`decide/ha/canary.py`)."""
HANDSHAKE_WAIT = 0.3
"""Seconds. This passes between the first suspicion and the end of the peer lease, so it delays no failover."""


class NodeProbe:
    """Probe the node of a silent primary once a second, until it fails to respond."""

    def __init__(self, instance: Instance, port: int = PORT) -> None:
        self._instance = instance
        self._port = port
        self._valid_until = 0
        self._failed_for = 0  # identifies the period of silence in which a probe failed

    async def primary_is_starved(self) -> bool:
        instance = self._instance
        lease = instance.lease
        liveness = instance.leader_liveness()
        if lease is None or lease.holder is None or liveness.suspected_at == self._failed_for:
            return False
        peer = instance.peer(lease.holder.instance)
        address = instance.addresses.get(lease.holder.instance)
        last_contact = peer.heard or 0 if peer is not None and peer.epoch >= lease.epoch else 0
        if address is None or not may_be_starved(
            liveness, lease, heard=last_contact, stall_timeout=instance.timeouts.stall
        ):
            return False
        if liveness.now >= self._valid_until:
            if not await _completes_handshake(address, self._port):
                self._failed_for = liveness.suspected_at
                return False
            self._valid_until = liveness.now + SECOND
        return True


async def _completes_handshake(address: str, port: int) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe, contextlib.suppress(OSError):
        probe.settimeout(0)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.get_running_loop().sock_connect(probe, (address, port)), HANDSHAKE_WAIT)
        return bool(probe.getpeername())  # ask the kernel, because this process may have been starved too
    return False


async def only_beats_are_lost(instance: Instance) -> bool:
    """Return whether WAL still arrives from a silent primary. False at once if it was ever heard in this epoch."""
    lease = instance.lease
    liveness = instance.leader_liveness()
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
