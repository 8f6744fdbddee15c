"""Where the holder leads clients: to itself, and readers also to the replicas that may serve them.

`readers.py` and `relayed.py` know those; `routing.py` writes the Services' slices.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from matriarch.agent.clock import boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.readers import ReadableReplicas
from matriarch.agent.relayed import CascadedReplicas
from matriarch.agent.routing import endpoints
from matriarch.decide.joining import Joined, joined
from matriarch.decide.lease import LeaseState


class Destinations:
    """Of one epoch. `leads` and `due` are its `Leadership`'s; `routing`: slices that are being written already."""

    def __init__(
        self,
        instance: Instance,
        routing: asyncio.Task[None] | None,
        *,
        leads: Callable[[LeaseState], bool],
        due: Callable[[str, float], bool],
    ) -> None:
        self.instance, self.routing = instance, routing
        self._leads, self._due = leads, due
        self._readable = ReadableReplicas(instance)
        self._relayed = CascadedReplicas(instance)
        self._routed: tuple[frozenset[str], frozenset[str]] | None = None
        self._joined: Joined | None = None
        self._addresses: dict[str, str] = {}

    async def keep(self, senders: list[WalSender]) -> None:
        """Once a round."""
        if self.instance.door != "open" or self.instance.switchover.get("state") == "running":
            return  # in the last case clients may be on their way to the heir
        moved = [i for i, a in self.instance.addresses.items() if self._addresses.get(i) != a]
        if moved:
            self._addresses = dict(self.instance.addresses)
            self.instance.routing.forget_labels(moved)
        wanted = self._readers(senders)
        emptied = not self.instance.routing.leads_to("rw", self.instance.env.instance)
        again = self._due("slices", 30.0)  # somebody may have emptied them, or brought back old ones
        if wanted != self._routed or emptied or moved or again:
            await self._write_slices(*wanted)
        await self._label()

    def _readers(self, senders: list[WalSender]) -> tuple[frozenset[str], frozenset[str]]:
        replicas, now = self._readable.among(senders) | self._relayed.among(senders), boottime()
        everybody, busy = replicas | {self.instance.env.instance}, self.instance.routing.busy(now)
        self._joined = joined(self._joined, everybody, now=now, busy=busy)
        return replicas, self._joined.members

    async def routed_before(self) -> None:
        routing, self.routing = self.routing, None
        if routing is not None:
            await asyncio.wait([routing])  # bounded; what it says is older than what is written next

    async def _write_slices(self, replicas: frozenset[str], everybody: frozenset[str]) -> None:
        instance = self.instance
        lease = instance.lease
        if lease is None or not self._leads(lease):
            return
        await self.routed_before()
        addresses = {**instance.addresses, instance.env.instance: instance.env.pod_ip}
        await instance.routing.write(
            lease.epoch,
            {
                "rw": endpoints([instance.env.instance], addresses),
                "ro": endpoints(replicas, addresses),
                "r": endpoints(everybody, addresses),
            },
        )
        self._routed = (replicas, everybody)

    async def _label(self) -> None:
        roles = dict.fromkeys(self.instance.others, "replica")
        await self.instance.routing.label({self.instance.env.instance: "primary", **roles})
