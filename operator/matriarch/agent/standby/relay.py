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

ASK_INTERVAL = 2 * SECOND
RESPONSE_TTL = 5 * SECOND
"""How long a response stays valid. Each request has a timeout of one second."""


class Relay:
    """The choice of upstream, and its state between polls."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._state = relay.RelayState()
        self._name = ""
        self._response: tuple[relay.RelayStatus, int, int] | None = (
            None  # (status, request time, local end of WAL then)
        )
        self._requested_at = 0
        self._request_task: asyncio.Task[None] | None = None

    def poll(self, lease: LeaseState, status: ServerStatus, *, silent_since: int, still_since: int) -> None:
        """Update the choice of upstream. For a replica that is not cascading, only reset the state."""
        instance = self._instance
        now = boottime()
        if instance.config is None or not instance.cascades:
            self._state = relay.RelayState()
            self._response = None
            return
        own = instance.env.instance
        name = relay.choose_relay(instance.config.cascading[own], own, lease, self._name)
        if name != self._name:
            self._name = name
            self._response = None
        self._poll_in_background(status.position.lsn, now)
        response = self._response if self._response is not None and now - self._response[1] < RESPONSE_TTL else None
        before = self._state
        self._state = relay.update_relay_state(
            before,
            relay.RelayObservation(
                now=now,
                lease=lease,
                status=response[0] if response is not None else None,
                lsn=response[2] if response is not None else 0,
                runs=instance.standby.following is not None,
                votes=instance.me in lease.voters,
                silent_since=silent_since,
                still_since=still_since,
            ),
        )
        if self._state.departures > before.departures:
            log.warning("%s %s: falling back to the primary", name, self._state.why)

    @property
    def reason(self) -> str:
        """A message on why a cascading replica streams from the primary, or empty if nothing blocks the relay."""
        if self._state.relay is not None or not self._state.why:
            return ""
        return (
            f"streams from the primary: {f'{self._name} {self._state.why}' if self._name else 'no replica is a voter'}"
        )

    def source(self, holder: Member, address: str) -> tuple[Member, str]:
        """Return the member to stream from, the relay or the primary, and its address."""
        chosen = self._state.relay
        if chosen is None or self._state.holder != holder or self._instance.standby.following is None:
            return holder, address
        found = self._instance.addresses.get(chosen.instance)
        return (chosen, found) if found is not None else (holder, address)

    def _poll_in_background(self, lsn: int, now: int) -> None:
        """Poll the relay in the background. It may be down, and the loop must not wait for it."""
        busy = self._request_task is not None and not self._request_task.done()
        if self._name and not busy and now - self._requested_at >= ASK_INTERVAL:
            self._requested_at = now
            self._request_task = asyncio.create_task(self._poll_relay(self._name, lsn, now))

    async def _poll_relay(self, name: str, lsn: int, now: int) -> None:
        try:
            response = await self._instance.peers.get(name, "/v1/status")
            member = Member(name, str(response["incarnation"]))
            status = relay.RelayStatus(
                member, int(response["epoch"]), str(response.get("upstream") or ""), parse_lsn(response["lsn"])
            )
        except (Unavailable, Refused, KeyError, ValueError):
            return  # its previous response stays valid for a short time
        if name == self._name:
            self._response = (status, now, lsn)
