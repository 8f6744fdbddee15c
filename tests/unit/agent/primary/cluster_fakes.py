"""A fake cluster whose primary can hang."""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import replace
from types import SimpleNamespace

import pytest

from matriarch.agent import instance, loop
from matriarch.agent.clock import SECOND
from matriarch.agent.config import ClusterConfig
from matriarch.agent.election import candidate, leases, renewals
from matriarch.agent.election.leases import Leases
from matriarch.agent.heartbeat.failure_detector import FailureDetector
from matriarch.agent.heartbeat.messages import HeartbeatState, HeartbeatView
from matriarch.agent.instance import Instance, ServerRole
from matriarch.agent.primary import demotion, promotion
from matriarch.agent.state import PostgresState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.herd import QUORUM, A, Api, B, C, Postgres

TWO = replace(QUORUM, voters=(B,))  # the Lease of a cluster with two instances
TICKS_PER_SECOND = 5


class Beats:
    """The heartbeat logic, without its process."""

    def __init__(self, now: int) -> None:
        self.detector = FailureDetector(secrets.token_bytes(8), now)
        self.sequence = 0

    @property
    def view(self) -> HeartbeatView:
        return self.detector.view(self.sequence)

    async def send(self, state: HeartbeatState) -> None:
        self.detector.apply(state, instance.boottime())
        self.sequence = state.sequence


class Cluster:
    """A holds the Lease with its server in `role`. B and C are healthy voters. All hear each other, and share a clock.

    `members` is keyed by heartbeat address, which is the instance's number: "1", "2" or "3".
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, lease: LeaseState, role: ServerRole) -> None:
        self.now = 1000 * SECOND
        self.api = Api(lease)
        for module in (candidate, instance, leases, loop, renewals, demotion, promotion):
            monkeypatch.setattr(module, "boottime", lambda: self.now)
        monkeypatch.setattr(renewals, "next_tick", lambda _: asyncio.sleep(0))
        self.members: dict[str, Instance] = {}
        for address, voter in (("2", B), ("3", C)):
            if voter in lease.voters:
                self.members[address] = self._member(voter, "standby")
        self.a = self._member(A, role)
        self.members["1"] = self.a

    def _member(self, me: Member, role: ServerRole) -> Instance:
        member = Instance(
            SimpleNamespace(instance=me.instance, cluster="orders", namespace="prod", node="n1"),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            self.api,  # type: ignore[arg-type]
            Leases(self.api, "orders", "prod", {}, keep=lambda _: None),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            Beats(self.now),  # type: ignore[arg-type]
            Postgres(100),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            config=ClusterConfig(1, ("orders-1", "orders-2", "orders-3"), 1, required=True),
            me=me,
            server_role=role,
            addresses={f"orders-{i}": str(i) for i in (1, 2, 3)},
            postgres=PostgresState(last_served=self.now),
        )
        member.server.queries.status = hangs  # type: ignore[method-assign]
        member.leases.observe(self.api.object)
        member.postgres.status = SimpleNamespace(position=WalPosition(1, 1))  # type: ignore[assignment]
        return member

    async def live(self, seconds: float) -> None:
        """Simulate heartbeats and Lease renewals for `seconds`."""
        for member in self.members.values():
            await member.sync_heartbeat()
        tasks = [asyncio.create_task(renewals.keep_renewing(m)) for m in self.members.values()]
        for _ in range(round(seconds * TICKS_PER_SECOND)):
            self.now += SECOND // TICKS_PER_SECOND
            for _ in range(8):  # turns of the event loop: a renewal needs a few
                await asyncio.sleep(0)
            self._exchange_heartbeats()
        for task in tasks:
            task.cancel()

    def _exchange_heartbeats(self) -> None:
        """Deliver the packets that are due, and the replies to them."""
        packets = []
        for address, member in self.members.items():
            packets += [(address, outgoing) for outgoing in detector(member).tick(self.now)]
        while packets:
            sender, outgoing = packets.pop()
            receiver = self.members.get(outgoing.address)
            if receiver is not None:
                answers = detector(receiver).receive(outgoing.packet, sender, b"", self.now)
                packets += [(outgoing.address, answer) for answer in answers]


async def hangs(**_: object) -> None:
    """Stand in for the status query of a server that does not answer, which returns None."""


def detector(member: Instance) -> FailureDetector:
    assert isinstance(member.heartbeat, Beats)
    return member.heartbeat.detector
