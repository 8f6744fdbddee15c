"""Simulated database clusters for `many_clusters.py`: what the kubelet, the provisioner and the agents would do.

The controller creates every object itself. The simulation binds the claims, marks the Pods as running, and answers as
their agents over mutual TLS, with the certificates that the controller issued. Each primary renews its Lease, and its
WAL position advances all the time, as on a busy database.
"""

from __future__ import annotations

import asyncio
import json
import random
import ssl
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from ipaddress import IPv4Address
from typing import Any

from matriarch import __version__
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.common.handshake import load_pair
from matriarch.controller.agent_client import PORT
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_codec import ANNOTATION, encode
from matriarch.decide.ha.member import Member
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import ApiError, Conflict
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import WalPosition
from matriarch.resources import names
from matriarch.resources.config import generation_of
from matriarch.resources.pod import CONTAINER

SPEC = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}}
RENEWAL_INTERVAL = 10.0  # seconds, as for a primary whose voters answer
WAL_RATE = 1 << 20  # bytes per second
CREATION_TIMEOUT = 120.0  # seconds


@dataclass(slots=True)
class SimulatedCluster:
    """The state that the three agents of a cluster report."""

    namespace: str
    name: str
    config_generation: int = 0
    overrides: dict[str, Object] = field(default_factory=dict)  # by instance: fields that replace those of its status
    polls: list[float] = field(default_factory=list)  # when the primary was asked for its status (monotonic)
    members: list[Member] = field(init=False)
    lease: str = field(init=False)

    def __post_init__(self) -> None:
        self.members = [Member(name, f"{names.ordinal(name):08x}") for name in names.instances(self.name, 3)]
        self.record_positions()

    def record_positions(self) -> None:
        """Put the current WAL positions into the Lease's state, as each renewal does."""
        primary, *voters = self.members
        wal = WalPosition(1, int(time.monotonic() * WAL_RATE))
        state = LeaseState(1, primary, primary.instance, "quorum", tuple(voters), 1, "0" * 16, "7" * 19, opened=True)
        self.lease = encode(replace(state, wal=wal, voter_wal=tuple((voter, wal) for voter in voters)))

    def status(self, member: Member) -> Object:
        """Return the agent's response to `GET /v1/status`, with the fields of `agent/status.py`."""
        primary, *replicas = self.members
        leads = member == primary
        position = int(time.monotonic() * WAL_RATE)
        lsn = format_lsn(position)
        lag = 0 if leads else random.randrange(8192)
        if leads:
            self.polls.append(time.monotonic())
        streams = [
            {"instance": r.instance, "incarnation": r.incarnation, "state": "streaming", "flush_lsn": lsn}
            | {"lag_bytes": position % 4096}
            for r in replicas
        ]
        disk = {"total_bytes": 1 << 30, "free_bytes": (1 << 29) + position % (1 << 20), "ballast_bytes": 1 << 26}
        return {
            **_CONSTANT_STATUS,
            "instance": member.instance,
            "incarnation": member.incarnation,
            "role": "primary" if leads else "replica",
            "state": "leading" if leads else "following",
            "door": "open" if leads else "closed",
            "lsn": lsn,
            "received_lsn": lsn,
            "replayed_lsn": format_lsn(position - lag),
            "lag_bytes": lag,
            "lag_seconds": lag / WAL_RATE,
            "holder": primary.instance,
            "voter": not leads,
            "streaming": not leads,
            "upstream": "" if leads else primary.instance,
            "lease": self.lease,
            "confirmed": [[r.instance, r.incarnation] for r in replicas] if leads else [],
            "config_generation": self.config_generation,
            "streams": streams if leads else [],
            "disk": disk | {"state": "ok", "writes_stopped": False, "read_only": False},
            **self.overrides.get(member.instance, {}),
        }


_CONSTANT_STATUS: Object = {
    **dict.fromkeys(("pod_uid", "claim_uid", "node", "reason", "door_reason", "closed_by", "told_closed_by"), ""),
    **dict.fromkeys(("refusal", "outdated", "stuck"), ""),
    **dict.fromkeys(("starved_since", "switchover", "illness", "archive", "summaries_behind_bytes")),
    "release": __version__,
    "kept_data": [],
    "logical_slots": [],
    "warnings": [],
    "pending_restart": {},
    "relayed": {},
    "ready": True,
    "lets_in": True,
    "api_away": False,
    "timeline": 1,
    "epoch": 1,
    "promised": 0,
    "fenced": 0,
    "architecture": "amd64",
    "postgres_version": "17.6",
    "mode": "quorum",
    "system_identifier": "7" * 19,
}


