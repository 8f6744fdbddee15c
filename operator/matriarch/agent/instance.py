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
from datetime import datetime
from typing import Any, Literal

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
from matriarch.agent.supervisor.client import SupervisorClient
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.election import LeaderLiveness, Voter
from matriarch.decide.ha.guard import Guard, guard_of, should_yield
from matriarch.decide.ha.lease import LeaseState, without_renewal_fields
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.transitions import Role as NotedRole
from matriarch.decide.instance.disk_space import Space
from matriarch.decide.instance.frozen import BELIEVED_FOR
from matriarch.kube.client import Kube
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

ServerRole = Literal["stopped", "starting", "primary", "standby"]


@dataclass(slots=True)
class Instance:
    """The shared state. `server_role` is the role last started or observed, and `status` is the latest poll result."""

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
    config_fresh: bool = False  # this process read it from the API server, not from the copy on the volume
    config_version: str = ""  # resourceVersion of the newest configuration read
    config_asked: asyncio.Task[None] | None = None  # after a promotion, the gate stays closed until this read ends
    addresses: dict[str, str] = field(default_factory=dict)
    poolers: dict[str, tuple[str, ...]] = field(default_factory=dict)  # write pooler's EndpointSlice → Pod addresses
    me: Member | None = None
    promised: int = 0
    fenced: int = 0
    quiet_since: int = field(default_factory=boottime)
    server_role: ServerRole = "stopped"
    status: ServerStatus | None = None
    system_identifier: str = ""
    state: str = "starting"  # as reported in InstanceStatus
    reason: str = ""
    busy: str = ""
    noted: NotedRole = "none"  # the role in the last line of the transition log
    notes: int = 0  # lines that this process has written to the transition log
    starts_primary: bool = False  # whether the server was last started or promoted as primary
    restarts: bool = False  # the checkpoint before a requested restart is running
    stopping: int = 0  # above 0 while PostgreSQL is being stopped on purpose; the loop then does nothing
    terminating: bool = False
    door: Literal["open", "closed"] = "closed"
    door_reason: str = ""
    closed_by: str = ""  # UID of the in-place Restore that shuts clients out; set once all sessions have ended
    confirmed: tuple[Member, ...] = ()  # primary: voters that flushed past the promotion record
    switchover: dict[str, str] = field(default_factory=dict)
    site: dict[str, Any] = field(default_factory=dict)  # source and promotion status of a replica cluster
    courtesy_until: int = 0  # a candidate that got this member's promise has until then to use it (boot-time ns)
    vouching: Guard | None = None  # the fencing rule in force while the voters or the mode change
    served: int = field(default_factory=boottime)  # when PostgreSQL last ran normally
    clock_jumped: bool = False  # the clock jumped, and the Lease has not been read since
    refusal: str = ""  # the latest reason why no election is possible
    follows_line: bool = False  # standby: has followed a primary since it started
    clients_expected_until: int = 0  # switchover target: clients are held at the gate until then (boot-time ns)
    holder_ends: int = 0  # switchover target: the epoch whose primary reported that its Pod is terminating
    ran_with: str | None = None  # settings that PostgreSQL accepted connections with (`volume/last_good_config.py`)
    summarizes: bool = True  # whether PostgreSQL's WAL summarizer may run
    applied: tuple[object, ...] | None = None  # the inputs from which PostgreSQL's settings were last generated
    space: Space = field(default_factory=Space)  # the volume's usage at the last poll
    read_only: bool = False  # the volume is read-only after disk errors, and PostgreSQL is not running
    ends: list[tuple[int, bool]] = field(default_factory=list)  # crashes of PostgreSQL: (time, was primary)
    illness: dict[str, Any] | None = None  # the current diagnosis of replica repair, for the status
    starved_since: datetime | None = None  # standby: no WAL since then (`decide/instance/replication_stall.py`)
    kept_data: tuple[str, ...] = ()  # UIDs of the Restores whose replaced data is still on this volume
    archive: dict[str, Any] | None = None  # the archiver's latest status, or None if nothing is archived
    permits: dict[str, int] = field(default_factory=dict)  # primary: replica → expiry of its permit to re-clone
    armed: bool = False  # the heartbeat process computes and extends the fencing deadline
    guarded: bool = False  # the supervisor enforces that deadline
    outdated: str = ""  # why the Lease holder must not be primary with this data (`decide/ha/stale_volume.py`)
    mute: bool = False  # fencing failed, so heartbeats are withheld to let the voters start an election
    warnings: dict[str, str] = field(default_factory=dict)
    stuck: str = ""  # primary: why commits fail, if a failover would not help or is impossible
    asked_to_stand: tuple[int, Member] | None = None  # (Lease epoch, the member asked to run for election)
    lowered: tuple[str, ...] = ()  # primary: status warnings about commits that do not wait for replicas
    advice: tuple[str, ...] = ()  # primary: status warnings about objects that were possibly created by mistake
    ageing: tuple[str, ...] = ()  # primary: status warnings about databases that need a vacuum or a reindex
    frozen_since: int = 0  # standby: accepts no connections since then (boot-time ns; `decide/instance/frozen.py`)
    frozen: dict[str, int] = field(default_factory=dict)  # primary: replica → when it reported being frozen
    following: tuple[Member, str] | None = None  # the Lease holder, and the address that its WAL is streamed from
    relayed: dict[str, int] = field(default_factory=dict)  # primary: cascading replica → its LSN
    control: asyncio.Lock = field(default_factory=asyncio.Lock)
    applying: asyncio.Lock = field(default_factory=asyncio.Lock)  # serializes writes of PostgreSQL's settings
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    _beats_due: tuple[bool, object, int] | None = None  # (heartbeats expected, (epoch, holder), since when)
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
    def api_away(self) -> bool:
        """Whether the API server is unavailable, as far as this instance knows. No election is possible then."""
        return self.kube.is_away or self.leases.away

    @property
    def gives_way(self) -> bool:
        """Whether this instance, if it holds the Lease, lets another one be elected.

        It does so when PostgreSQL has failed to start for too long, or must not start because the volume is stale.
        """
        lease = self.lease
        if self.outdated and self.is_holder:
            return True
        return lease is not None and self.server_role != "primary" and should_yield(lease, boottime() - self.served)

    @property
    def lets_in(self) -> bool:
        """Whether the running server, primary or standby, accepts clients."""
        runs = self.server_role in ("primary", "standby") and not self.frozen_since
        return runs and self.applied is not None and self.applied[1] == "open"

    def is_frozen(self, replica: str) -> bool:
        """On the primary, return whether `replica` recently reported that PostgreSQL accepts no connections."""
        told = self.frozen.get(replica)
        return told is not None and boottime() - told < BELIEVED_FOR

    @property
    def others(self) -> list[str]:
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
    def feeds(self) -> bool:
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
        return not self.never_leads or (self.lease is not None and self.me in self.lease.voters)

    @property
    def gives_feedback(self) -> bool:
        """Whether this replica sends hot standby feedback, which makes the primary retain old row versions.

        A delayed replica would retain them for its whole delay, so it sends feedback only while its copies of logical
        slots need it.
        """
        return not self.delay or self.copies_slots

    @property
    def never_leads(self) -> bool:
        """Whether this replica is delayed or cascading, and is therefore never promoted."""
        return self.config is not None and self.env.instance in self.config.nonvoting

    def nudge(self) -> None:
        """Wake the main loop now."""
        self.wake.set()

    @contextlib.contextmanager
    def wanted_stop(self) -> Iterator[None]:
        """Mark an exit of PostgreSQL as intentional, and keep the loop from starting anything. May be nested."""
        self.stopping += 1
        try:
            yield
        finally:
            self.stopping -= 1

    # --- voting -----------------------------------------------------------------------------------------------

    def sight(self) -> LeaderLiveness:
        """Return this member's view of whether the Lease holder is alive."""
        lease, view = self.lease, self.view
        assert lease is not None
        holder = lease.holder
        peer = self.peer(holder.instance) if holder is not None else None
        granted = view.granted_until if view.granted_epoch == lease.epoch else None
        now = boottime()
        due = lease.mode == "quorum" and self.me in lease.voters
        if self._beats_due is None or self._beats_due[:2] != (due, (lease.epoch, holder)):
            # On the first call, the start time of the heartbeat process shows how long it has been listening.
            self._beats_due = (due, (lease.epoch, holder), 0 if self._beats_due is None else now)
        return LeaderLiveness(
            now=now,
            since=self._beats_due[2],
            started=view.started or self.quiet_since,
            granted_until=granted,
            fenced=peer.fenced if peer else 0,
            gone=peer is not None and peer.presence == "refused",
        )

    def voter(self) -> Voter | None:
        """Return this member's state as a voter, or None while its identity or the Lease is unknown."""
        if self.me is None or self.lease is None:
            return None
        seen = self.leases.renewal_seen
        if self.lease.mode == "async":
            # An API server outage fences the primary. Afterwards it gets the first chance, as it has lost no data.
            seen = max(seen, self.leases.watched_since)
        return Voter(self.me, self.lease, self.promised, self.sight(), self.unable(), renewal_seen=seen)

    def unable(self) -> str:
        """Return why this member cannot vote now, or an empty string if it can."""
        if self.busy:
            return f"{self.env.instance} is {self.busy}"
        if self.server_role != "standby":
            return f"PostgreSQL on {self.env.instance} is {self.server_role}"
        if self.terminating:
            return f"{self.env.instance} is shutting down"
        if self.lease is not None and self.lease.filling is not None:
            return f"Restore {self.lease.filling.restore} is replacing the data"
        return ""

    def not_by_a_copy(self, lease: LeaseState) -> str:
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

    async def look(self, *, timeout: float = 1.0) -> ServerStatus | None:
        """Poll PostgreSQL and record the result. Return None if it does not respond."""
        status = await self.server.queries.status(timeout=timeout)
        if status is not None:
            self.status = status
            self.system_identifier = status.system_identifier
            before_promotion = status.in_recovery and self.server.handle.leads  # the query raced with the promotion
            if self.server_role in ("starting", "primary", "standby") and not before_promotion:
                self.server_role = "standby" if status.in_recovery else "primary"
        return status

    async def position(self) -> WalPosition:
        """Return the end of this member's WAL, for elections. Raises Unavailable."""
        with self.wanted_stop():  # removing an abandoned timeline restarts the standby
            return await self.server.following.vote_position()

    # --- heartbeat --------------------------------------------------------------------------------------------

    def _beat_role(self) -> Role:
        lease = self.lease
        if lease is None or self.me is None:
            return "none"
        if self.is_holder:
            # Voters never elect while they receive heartbeats, so giving way only stops those. PostgreSQL keeps
            # running, or a long recovery would start over each time.
            return "holder" if self.fenced < lease.epoch and not self.mute and not self.gives_way else "none"
        return "voter" if self.me in lease.voters else "none"

    async def sync_beats(self) -> int:
        """Send the current state to the heartbeat process, and return the sequence number to wait for."""
        lease, me = self.lease, self.me
        if me is None or lease is None:
            return self._sequence + 1  # not a member yet: no heartbeats, no replies and no state to be in force
        known = self.leases.fresh and (self.status is not None or self.gives_way)
        if self._sent is None and self.server_role != "stopped" and not known:
            # The agent restarted while PostgreSQL kept running. The heartbeat process keeps its previous state.
            return self._sequence + 1
        role = self._beat_role()
        guard = self.vouching or guard_of(lease)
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
            promised=self.promised,
            fence=leads and self.armed,
            fenced=self.fenced,
            lease_renewed=self.leases.renewed if role == "holder" else None,
            no_voters=lease.no_voters,
            flush_lsn=self.status.position.lsn if self.status else 0,
        )
        if self._sent is not None and _same(wanted, self._sent):
            return self._sent.sequence
        self._sequence += 1
        self._sent = replace(wanted, sequence=self._sequence)
        await self.heartbeat.send(self._sent)
        return self._sequence

    async def arm(self, *, timeout: float = 1.0) -> None:
        """Start enforcing the fencing deadline. Raises Unavailable if that is not possible."""
        self.armed = True
        sequence = await self.sync_beats()
        if not await self.heartbeat.in_force(sequence, timeout):
            raise Unavailable("the heartbeat process did not apply the new state")
        until = boottime() + int(timeout * 1e9)
        while self.view.deadline is None or self.view.deadline <= boottime():
            if boottime() > until:
                raise Unavailable("cannot set a fencing deadline: too few voters respond and the Lease is not renewed")
            await self.heartbeat.next_view(0.1)
        await self.supervisor.arm()
        self.guarded = True

    async def disarm(self) -> None:
        """Stop enforcing the fencing deadline, once no server that needs fencing can acknowledge or serve reads."""
        self.armed = self.guarded = False
        await self.sync_beats()
        await self.supervisor.disarm()

    def heard_since(self, start: int) -> int:
        """Count the voters heard from after `start`. If the Lease names no voters, count all peers."""
        voters = {v.instance for v in self.lease.voters} if self.lease is not None else set()
        heard = [p.instance for p in self.view.peers if p.heard is not None and p.heard > start]
        return sum(not voters or name in voters for name in heard)

    def answering(self, within: int) -> int:
        """On the primary, count the voters that answered a heartbeat sent within the last `within` ns."""
        lease = self.lease
        if lease is None:
            return 0
        now = boottime()
        peers = (self.peer(v.instance) for v in lease.voters)
        return sum(p is not None and p.answered is not None and now - p.answered <= within for p in peers)


def _same(a: HeartbeatState, b: HeartbeatState) -> bool:
    """Compare two states, ignoring the sequence and the ever-changing LSN, which is sent with the next change."""
    return replace(a, sequence=b.sequence, flush_lsn=b.flush_lsn) == b
