"""A fake cluster whose primary can hang."""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import replace
from types import SimpleNamespace

import pytest

from matriarch.agent import instance, loop
from matriarch.agent.clock import MILLISECOND, SECOND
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
    """A holds the Lease, B and C are healthy voters; they hear each other, and share a clock."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, lease: LeaseState, role: ServerRole) -> None:
        self.now = 1000 * SECOND
        self.api = Api(lease)
        for module in (candidate, instance, leases, loop, renewals, demotion, promotion):
            monkeypatch.setattr(module, "boottime", lambda: self.now)
        monkeypatch.setattr(renewals, "next_tick", lambda _: asyncio.sleep(0))
        self.members = {str(i): self._member(m, "standby") for i, m in ((2, B), (3, C)) if m in lease.voters}
        self.a = self.members["1"] = self._member(A, role)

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
        for _ in range(round(seconds * 5)):
            self.now += 200 * MILLISECOND
            for _ in range(8):  # turns of the event loop: a renewal needs a few
                await asyncio.sleep(0)
            packets = [(str(i), out) for i, m in self.members.items() for out in detector(m).tick(self.now)]
            while packets:
                sender, out = packets.pop()
                if (to := self.members.get(out.address)) is not None:
                    answers = detector(to).receive(out.packet, sender, b"", self.now)
                    packets += [(out.address, answer) for answer in answers]
        for task in tasks:
            task.cancel()


async def hangs(**_: object) -> None: ...
def detector(member: Instance) -> FailureDetector:
    assert isinstance(member.heartbeat, Beats)
    return member.heartbeat.detector


TWO = replace(QUORUM, voters=(B,))
