"""Track, on the primary, the cascading replicas that receive its WAL through another replica.

The primary has no WAL sender for them, so it polls their agents. It uses the responses to route reads to them, and to
advance their slots past WAL that they already have.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.collations import may_serve_reads
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.member import Member
from matriarch.decide.instance import relay
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn

POLL_INTERVAL = 2 * SECOND
RESPONSE_TTL = 5 * SECOND
"""How long a response stays valid: the time PostgreSQL takes to notice a silent direct replica (wal_sender_timeout)."""


@dataclass(frozen=True, slots=True)
class _LastResponse:
    """The last response of a replica that follows this primary."""

    status: relay.Cascading
    at: int
    address: str
    caught_up: bool  # has caught up once in this epoch, like PostgreSQL's "streaming" state


class CascadedReplicas:
    """The state of the cascading replicas during one epoch."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._heard: dict[str, _LastResponse] = {}
        self._upstreams: frozenset[str] = frozenset()
        self._requested_at = 0
        self._request_task: asyncio.Task[None] | None = None
        instance.primary.relayed_lsns = {}

    def readable(self, senders: Iterable[WalSender]) -> frozenset[str]:
        """Return the cascading replicas that can serve reads now. `senders` are this primary's WAL senders."""
        instance = self._instance
        now = boottime()
        config = instance.config
        if config is None or not config.cascading:
            instance.primary.relayed_lsns = {}
            return frozenset()
        self._upstreams = frozenset(
            {instance.env.instance}
            | {
                member.instance
                for s in senders
                if s.role == STREAM_ROLE and s.state == "streaming" and (member := Member.parse(s.application_name))
            }
        )
        self._heard = {
            name: heard
            for name, heard in self._heard.items()
            if name in config.cascading
            and now - heard.at < RESPONSE_TTL
            and heard.address == instance.addresses.get(name)
            and self._follows(heard.status)
        }
        instance.primary.relayed_lsns = {name: heard.status.lsn for name, heard in self._heard.items()}
        if now - self._requested_at >= POLL_INTERVAL and (self._request_task is None or self._request_task.done()):
            self._requested_at = now
            # Poll in the background, because a replica may be down.
            self._request_task = asyncio.create_task(self._poll(sorted(config.cascading)))
        return frozenset(
            name for name, heard in self._heard.items() if heard.caught_up and heard.status.accepts_clients
        )

    def _follows(self, replica: relay.Cascading) -> bool:
        lease = self._instance.lease
        status = self._instance.postgres.status
        if lease is None or status is None:
            return False
        return relay.follows(replica, epoch=lease.epoch, timeline=status.timeline, through=self._upstreams)

    async def _poll(self, names: list[str]) -> None:
        await asyncio.gather(*(self._poll_one(name) for name in names))

    async def _poll_one(self, name: str) -> None:
        instance = self._instance
        at = boottime()
        address = instance.addresses.get(name)
        flushed = instance.postgres.status.flushed_lsn if instance.postgres.status else 0
        try:
            response = await instance.peers.get(name, "/v1/status")
            status = relay.Cascading(
                epoch=int(response["epoch"]),
                timeline=int(response["timeline"]),
                upstream=str(response.get("upstream") or ""),
                lsn=parse_lsn(response["lsn"]),
                accepts_clients=bool(response.get("lets_in")) and may_serve_reads(instance, response),
            )
        except (Unavailable, Refused, KeyError, ValueError):
            return  # its previous response stays valid for a short time
        if address is None or not self._follows(status):
            return  # likewise, because a replica briefly has no upstream while it changes to another
        before = self._heard.get(name)
        caught_up = status.lsn + SEGMENT_SIZE > flushed or (before is not None and before.caught_up)
        self._heard[name] = _LastResponse(status, at, address, caught_up)
