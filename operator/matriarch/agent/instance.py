"""The agent's state: one object that all of its components share.

Every change to PostgreSQL's role, the promise or the Lease is serialized by the `control` lock. Long operations
(initdb, clone, rewind) run outside the lock and are named in `busy`. During them this member neither votes nor acts as
primary.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Literal

from matriarch.agent.clock import boottime
from matriarch.agent.config import ClusterConfig, Environment
from matriarch.agent.election.leases import Leases
from matriarch.agent.heartbeat.client import HeartbeatClient
from matriarch.agent.heartbeat.messages import HeartbeatState, HeartbeatView, PeerView, Role
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.peers import Peers
from matriarch.agent.postgres.facts import ServerStatus
from matriarch.agent.postgres.server import Server
from matriarch.agent.primary.routing import Routing
from matriarch.agent.state import (
    ApiLatency,
    CollationState,
    ConfigRead,
    ElectionState,
    FencingState,
    GateState,
    PostgresState,
    PrimaryState,
    SettingsState,
    StandbyState,
    StatusReport,
    TransitionLogState,
    VolumeState,
)
from matriarch.agent.supervisor.client import SupervisorClient
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.election import LeaderLiveness, Voter
from matriarch.decide.ha.guard import guard_of, should_yield
from matriarch.decide.ha.lease import LeaseState, without_renewal_fields
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.timeouts import FailoverTimeouts
from matriarch.decide.instance.frozen import REPORT_TTL
from matriarch.decide.instance.lost_poolers import PoolerEndpoint
from matriarch.kube.client import Kube
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

ServerRole = Literal["stopped", "starting", "primary", "standby"]


@dataclass(slots=True)
class Instance:
    """The agent's clients, the facts that every component reads, and each component's own state (`state.py`)."""

    env: Environment
    files: MemberFiles
    kube: Kube
    leases: Leases
    supervisor: SupervisorClient
    heartbeat: HeartbeatClient
    server: Server
    routing: Routing
    peers: Peers
    config: ClusterConfig | None = None
    addresses: dict[str, str] = field(default_factory=dict)
    poolers: dict[str, tuple[PoolerEndpoint, ...]] = field(default_factory=dict)  # by the name of their EndpointSlice
    me: Member | None = None
    server_role: ServerRole = "stopped"  # the role last started or observed
    busy: str = ""
    terminating: bool = False
    api_latency: ApiLatency = field(default_factory=ApiLatency)
    config_read: ConfigRead = field(default_factory=ConfigRead)
    postgres: PostgresState = field(default_factory=PostgresState)
    settings: SettingsState = field(default_factory=SettingsState)
    gate: GateState = field(default_factory=GateState)
    collations: CollationState = field(default_factory=CollationState)
    election: ElectionState = field(default_factory=ElectionState)
    fencing: FencingState = field(default_factory=FencingState)
    primary: PrimaryState = field(default_factory=PrimaryState)
    standby: StandbyState = field(default_factory=StandbyState)
    volume: VolumeState = field(default_factory=VolumeState)
    report: StatusReport = field(default_factory=StatusReport)
    transitions: TransitionLogState = field(default_factory=TransitionLogState)
    control: asyncio.Lock = field(default_factory=asyncio.Lock)
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    _heartbeats_expected: tuple[bool, object, int] | None = None  # (heartbeats expected, (epoch, holder), since when)
    _sequence: int = 0
    _sent: HeartbeatState | None = None

    # --- state derived from the Lease and the heartbeats --------------------------------------------------------

    @property
    def lease(self) -> LeaseState | None:
        return self.leases.state

    @property
    def is_holder(self) -> bool:
        return self.me is not None and self.lease is not None and self.lease.holder == self.me

    @property
    def timeouts(self) -> FailoverTimeouts:
        return self.config.failover if self.config is not None else FailoverTimeouts()

    @property
    def api_unavailable(self) -> bool:
        """Whether the API server is unavailable, as far as this instance knows. No election is possible then."""
        return self.kube.is_unavailable or self.leases.api_unavailable

    @property
    def yields_leadership(self) -> bool:
        """Whether this instance, if it holds the Lease, lets another one be elected.

        It does so when PostgreSQL has failed to start for too long, or must not start because the volume is stale.
        """
        lease = self.lease
        if self.fencing.stale_reason and self.is_holder:
            return True
        return (
            lease is not None
            and self.server_role != "primary"
            and should_yield(lease, boottime() - self.postgres.last_served)
        )

    @property
    def accepts_clients(self) -> bool:
        """Whether the running server, primary or standby, accepts clients."""
        runs = self.server_role in ("primary", "standby") and not self.standby.frozen_since
        return runs and self.settings.applied is not None and self.settings.applied[1] == "open"

    def is_frozen(self, replica: str) -> bool:
        """On the primary, return whether `replica` recently reported that PostgreSQL accepts no connections."""
        reported_at = self.primary.frozen_replicas.get(replica)
        return reported_at is not None and boottime() - reported_at < REPORT_TTL

    @property
    def other_instances(self) -> list[str]:
        """The other instances for which WAL is retained here.

        An instance that is being removed stays in the list until another one has all data. It may be the only replica
        available, so it must be able to follow.
        """
        lease = self.lease
        named = [m.instance for m in (*lease.voters, lease.holder) if m is not None] if lease is not None else []
        leaving = lease.leaving if lease is not None else ()
        wanted = self.config.instances if self.config is not None else ()
        return sorted({*wanted, *named, *leaving} - {self.env.instance})

    @property
    def is_upstream(self) -> bool:
        """Whether the other instances clone and stream from this one: it is the primary or a designated primary."""
        if not self.is_holder or self.lease is None:
            return False
        return self.server_role == ("standby" if self.lease.mode == "follow" else "primary")

    @property
    def view(self) -> HeartbeatView:
        return self.heartbeat.view

    def peer(self, instance: str) -> PeerView | None:
        """Return what the heartbeat process knows about `instance`."""
        return next((p for p in self.view.peers if p.instance == instance), None)

    @property
    def promise_heard(self) -> int:
        return max((self.view.promise_heard, *(p.promised for p in self.view.peers)))

    @property
    def epoch_heard(self) -> int:
        """The highest epoch that any peer has reported.

        An instance that knows a lower epoch must read the Lease again and not act on the one it has (L7).
        """
        return max((p.epoch for p in self.view.peers), default=0)

    @property
    def delay(self) -> int:
        """This replica's configured replay delay in seconds, or 0."""
        return self.config.delays.get(self.env.instance, 0) if self.config is not None else 0

    @property
    def cascades(self) -> bool:
        """Whether this replica is configured to stream from another replica when possible."""
        return self.config is not None and self.env.instance in self.config.cascading

    @property
    def copies_slots(self) -> bool:
        """Whether this replica keeps copies of logical slots.

        A replica that is changed to cascading or delayed keeps them while it can still be elected, that is, until the
        primary has removed it from the voters.
        """
        return not self.is_nonvoting or (self.lease is not None and self.me in self.lease.voters)

    @property
    def sends_feedback(self) -> bool:
        """Whether this replica sends hot standby feedback, which makes the primary retain old row versions.

        A delayed replica would retain them for its whole delay, so it sends feedback only while its copies of logical
        slots need it.
        """
        return not self.delay or self.copies_slots

    @property
    def is_nonvoting(self) -> bool:
        """Whether this replica is delayed or cascading, and is therefore never promoted."""
        return self.config is not None and self.env.instance in self.config.nonvoting

    def wake_loop(self) -> None:
        """Wake the main loop now."""
        self.wake.set()

    @contextlib.contextmanager
    def intentional_stop(self) -> Iterator[None]:
        """Mark an exit of PostgreSQL as intentional, and keep the loop from starting anything. May be nested."""
        self.postgres.stopping += 1
        try:
            yield
        finally:
            self.postgres.stopping -= 1

    # --- voting -----------------------------------------------------------------------------------------------

    def leader_liveness(self) -> LeaderLiveness:
        """Return this member's view of whether the Lease holder is alive."""
        lease = self.lease
        view = self.view
        assert lease is not None
        holder = lease.holder
        peer = self.peer(holder.instance) if holder is not None else None
        granted = view.granted_until if view.granted_epoch == lease.epoch else None
        now = boottime()
        due = lease.mode == "quorum" and self.me in lease.voters
        if self._heartbeats_expected is None or self._heartbeats_expected[:2] != (due, (lease.epoch, holder)):
            # On the first call, the start time of the heartbeat process shows how long it has been listening.
            self._heartbeats_expected = (due, (lease.epoch, holder), 0 if self._heartbeats_expected is None else now)
        stepped_down = peer is not None and peer.stepped_down and peer.epoch == lease.epoch
        return LeaderLiveness(
            now=now,
            since=self._heartbeats_expected[2],
            started=view.started or self.election.quiet_since,
            granted_until=granted,
            fenced=peer.fenced if peer else 0,
            gone=peer is not None and peer.presence == "refused",
            stepped_down=stepped_down,
            extra_silence=0 if stepped_down else self.timeouts.extra_silence,
        )

    def voter(self) -> Voter | None:
        """Return this member's state as a voter, or None while its identity or the Lease is unknown."""
        if self.me is None or self.lease is None:
            return None
        seen = self.leases.renewal_seen
        if self.lease.mode == "async":
            # An API server outage fences the primary. Afterwards it gets the first chance, as it has lost no data.
            seen = max(seen, self.leases.watched_since)
        return Voter(
            self.me, self.lease, self.election.promised, self.leader_liveness(), self.vote_blocker(), renewal_seen=seen
        )

    def vote_blocker(self) -> str:
        """Return why this member cannot vote now, or an empty string if it can."""
        if self.busy:
            return f"{self.env.instance} is {self.busy}"
        if self.server_role != "standby":
            return f"PostgreSQL on {self.env.instance} is {self.server_role}"
        if self.terminating:
            return f"{self.env.instance} is shutting down"
        if self.lease is not None and self.lease.filling is not None:
            return f"{self.lease.filling.owner} is replacing the data"
        return ""

    def data_discard_blocker(self, lease: LeaseState) -> str:
        """Return why the local data must not be rewound or re-cloned now, or an empty string if it may be.

        `lease` is the state on which the decision was based. The Lease may have been read for the first time, or have
        changed, while PostgreSQL was being queried.

        The copy of the Lease on the volume may predate this member's time as primary. If it ran without replicas, the
        commits that it acknowledged then exist nowhere else.
        """
        if not self.leases.fresh:
            return (
                "the Lease has not been read from the API server yet, and its local copy cannot justify a rewind "
                "or re-clone"
            )
        if self.lease is None or without_renewal_fields(self.lease) != without_renewal_fields(lease):
            return "the Lease has changed"
        if self.epoch_heard > lease.epoch:
            return f"a peer reports epoch {self.epoch_heard}, but the Lease is at epoch {lease.epoch}"
        return ""

    async def poll_postgres(self, *, timeout: float = 1.0) -> ServerStatus | None:
        """Poll PostgreSQL and record the result. Return None if it does not respond."""
        status = await self.server.queries.status(timeout=timeout)
        if status is not None:
            self.postgres.status, self.postgres.status_at = status, boottime()
            self.postgres.system_identifier = status.system_identifier
            # The query raced with the promotion.
            before_promotion = status.in_recovery and self.server.handle.is_primary
            if self.server_role in ("starting", "primary", "standby") and not before_promotion:
                self.server_role = "standby" if status.in_recovery else "primary"
        return status

    async def position(self) -> WalPosition:
        """Return the end of this member's WAL, for elections. Raises Unavailable."""
        try:
            with self.intentional_stop():  # removing an abandoned timeline restarts the standby without an upstream
                return await self.server.following.vote_position()
        finally:
            if self.server.following.has_no_upstream:
                self.standby.following = None

    # --- heartbeat --------------------------------------------------------------------------------------------

    def _heartbeat_role(self) -> Role:
        lease = self.lease
        if lease is None or self.me is None:
            return "none"
        if self.is_holder:
            # Voters never elect while they receive heartbeats, so giving way only stops those. PostgreSQL keeps
            # running, or a long recovery would start over each time.
            return (
                "holder"
                if self.fencing.fenced_epoch < lease.epoch
                and not self.fencing.heartbeats_stopped
                and not self.yields_leadership
                else "none"
            )
        return "voter" if self.me in lease.voters else "none"

    async def sync_heartbeat(self) -> int:
        """Send the current state to the heartbeat process, and return the sequence number to wait for."""
        lease = self.lease
        me = self.me
        if me is None or lease is None:
            return self._sequence + 1  # not a member yet: no heartbeats, no replies and no state to be in force
        known = self.leases.fresh and (self.postgres.status is not None or self.yields_leadership)
        if self._sent is None and self.server_role != "stopped" and not known:
            # The agent restarted while PostgreSQL kept running. The heartbeat process keeps its previous state.
            return self._sequence + 1
        role = self._heartbeat_role()
        guard = self.fencing.guard_override or guard_of(lease)
        leads = role == "holder" and guard is not None
        wanted = HeartbeatState(
            sequence=0,
            role=role,
            me=me,
            epoch=lease.epoch,
            holder=lease.holder,
            voters=guard.voters if guard is not None else lease.voters,
            k=guard.k if guard is not None else lease.k,
            by_lease=guard is not None and guard.by_lease,
            addresses={i: a for i, a in self.addresses.items() if i != self.env.instance},
            promised=self.election.promised,
            fence=leads and self.fencing.armed,
            fenced=self.fencing.fenced_epoch,
            lease_renewed=self.leases.renewed if role == "holder" else None,
            no_voters=lease.no_voters,
            flush_lsn=self.postgres.status.position.lsn if self.postgres.status else 0,
        )
        if self._sent is not None and _is_same_state(wanted, self._sent):
            return self._sent.sequence
        self._sequence += 1
        self._sent = replace(wanted, sequence=self._sequence)
        await self.heartbeat.send(self._sent)
        return self._sequence

    async def arm(self, *, timeout: float = 1.0) -> None:
        """Start enforcing the fencing deadline. Raises Unavailable if that is not possible."""
        self.fencing.armed = True
        sequence = await self.sync_heartbeat()
        if not await self.heartbeat.in_force(sequence, timeout):
            raise Unavailable("the heartbeat process did not apply the new state")
        until = boottime() + int(timeout * 1e9)
        while self.view.deadline is None or self.view.deadline <= boottime():
            if boottime() > until:
                raise Unavailable("cannot set a fencing deadline: too few voters respond and the Lease is not renewed")
            await self.heartbeat.next_view(0.1)
        await self.supervisor.arm()
        self.fencing.enforced = True

    async def disarm(self) -> None:
        """Stop enforcing the fencing deadline, once no server that needs fencing can acknowledge or serve reads."""
        self.fencing.armed = self.fencing.enforced = False
        await self.sync_heartbeat()
        await self.supervisor.disarm()

    def voters_heard_since(self, start: int) -> int:
        """Count the voters heard from after `start`. If the Lease names no voters, count all peers."""
        voters = {v.instance for v in self.lease.voters} if self.lease is not None else set()
        responsive = [p.instance for p in self.view.peers if p.heard is not None and p.heard > start]
        return sum(not voters or name in voters for name in responsive)

    def responsive_voters(self, within: int) -> int:
        """On the primary, count the voters that answered a heartbeat sent within the last `within` ns."""
        lease = self.lease
        if lease is None:
            return 0
        now = boottime()
        peers = (self.peer(v.instance) for v in lease.voters)
        return sum(p is not None and p.answered is not None and now - p.answered <= within for p in peers)


def _is_same_state(a: HeartbeatState, b: HeartbeatState) -> bool:
    """Compare two states, ignoring the sequence and the ever-changing LSN, which is sent with the next change."""
    return replace(a, sequence=b.sequence, flush_lsn=b.flush_lsn) == b
