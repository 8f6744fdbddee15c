"""Members of one cluster that talk to each other directly, and share a Lease and a clock."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent import instance
from matriarch.agent.clock import SECOND
from matriarch.agent.config import ClusterConfig
from matriarch.agent.election import ballots, candidate, leases, voting
from matriarch.agent.election.candidate import complete_handed_over_election
from matriarch.agent.election.leases import Leases
from matriarch.agent.heartbeat.messages import HeartbeatState, HeartbeatView, PeerView
from matriarch.agent.instance import Instance
from matriarch.agent.state import ElectionState
from matriarch.common.errors import Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.kube.errors import Conflict
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.agent_fakes import FakeServer

# The primary and its two standbys.
A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
WAL = 100 << 20  # the LSN at which each member's WAL ends by default

# The Lease with synchronous replication, and with asynchronous replication.
QUORUM = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True)
ASYNC = replace(QUORUM, mode="async", k=0, wal=WalPosition(1, WAL))


class Api:
    """A fake API server that stores one Lease.

    Set `down` to make requests fail. `before` runs once ahead of the next `replace`, to inject a competing write.
    """

    def __init__(self, state: LeaseState) -> None:
        self.version = 10
        self.before = lambda: None
        self.down = False
        self.write(state, "t0")

    def write(self, state: LeaseState, renewed: str) -> None:
        """Store the Lease as another writer would, with `renewed` as its renewTime."""
        self.version += 1
        self.object = lease_codec.to_manifest(
            state, cluster="orders", namespace="prod", renew_time=renewed, labels={}, resource_version=str(self.version)
        )

    @property
    def is_unavailable(self) -> bool:
        return self.down

    @property
    def state(self) -> LeaseState:
        return lease_codec.from_manifest(self.object).state

    async def get(self, *_: object, **__: object) -> dict[str, Any]:
        if self.down:
            raise Unavailable("no API server")
        return self.object

    async def replace(self, obj: dict[str, Any], **_: object) -> dict[str, Any]:
        if self.down:
            raise Unavailable("no API server")
        before = self.before
        self.before = lambda: None
        before()
        if obj["metadata"]["resourceVersion"] != self.object["metadata"]["resourceVersion"]:
            raise Conflict("changed", status=409, reason="Conflict")
        self.version += 1
        self.object = {**obj, "metadata": {**obj["metadata"], "resourceVersion": str(self.version)}}
        return self.object


class Beats:
    """A fake heartbeat with this member's view of its peers."""

    def __init__(self) -> None:
        self.view = HeartbeatView(1, started=1)

    async def send(self, state: HeartbeatState) -> None:
        self.view = replace(self.view, sequence=state.sequence)

    async def in_force(self, sequence: int, within: float) -> bool:
        return True

    def hear(self, **peers: PeerView) -> None:
        """Replace the view of the peers. The keywords only label the arguments."""
        self.view = replace(self.view, peers=tuple(peers.values()))


class Postgres(FakeServer):
    """A standby whose WAL ends at `lsn`."""

    is_primary = False

    def __init__(self, lsn: int) -> None:
        self.lsn = lsn
        self.cut = False  # whether the replication stream was cut
        self.readers = True  # whether client sessions are connected
        self.replayed = lsn

    async def status(self, **_: object) -> Any:
        return SimpleNamespace(
            position=WalPosition(1, self.lsn), in_recovery=True, system_identifier="7", replayed_lsn=self.replayed
        )

    async def vote_position(self) -> WalPosition:
        return WalPosition(1, self.lsn)

    async def cut_stream(self) -> None:
        self.cut = True

    @property
    def has_no_upstream(self) -> bool:
        return self.cut

    async def end_client_sessions(self) -> None:
        self.readers = False


class VoterGroup:
    """The standbys B and C after the loss of primary A. They share the clock `now`.

    The keywords `b` and `c` set the LSN at which each one's WAL ends.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, state: LeaseState, **lsn: int) -> None:
        self.now = 1000 * SECOND
        self.api = Api(state)
        for module in (ballots, candidate, instance, leases, voting):
            monkeypatch.setattr(module, "boottime", lambda: self.now)
        self.members = {m.instance: self._member(m, lsn.get(name, WAL)) for name, m in (("b", B), ("c", C))}
        self.silent: set[str] = set()  # instances that do not answer requests

    def _member(self, me: Member, lsn: int) -> Instance:
        member = Instance(
            SimpleNamespace(instance=me.instance, cluster="orders", namespace="prod"),  # type: ignore[arg-type]
            SimpleNamespace(write_promise=lambda _: None),  # type: ignore[arg-type]
            self.api,  # type: ignore[arg-type]
            Leases(self.api, "orders", "prod", {}, keep=lambda _: None),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            Beats(),  # type: ignore[arg-type]
            Postgres(lsn),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            self,  # type: ignore[arg-type]
            config=ClusterConfig(1, ("orders-1", "orders-2", "orders-3"), 0, required=False, asynchronous=True),
            me=me,
            server_role="standby",
            election=ElectionState(quiet_since=1),
        )
        member.leases.observe(self.api.object)
        return member

    async def post(self, to: str, path: str, body: Mapping[str, Any], *, timeout: float = 1.0) -> dict[str, Any]:
        """Act as the members' peer client, by calling the recipient's handler directly."""
        if to not in self.members or to in self.silent:
            raise Unavailable(f"{to} does not answer")
        recipient = self.members[to]
        match path:
            case "/v1/prevote":
                return await voting.prevote(recipient, body["epoch"])
            case "/v1/promise":
                return await voting.promise(recipient, body["epoch"], to_another=True)
            case "/v1/lead":
                await complete_handed_over_election(recipient, dict(body))
        return {}

    @property
    def b(self) -> Instance:
        return self.members["orders-2"]

    @property
    def c(self) -> Instance:
        return self.members["orders-3"]