class _Agent(asyncio.Protocol):
    """One connection to an agent. A full HTTP server would take too much of the CPU that the controller needs."""

    def __init__(self, cluster: SimulatedCluster, member: Member, connections: set[asyncio.Transport]) -> None:
        self._cluster = cluster
        self._member = member
        self._connections = connections
        self._received = b""

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        self._connections.add(transport)

    def connection_lost(self, _: Exception | None) -> None:
        self._connections.discard(self._transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if b"\r\n\r\n" not in self._received:
            return
        request = self._received
        self._received = b""
        is_status = request.startswith(b"GET /v1/status ")
        body = json.dumps(self._cluster.status(self._member) if is_status else {}).encode()
        head = f"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        self._transport.write(head.encode() + body)
        if not is_status or b"Connection: close" in request:
            self._transport.close()


class Fleet:
    """All simulated clusters. Use it as an asynchronous context manager."""

    def __init__(self, kube: Kube) -> None:
        self.kube = kube
        self.clusters: dict[tuple[str, str], SimulatedCluster] = {}
        self.renewals = 0
        self.is_paused = False  # no Lease is renewed, which speeds up the set-up
        self.connections: set[asyncio.Transport] = set()
        self.addresses = _loopback_addresses()
        self._servers: list[asyncio.Server] = []
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Fleet:
        self._tasks.append(asyncio.create_task(self._follow_configs()))
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for server in self._servers:
            server.close()
        for connection in list(self.connections):
            connection.abort()

    async def create(self, namespace: str, name: str) -> None:
        """Create a DatabaseCluster and its namespace, unless they exist. Its Pods stay pending until `run_pods`."""
        cluster = {"kind": "DatabaseCluster", "metadata": {"namespace": namespace, "name": name}, "spec": SPEC}
        for obj in ({"kind": "Namespace", "metadata": {"name": namespace}}, cluster):
            with suppress(Conflict):
                await self.kube.create(obj)

    async def run_pods(self, namespace: str, name: str) -> None:
        """Wait for the Pods of a new cluster, mark them as running, and elect the first as primary."""
        cluster = SimulatedCluster(namespace, name)
        for member in cluster.members:
            await self._wait_for("Pod", namespace, member.instance)
        await asyncio.gather(*(self._run_pod(namespace, m.instance, next(self.addresses)) for m in cluster.members))
        await self.kube.patch("Lease", namespace, name, {"metadata": {"annotations": {ANNOTATION: cluster.lease}}})

    async def run_agents(self, objects: list[Object]) -> None:
        """Start the agents of all clusters among the objects of one namespace."""
        by_name = {(obj["kind"], obj["metadata"]["name"]): obj for obj in objects}
        for namespace, name in (place_of(obj) for obj in objects if obj["kind"] == "DatabaseCluster"):
            generation = generation_of(by_name["ConfigMap", names.config(name)])
            cluster = self.clusters[namespace, name] = SimulatedCluster(namespace, name, generation)
            for member in cluster.members:
                secret = by_name["Secret", names.instance_tls(member.instance)]
                pod = by_name["Pod", member.instance]
                await self._listen(cluster, member, secret, pod["status"]["podIP"])
            self._tasks.append(asyncio.create_task(self._renew(cluster)))

    async def _wait_for(self, kind: str, namespace: str, name: str) -> Object:
        async with asyncio.timeout(CREATION_TIMEOUT):
            while (resource := await self.kube.get(kind, namespace, name)) is None:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.5)
        return resource

    async def _listen(self, cluster: SimulatedCluster, member: Member, secret: Object, address: str) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=pki.text(secret, "ca.crt"))
        load_pair(context, pki.Pair(pki.text(secret, "tls.crt"), pki.text(secret, "tls.key")))
        self._servers.append(
            await asyncio.get_running_loop().create_server(
                lambda: _Agent(cluster, member, self.connections), address, PORT, ssl=context
            )
        )

    async def _run_pod(self, namespace: str, name: str, address: str) -> None:
        now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
        bound = {"phase": "Bound", "capacity": {"storage": "1Gi"}}
        await self.kube.patch("PersistentVolumeClaim", namespace, name, {"status": bound}, subresource="status")
        conditions = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
        container = {"name": CONTAINER, "ready": True, "restartCount": 0, "image": "postgres", "imageID": "postgres"}
        running = {
            "phase": "Running",
            "podIP": address,
            "podIPs": [{"ip": address}],
            "conditions": [{"type": kind, "status": "True", "lastTransitionTime": now} for kind in conditions],
            "containerStatuses": [container | {"state": {"running": {"startedAt": now}}}],
        }
        await self.kube.patch("Pod", namespace, name, {"status": running}, subresource="status")

    async def _renew(self, cluster: SimulatedCluster) -> None:
        """Renew the Lease with a compare-and-swap, as a primary does."""
        lease: Object | None = None
        due = time.monotonic() + random.uniform(0, RENEWAL_INTERVAL)
        while True:
            await asyncio.sleep(due - time.monotonic())
            due = max(due, time.monotonic() - RENEWAL_INTERVAL) + RENEWAL_INTERVAL
            if self.is_paused:
                continue
            cluster.record_positions()
            with suppress(ApiError, Unavailable):  # the result shows the rate that was reached
                current = lease or await self._wait_for("Lease", cluster.namespace, cluster.name)
                lease = None
                current["metadata"].pop("managedFields", None)
                current["metadata"]["annotations"][ANNOTATION] = cluster.lease
                current["spec"]["renewTime"] = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
                lease = await self.kube.replace(current)
                self.renewals += 1

    async def _follow_configs(self) -> None:
        async for _, config in self.kube.watch("ConfigMap", None, labels={names.CLUSTER_LABEL: ""}):
            metadata = config["metadata"]
            cluster = self.clusters.get((metadata["namespace"], metadata["labels"][names.CLUSTER_LABEL]))
            if cluster is not None and "data" in config:
                cluster.config_generation = generation_of(config)


def place_of(obj: Object) -> tuple[str, str]:
    return obj["metadata"]["namespace"], obj["metadata"]["name"]


def _loopback_addresses() -> Iterator[str]:
    """Yield addresses from a random part of 127.0.0.0/8, so that two simulations can run side by side."""
    first = IPv4Address("127.16.0.0") + random.randrange(200 << 16)
    return (str(first + offset) for offset in range(1 << 20))
