"""The designated primary's duties for the other instances of a replica cluster: their slots and the read Services.

These are the duties of a Lease holder that do not need a writable primary.
"""

from __future__ import annotations

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.primary.routing import endpoints
from matriarch.agent.replica_cluster.wal_retention import maintain_site_slots
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.conninfo import STREAM_ROLE, slot_name

POLL_INTERVAL = 2 * SECOND
ROUTES_INTERVAL = 30 * SECOND


class Cascade:
    """The duties and their state between polls."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._at = 0
        self._routed: tuple[object, ...] | None = None
        self._routed_at = 0

    async def reconcile(self, lease: LeaseState) -> None:
        """Run the duties if they are due. A failure becomes a warning in the status."""
        if boottime() - self._at > POLL_INTERVAL:
            self._at = boottime()
            await self._reconcile(lease)

    async def _reconcile(self, lease: LeaseState) -> None:
        instance = self._instance
        config = self._instance.config
        assert config is not None
        own = instance.env.instance
        try:
            others = {slot_name(i): None for i in config.instances if i != own}
            await instance.server.slots.ensure_slots(others)
            senders = await instance.server.queries.replication()
            streaming = {
                member.instance
                for s in senders
                if s.role == STREAM_ROLE and s.state == "streaming" and (member := Member.parse(s.application_name))
            }
            streaming -= {i for i in streaming if i in config.delays or instance.is_frozen(i)}
            readers = [i for i in config.instances if i == own or i in streaming]
            await self._route(lease, readers)
            await maintain_site_slots(instance, {}, instance.report.site)
            instance.primary.failed_duties.pop("replicas", None)
        except MatriarchError as e:
            instance.primary.failed_duties["replicas"] = str(e)

    async def _route(self, lease: LeaseState, readers: list[str]) -> None:
        """Update the Services. `-rw` is empty, so a writing client fails when it connects, not at its first write."""
        instance = self._instance
        config = self._instance.config
        assert config is not None
        addresses = {**instance.addresses, instance.env.instance: instance.env.pod_ip}
        wanted = (lease.epoch, tuple(readers), tuple(sorted(addresses.items())))
        if wanted == self._routed and boottime() - self._routed_at < ROUTES_INTERVAL:
            return
        ends = endpoints(readers, addresses)
        await instance.routing.write(lease.epoch, {"rw": [], "ro": ends, "r": ends})
        if self._routed is None or wanted[2] != self._routed[2]:
            instance.routing.forget_labels()
        await instance.routing.label(dict.fromkeys(config.instances, "replica"))
        self._routed, self._routed_at = wanted, boottime()
