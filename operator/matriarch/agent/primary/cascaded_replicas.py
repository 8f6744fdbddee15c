"""Track, on the primary, the cascading replicas that receive its WAL through another replica.

The primary has no WAL sender for them, so it polls their agents. It uses the responses to route reads to them, and to
advance their slots past WAL that they already have.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.member import Member
from matriarch.decide.instance import relay
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn

ASK_EVERY = 2 * SECOND
RESPONSE_TTL = 5 * SECOND
"""How long a response stays valid: the time PostgreSQL takes to notice a silent direct replica (wal_sender_timeout)."""


@dataclass(frozen=True, slots=True)
class _Heard:
    """The last response of a replica that follows this primary."""

    told: relay.Cascading
    at: int
    address: str
    caught_up: bool  # has caught up once in this epoch, like PostgreSQL's "streaming" state


class CascadedReplicas:
    """The state of the cascading replicas during one epoch."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._heard: dict[str, _Heard] = {}
        self._through: frozenset[str] = frozenset()
        self._asked_at = 0
        self._asking: asyncio.Task[None] | None = None
        instance.primary.relayed_lsns = {}

    def among(self, senders: Iterable[WalSender]) -> frozenset[str]:
        """Return the cascading replicas that can serve reads now. `senders` are this primary's WAL senders."""
        instance, now = self._instance, boottime()
        config = instance.config
        if config is None or not config.cascading:
            instance.primary.relayed_lsns = {}
            return frozenset()
        self._through = frozenset(
            {instance.env.instance}
            | {
                m.instance
                for s in senders
                if s.role == STREAM_ROLE and s.state == "streaming" and (m := Member.parse(s.application_name))
            }
        )
        self._heard = {
            name: heard
            for name, heard in self._heard.items()
            if name in config.cascading
            and now - heard.at < RESPONSE_TTL
            and heard.address == instance.addresses.get(name)
            and self._follows(heard.told)
        }
        instance.primary.relayed_lsns = {name: heard.told.lsn for name, heard in self._heard.items()}
        if now - self._asked_at >= ASK_EVERY and (self._asking is None or self._asking.done()):
            self._asked_at = now
            # Poll in the background, because a replica may be down.
            self._asking = asyncio.create_task(self._ask(sorted(config.cascading)))
        return frozenset(name for name, heard in self._heard.items() if heard.caught_up and heard.told.lets_in)

    def _follows(self, told: relay.Cascading) -> bool:
        lease, status = self._instance.lease, self._instance.postgres.status
        if lease is None or status is None:
            return False
        return relay.follows(told, epoch=lease.epoch, timeline=status.timeline, through=self._through)

    async def _ask(self, names: list[str]) -> None:
        await asyncio.gather(*(self._ask_one(name) for name in names))

    async def _ask_one(self, name: str) -> None:
        instance, at = self._instance, boottime()
        address, flushed = (
            instance.addresses.get(name),
            instance.postgres.status.flushed_lsn if instance.postgres.status else 0,
        )
        try:
            said = await instance.peers.get(name, "/v1/status")
            told = relay.Cascading(
                epoch=int(said["epoch"]),
                timeline=int(said["timeline"]),
                upstream=str(said.get("upstream") or ""),
                lsn=parse_lsn(said["lsn"]),
                lets_in=bool(said.get("lets_in")),
            )
        except (Unavailable, Refused, KeyError, ValueError):
            return  # its previous response stays valid for a short time
        if address is None or not self._follows(told):
            return  # likewise, because a replica briefly has no upstream while it changes to another
        before = self._heard.get(name)
        caught_up = told.lsn + SEGMENT_SIZE > flushed or (before is not None and before.caught_up)
        self._heard[name] = _Heard(told, at, address, caught_up)
