"""Decide which instances the Services send clients to.

Writes go to the primary. A replica serves reads once it streams and accepts clients. It accepts them shortly after it
starts streaming, and later if it was the primary before (`decide/instance/routing.py`), so the primary asks each
replica when its stream begins. A replica reports on its own when PostgreSQL stops accepting connections, because its
stream may continue.

`cascaded_replicas.py` tracks replicas that stream through a relay, and `routing.py` writes the EndpointSlices.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.collations import may_serve_reads
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.primary.cascaded_replicas import CascadedReplicas
from matriarch.agent.primary.routing import endpoints
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.routing import ReadEndpoints, read_endpoints
from matriarch.postgres.conninfo import STREAM_ROLE

ASK_INTERVAL = SECOND
POLL_TIMEOUT = 1.0  # seconds


class ReadableReplicas:
    """Track, on the primary, which replicas accept clients."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        # (name, address) of replicas that accepted clients since their stream began.
        self._open: set[tuple[str, str]] = set()
        self._unconfirmed: set[tuple[str, str]] = set()
        self._request_task: asyncio.Task[None] | None = None
        self._next = 0

    def readable(self, senders: Iterable[WalSender]) -> frozenset[str]:
        """Return the names of the replicas that can serve reads now."""
        config = self._instance.config
        addresses = self._instance.addresses
        assert config is not None
        streaming = {
            (member.instance, addresses[member.instance])
            for s in senders
            if s.role == STREAM_ROLE
            and s.state == "streaming"
            and (member := Member.parse(s.application_name)) is not None
            and member.instance in config.instances
            and member.instance not in config.delays
            and member.instance in addresses
        }
        self._open &= streaming
        unconfirmed = streaming - self._open
        due = boottime() >= self._next or not unconfirmed <= self._unconfirmed
        if unconfirmed and due and (self._request_task is None or self._request_task.done()):
            self._next = boottime() + ASK_INTERVAL
            self._unconfirmed = unconfirmed
            # In the background, as a replica may not respond.
            self._request_task = asyncio.create_task(self._poll(unconfirmed))
        return frozenset(name for name, _ in self._open if not self._instance.is_frozen(name))

    def forget(self, replica: str) -> None:
        """Stop counting a replica as readable until it reports again that it accepts clients."""
        self._open = {(name, address) for name, address in self._open if name != replica}

    async def _poll(self, unconfirmed: set[tuple[str, str]]) -> None:
        for name, address in sorted(unconfirmed):
            try:
                response = await self._instance.peers.get(name, "/v1/status", timeout=POLL_TIMEOUT)
            except (Unavailable, Refused):
                continue
            if response["lets_in"] and may_serve_reads(self._instance, response):
                self._open.add((name, address))


class Destinations:
    """Maintain the Services' endpoints and the role labels during one epoch.

    `leads` and `due` come from the `Leadership`. `routing` is an EndpointSlice write that is already in progress.
    """

    def __init__(
        self,
        instance: Instance,
        routing: asyncio.Task[None] | None,
        *,
        leads: Callable[[LeaseState], bool],
        due: Callable[[str, float], bool],
    ) -> None:
        self.instance = instance
        self.routing = routing
        self._is_leading = leads
        self._due = due
        self._readable = ReadableReplicas(instance)
        self._relayed = CascadedReplicas(instance)
        self._routed: tuple[frozenset[str], frozenset[str]] | None = None
        self._joined: ReadEndpoints | None = None
        self._addresses: dict[str, str] = {}

    async def reconcile(self, senders: list[WalSender]) -> None:
        """Update the EndpointSlices and labels. Called once per round."""
        if self.instance.gate.state != "open" or self.instance.primary.switchover.get("state") == "running":
            return  # during a switchover, clients may already be routed to the target
        moved = [i for i, a in self.instance.addresses.items() if self._addresses.get(i) != a]
        if moved:
            self._addresses = dict(self.instance.addresses)
            self.instance.routing.forget_labels(moved)
        emptied = not self.instance.routing.routes_to("rw", self.instance.env.instance)
        if emptied:
            self._forget_switchover_target()
        wanted = self._readers(senders)
        again = self._due("slices", 30.0)  # another client may have emptied them or restored old versions
        if wanted != self._routed or emptied or moved or again:
            await self._write_slices(*wanted)
        await self._label()

    def _forget_switchover_target(self) -> None:
        """The target of an aborted switchover keeps streaming, but refuses clients as a former primary does."""
        for replica in self.instance.other_instances:
            if self.instance.routing.routes_to("rw", replica):
                self._readable.forget(replica)

    def _readers(self, senders: list[WalSender]) -> tuple[frozenset[str], frozenset[str]]:
        replicas = self._readable.readable(senders) | self._relayed.readable(senders)
        now = boottime()
        all_readers = replicas | {self.instance.env.instance}
        busy = self.instance.routing.busy(now)
        self._joined = read_endpoints(self._joined, all_readers, now=now, busy=busy)
        return replicas, self._joined.members

    async def wait_for_pending_write(self) -> None:
        routing = self.routing
        self.routing = None
        if routing is not None:
            await asyncio.wait([routing])  # has a timeout, and must finish before the newer write that follows

    async def _write_slices(self, replicas: frozenset[str], all_readers: frozenset[str]) -> None:
        instance = self.instance
        lease = instance.lease
        if lease is None or not self._is_leading(lease):
            return
        await self.wait_for_pending_write()
        addresses = {**instance.addresses, instance.env.instance: instance.env.pod_ip}
        await instance.routing.write(
            lease.epoch,
            {
                "rw": endpoints([instance.env.instance], addresses),
                "ro": endpoints(replicas, addresses),
                "r": endpoints(all_readers, addresses),
            },
        )
        self._routed = (replicas, all_readers)

    async def _label(self) -> None:
        roles = dict.fromkeys(self.instance.other_instances, "replica")
        await self.instance.routing.label({self.instance.env.instance: "primary", **roles})
