"""Take a pooler Pod out of its Service when its node is lost.

Kubernetes marks the Pods of a silent node as not ready after 40 to 50 seconds. The primary does the same after two. It
never marks a Pod as ready: a kubelet that is alive, or that returns, restores the condition within ten seconds.

Replicas probe too, so that a new primary can act at once if the lost node also held the old one. See
docs/decisions/lost-poolers.md.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import struct
from collections.abc import Mapping
from contextlib import ExitStack
from datetime import UTC, datetime

from matriarch.agent.clock import SECOND
from matriarch.agent.events import EventReporter
from matriarch.agent.instance import Instance
from matriarch.agent.primary.poolers import PORT
from matriarch.agent.ticks import sleep_aligned
from matriarch.common.errors import MatriarchError
from matriarch.decide.instance.lost_poolers import (
    PoolerEndpoint,
    ProbeResult,
    Reachability,
    lost_poolers,
    record_probes,
)
from matriarch.kube.client import Kube, Object

log = logging.getLogger(__name__)

PROBE_INTERVAL = 0.5  # seconds; also the timeout of a probe
API_TIMEOUT = 2.0
REASON = "PoolerUnreachable"
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # leaves no socket in TIME_WAIT


async def watch_poolers(instance: Instance) -> None:
    """Probe the poolers until cancelled. On the primary, remove those that are lost."""
    events = EventReporter(instance)
    reachability: dict[str, Reachability] = {}
    while True:
        endpoints = [e for found in instance.poolers.values() for e in found]
        if len({e.service for e in endpoints}) == len(endpoints):  # no Service has a second Pod
            reachability = {}
            await sleep_aligned(1.0)
            continue
        reachability = record_probes(reachability, await probe({e.pod: e.address for e in endpoints}))
        if not instance.is_upstream or instance.lease is None or instance.fencing.fenced_epoch >= instance.lease.epoch:
            continue
        has_majority = 2 * instance.responsive_voters(SECOND) >= max(len(instance.lease.voters), 1)
        for lost, survivor in lost_poolers(endpoints, reachability, node=instance.env.node, has_majority=has_majority):
            message = f"{instance.env.instance} cannot reach the pooler {lost.pod} on node {lost.node}."
            try:
                removed = await mark_not_ready(instance.kube, instance.env.namespace, lost, survivor, message)
            except MatriarchError as error:
                log.warning("cannot take the pooler %s out of its Service: %s", lost.pod, error)
                break  # the probes are too old for the other Pods now
            if removed:
                log.warning("%s", message)
                await events.warn(REASON, f"{message} New connections go to the other poolers.")


async def probe(addresses: Mapping[str, str], port: int = PORT) -> dict[str, ProbeResult]:
    """Start a TCP connection to each Pod, and return the results after one interval.

    The two kernels complete the handshake, so a process that is short of CPU, on either side, cannot fail a probe.
    """
    with ExitStack() as stack:
        connections = {}
        for pod, address in addresses.items():
            connection = stack.enter_context(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
            connection.settimeout(0)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            connection.connect_ex((address, port))
            connections[pod] = connection
        await asyncio.sleep(PROBE_INTERVAL)
        return {pod: _result(connection) for pod, connection in connections.items()}


def _result(connection: socket.socket) -> ProbeResult:
    try:
        connection.getpeername()
    except OSError:
        error = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return "refused" if error in (errno.ECONNREFUSED, errno.ECONNRESET) else "silent"
    return "accepted"


async def mark_not_ready(
    kube: Kube, namespace: str, lost: PoolerEndpoint, survivor: PoolerEndpoint, message: str
) -> bool:
    """Set the lost Pod's `Ready` condition to false, and return whether that changed it.

    Both Pods are read first, because the EndpointSlice may be outdated. Raises the errors of the API client.
    """
    pod, other = await asyncio.gather(
        *(kube.get("Pod", namespace, e.pod, timeout=API_TIMEOUT) for e in (lost, survivor))
    )
    if pod is None or other is None or not _serves(pod, lost.address) or not _serves(other, survivor.address):
        return False
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    change = {"status": "False", "reason": REASON, "message": message, "lastTransitionTime": now}
    patch = {
        "metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]},
        "status": {"conditions": [c | change if c["type"] == "Ready" else c for c in pod["status"]["conditions"]]},
    }
    await kube.patch("Pod", namespace, lost.pod, patch, subresource="status", timeout=API_TIMEOUT)
    return True


def _serves(pod: Object, address: str) -> bool:
    status = pod.get("status") or {}
    return (
        "deletionTimestamp" not in pod["metadata"]
        and {"ip": address} in status.get("podIPs", ())
        and any(c["type"] == "Ready" and c["status"] == "True" for c in status.get("conditions", ()))
    )
