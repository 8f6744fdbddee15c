"""Poll a cascading replica's relay, and choose between it and the primary (`decide/instance/relay.py`)."""

from __future__ import annotations

import asyncio
import logging

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import ServerStatus
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance import relay
from matriarch.postgres.lsn import parse_lsn

log = logging.getLogger(__name__)

ASK_EVERY = 2 * SECOND
RESPONSE_TTL = 5 * SECOND
"""How long a response stays valid. Each request has a timeout of one second."""


class Relay:
    """The choice of upstream, and its state between polls."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._way = relay.RelayState()
        self._name = ""
        self._told: tuple[relay.RelayStatus, int, int] | None = None  # (status, request time, local end of WAL then)
        self._asked_at = 0
        self._asking: asyncio.Task[None] | None = None

    def look(self, lease: LeaseState, status: ServerStatus, *, silent_since: int, still_since: int) -> None:
        """Update the choice of upstream. For a replica that is not cascading, only reset the state."""
        instance, now = self._instance, boottime()
        if instance.config is None or not instance.cascades:
            self._way, self._told = relay.RelayState(), None
            return
        own = instance.env.instance
        name = relay.choose_relay(instance.config.cascading[own], own, lease, self._name)
        if name != self._name:
            self._name, self._told = name, None
        self._ask(status.position.lsn, now)
        told = self._told if self._told is not None and now - self._told[1] < RESPONSE_TTL else None
        before = self._way
        self._way = relay.update_relay_state(
            before,
            relay.RelayObservation(
                now=now,
                lease=lease,
                told=told[0] if told is not None else None,
                lsn=told[2] if told is not None else 0,
                runs=instance.standby.following is not None,
                votes=instance.me in lease.voters,
                silent_since=silent_since,
                still_since=still_since,
            ),
        )
        if self._way.left > before.left:
            log.warning("%s %s: falling back to the primary", name, self._way.why)

    @property
    def reason(self) -> str:
        """A message on why a cascading replica streams from the primary, or empty if nothing blocks the relay."""
        if self._way.relay is not None or not self._way.why:
            return ""
        return f"streams from the primary: {f'{self._name} {self._way.why}' if self._name else 'no replica is a voter'}"

    def source(self, holder: Member, address: str) -> tuple[Member, str]:
        """Return the member to stream from, the relay or the primary, and its address."""
        chosen = self._way.relay
        if chosen is None or self._way.holder != holder or self._instance.standby.following is None:
            return holder, address
        found = self._instance.addresses.get(chosen.instance)
        return (chosen, found) if found is not None else (holder, address)

    def _ask(self, lsn: int, now: int) -> None:
        """Poll the relay in the background. It may be down, and the loop must not wait for it."""
        busy = self._asking is not None and not self._asking.done()
        if self._name and not busy and now - self._asked_at >= ASK_EVERY:
            self._asked_at = now
            self._asking = asyncio.create_task(self._ask_relay(self._name, lsn, now))

    async def _ask_relay(self, name: str, lsn: int, now: int) -> None:
        try:
            said = await self._instance.peers.get(name, "/v1/status")
            member = Member(name, str(said["incarnation"]))
            told = relay.RelayStatus(
                member, int(said["epoch"]), str(said.get("upstream") or ""), parse_lsn(said["lsn"])
            )
        except (Unavailable, Refused, KeyError, ValueError):
            return  # its previous response stays valid for a short time
        if name == self._name:
            self._told = (told, now, lsn)
