"""A primary with fake collaborators, for changes of the replication mode."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.config import ClusterConfig
from matriarch.agent.election.leases import Leases
from matriarch.agent.heartbeat.failure_detector import FailureDetector
from matriarch.agent.heartbeat.messages import HeartbeatState, HeartbeatView
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.primary.leadership import Leadership
from matriarch.agent.state import GateState
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.kube.errors import Conflict
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.agent_fakes import FakeServer

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
NAMES = (A.instance, B.instance, C.instance)
START = datetime(2026, 1, 1, tzinfo=UTC)
QUORUM = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True)
ALONE = replace(QUORUM, mode="alone", voters=(), k=0)
WAL_END = 100  # the LSN of the primary and of both replicas


class Api:
    """An API server with one Lease.

    `fail` lists the faults of the next writes: "lost" (never applied), "late" (may be applied later), "unanswered"
    (applied without a response) or "cut" (late, and the server becomes unreachable).
    """

    def __init__(self, state: LeaseState) -> None:
        self.version = 10
        self.fail: list[str] = []
        self.late: list[dict[str, Any]] = []  # writes in flight, which a test may pass to `land`
        self.down = False
        self.history: list[LeaseState] = []  # every state that was stored
        self._store(
            lease_codec.to_manifest(
                state, cluster="orders", namespace="prod", renew_time="t0", labels={}, resource_version=""
            )
        )

    def _store(self, obj: dict[str, Any]) -> None:
        self.version += 1
        self.object = {**obj, "metadata": {**obj["metadata"], "resourceVersion": str(self.version)}}
        self.history.append(self.state)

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
        fault = self.fail.pop(0) if self.fail else ""
        if fault in ("late", "cut"):
            self.late.append(obj)
        self.down = fault == "cut"
        if fault in ("late", "lost", "cut"):
            raise Unavailable(fault)
        self.land(obj)
        if fault == "unanswered":
            raise Unavailable(fault)
        return self.object

    def land(self, obj: dict[str, Any]) -> None:
        """Apply a write, or raise Conflict if it is based on an older version."""
        if obj["metadata"].get("resourceVersion") != self.object["metadata"]["resourceVersion"]:
            raise Conflict("changed", status=409, reason="Conflict")
        self._store(obj)


class Beats:
    """The heartbeat logic without sockets. No peer replies, so only Lease renewals extend the deadline."""

    def __init__(self) -> None:
        self.detector = FailureDetector(b"12345678", boottime())
        self.last: HeartbeatState | None = None

    async def send(self, state: HeartbeatState) -> None:
        self.last = state
        self.detector.apply(state, boottime())

    @property
    def view(self) -> HeartbeatView:
        return self.detector.view(self.last.sequence if self.last else 0)

    async def in_force(self, sequence: int, within: float) -> bool:
        return self.last is not None and self.last.sequence >= sequence

    async def next_view(self, timeout: float) -> None:
        await asyncio.sleep(0.01)


class Postgres(FakeServer):
    """Records the standby names that are set. `fail` names a call that raises Unavailable."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.fail = ""

    async def set_standby_names(self, value: str, **_: object) -> None:
        self._maybe_fail("set_standby_names")
        self.names.append(value)

    async def probe_sync_rep(self, **_: object) -> bool:
        self._maybe_fail("probe_sync_rep")
        return True

    async def barrier(self, *_: object, **__: object) -> None:
        self._maybe_fail("barrier")

    def _maybe_fail(self, call: str) -> None:
        if call == self.fail:
            raise Unavailable(call)


class FakeSupervisor:
    """Records whether the fence is armed."""

    armed = False

    async def arm(self) -> None:
        self.armed = True

    async def disarm(self) -> None:
        self.armed = False


class Stage:
    """A primary whose Lease starts at `state`, and whose desired mode depends on `asynchronous`."""

    def __init__(self, state: LeaseState, *, asynchronous: bool, instances: int = 3) -> None:
        self.api = Api(state)
        self.beats = Beats()
        self.postgres = Postgres()
        self.guardian = FakeSupervisor()
        names = NAMES[:instances]
        synchronous_replicas = 0 if asynchronous or instances == 1 else 1
        config = ClusterConfig(1, names, synchronous_replicas, required=not asynchronous, asynchronous=asynchronous)
        leases = Leases(self.api, "orders", "prod", {}, keep=lambda _: None)  # type: ignore[arg-type]  # stand-ins
        self.instance = Instance(
            SimpleNamespace(instance="orders-1", cluster="orders", namespace="prod"),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            self.api,  # type: ignore[arg-type]
            leases,
            self.guardian,  # type: ignore[arg-type]
            self.beats,  # type: ignore[arg-type]
            self.postgres,  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            SimpleNamespace(),  # type: ignore[arg-type]
            config=config,
            me=A,
            server_role="primary",
            gate=GateState(state="open"),
        )
        self.instance.postgres.status = SimpleNamespace(flushed_lsn=WAL_END, position=WalPosition(1, WAL_END))  # type: ignore[assignment]

    async def begin(self) -> None:
        """Start leading: renew the Lease, and arm the fence unless the primary is alone."""
        leases = self.instance.leases
        await leases.read()
        await leases.renew(no_voters=False)
        self.leadership = Leadership(self.instance, 1)
        self.leadership.voters.consumers = None
        lease = self.instance.lease
        assert lease is not None
        if lease.mode != "alone":
            await self.instance.arm()

    def senders(self) -> list[WalSender]:
        """Return a WAL sender that has caught up for each replica in the spec."""
        return [
            WalSender(
                pid=pid,
                role=STREAM_ROLE,
                application_name=str(replica),
                address="10.0.0.1",
                state="streaming",
                sent_lsn=WAL_END,
                flush_lsn=WAL_END,
                replay_lsn=WAL_END,
                slot=None,
                started=START,
            )
            for pid, replica in enumerate((B, C))
            if self.instance.config is not None and replica.instance in self.instance.config.instances
        ]

    async def tick(self) -> None:
        """Reconcile the voters once without back-off, tolerate injected faults, and check the fencing."""
        self.leadership.voters._quorum_retry_at = 0
        with contextlib.suppress(MatriarchError):
            await self.leadership.voters.reconcile(self.senders())
        self.check()

    def check(self) -> None:
        """Assert that fencing matches the current Lease, and every Lease that a late write could produce."""
        late_states = [lease_codec.from_manifest(write).state for write in self.live()]
        for state in (self.api.state, *late_states):
            heartbeat = self.beats.last
            if state.mode == "alone" or state.epoch != QUORUM.epoch:
                continue
            assert self.guardian.armed, f"the Lease is in {state.mode} mode, but the fence is not armed"
            assert heartbeat is not None
            assert heartbeat.fence
            assert heartbeat.by_lease or state.mode != "async", "in async mode the deadline must follow Lease renewals"

    def live(self) -> list[dict[str, Any]]:
        """Late writes that can still land."""
        current_version = self.api.object["metadata"]["resourceVersion"]
        return [
            late_write
            for late_write in self.api.late
            if late_write["metadata"].get("resourceVersion") == current_version
        ]

    async def until(self, mode: str, ticks: int = 60) -> None:
        """Tick until the Lease is in `mode`, the agent knows it, and the change is complete."""
        for _ in range(ticks):
            if self.api.state.mode == mode and self.instance.lease == self.api.state and self.settled():
                return
            await self.tick()
            await asyncio.sleep(0.02)
        raise AssertionError(f"still {self.api.state.mode}")

    def settled(self) -> bool:
        """Return whether the extra fencing rules of a mode change are lifted."""
        return self.instance.fencing.guard_override is None
