"""What the controller knows of one DatabaseCluster when it decides: a snapshot, taken once, with nothing behind it.

Times are UTC datetimes, sizes bytes. Absence is None, never a special value.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, NamedTuple

from matriarch.decide.cluster.certificates import CertificatePlan
from matriarch.decide.ha.lease import LeaseState


class Ref(NamedTuple):
    """One object of the cluster's namespace."""

    kind: str
    name: str


@dataclass(frozen=True, slots=True)
class DesiredCluster:
    """The effective spec, as far as decisions need it. `instances` are in order of their numbers."""

    cluster: str
    instances: tuple[str, ...]
    number: int = 0  # replicas that must have a commit; 0 for a single instance
    required: bool = True
    asynchronous: bool = False  # no commit waits for a replica
    loss_seen: str | None = None  # the annotation by which somebody says that a loss was looked at: its epoch
    primary: str | None = None
    request: str | None = None  # the switchover annotation
    takeover: str | None = None  # the annotation that forces a takeover
    restart: str | None = None  # the restart annotation
    priorities: Mapping[str, int] = field(default_factory=dict)
    nonvoting: tuple[str, ...] = ()  # replicas that stay behind on purpose, or cascade: never primary
    storage: int = 0
    health_interval: float = 10.0  # seconds
    advice: tuple[str, ...] = ()  # what is accepted but not advised
    cpu_limit: str = ""  # that the spec asks for
    poolers: tuple[str, ...] = ()  # their Deployments
    replica: bool = False  # it should follow `source`, the host of another site
    source: str = ""
    archives: bool = False  # finished WAL goes to a store
    archive_trouble: str = ""  # why an archive that nobody asked for was given up
    restore: str = ""  # uid of the Restore that fills the first volume of this cluster, said when it was made
    restore_name: str = ""


@dataclass(frozen=True, slots=True)
class Pod:
    """`running`: PostgreSQL's container runs, whatever it does; `waiting`: why not, in the kubelet's words; `ready`: it
    is, whatever becomes of containers that others injected."""

    uid: str
    hash: str
    restart: str | None = None
    terminating: bool = False
    finished: bool = False  # Failed or Succeeded: it will never run again
    running: bool = False
    ready: bool = False
    ready_changed: datetime | None = None  # None: not known
    created: datetime | None = None
    node: str = ""
    ip: str = ""
    waiting: str = ""
    cpu_limit: str = ""  # in force, whoever set it
    killed: bool = False  # by SIGKILL, and the kubelet waits for minutes before it starts it again
    locked_out: bool = False  # its ServiceAccount was deleted and made anew, and the API server refuses its token


@dataclass(frozen=True, slots=True)
class Claim:
    """The volume; `requested` is what its claim asks for."""

    uid: str
    requested: int
    version: str = ""
    bound: bool = True  # only then may its request change
    terminating: bool = False
    capacity: int | None = None  # bytes that the volume has; None: not told
    resizing: str = ""  # what its claim says of that


@dataclass(frozen=True, slots=True)
class Stream:
    """One walsender of the holder, by the name that the voter's stream carries."""

    instance: str
    incarnation: str
    state: str
    lag_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class ReplicaFault:
    """What the replica doctor of an instance found, and what it does."""

    ailment: str
    why: str
    remedy: str
    note: str = ""


@dataclass(frozen=True, slots=True)
class Site:
    """What a holder says of the other site: whether it streams from it or what hinders that, and whether it replays its
    archive instead; and what became of the wish to promote or demote this cluster."""

    streaming: bool = False
    replays: bool = False
    last_commit: datetime | None = None
    """Of the last transaction that was replayed."""
    problem: str = ""
    promotion: Literal["wait", "refuse"] | None = None
    message: str = ""


@dataclass(frozen=True, slots=True)
class Archive:
    """What the archiver of an instance said last. Times in seconds since the epoch, ages in seconds."""

    pending: int = 0
    oldest_pending: float = 0.0
    last_segment: str = ""
    last_lsn: str = ""
    last_stored: float | None = None
    error: str = ""
    reason: str = ""
    store: str = ""


@dataclass(frozen=True, slots=True)
class Agent:
    """The agent's own account (`GET /v1/status`), as far as decisions need it."""

    role: Literal["primary", "replica", "none"]
    state: str
    ready: bool
    reason: str = ""
    door_open: bool = False
    door_reason: str = ""
    incarnation: str = ""
    voter: bool = False
    streaming: bool = False
    to_replay: int = 0  # bytes of WAL that a replica holds and has not replayed
    outdated: str = ""  # it held the Lease, and its volume was put back (`decide/ha/stale_volume.py`)
    starved_since: datetime | None = (
        None  # a replica that gets no WAL although the primary serves (`decide/instance/replication_stall.py`)
    )
    lsn: int = 0  # end of its WAL
    replayed_lsn: int = 0
    lag_seconds: float = 0.0  # by what it received
    config_generation: int = 0
    pending: Mapping[str, tuple[str, str]] = field(default_factory=dict)  # parameter → (in force, wanted)
    streams: tuple[Stream, ...] = ()
    switchover: tuple[str, str, str] | None = None  # to, state, message
    site: Site | None = None
    warnings: tuple[str, ...] = ()
    illness: ReplicaFault | None = None
    volume: str = "ok"  # ok, low or full
    writes_stopped: bool = False  # for want of room
    stuck: str = ""  # a primary that lets clients in: why it commits nothing all the same
    read_only: bool = False  # its volume, and PostgreSQL does not run
    lease: LeaseState | None = None  # the newest that this member knows, kept on its volume
    promised: int = 0
    fenced: int = 0
    kept_data: tuple[str, ...] = ()  # uids of the Restores whose replaced data is still on its volume
    refusal: str = ""  # why it does not elect or is not elected, while it does not hear the holder
    free_bytes: int | None = None
    total_bytes: int | None = None
    archive: Archive | None = None
    claim: str = ""  # uid of the claim that its Pod was made with


@dataclass(frozen=True, slots=True)
class Pooler:
    """One of the pooler's Deployments: Pods that are wanted, ready, and made after the newest template."""

    name: str
    wanted: int
    ready: int
    current: int


@dataclass(frozen=True, slots=True)
class Instance:
    """One instance, wanted or left over. `agent` is None when it did not answer.

    `taken`: what its Pod needs (volume, certificate, account) or its Pod's own name is somebody else's.
    """

    name: str
    wanted_hash: str = ""
    pod: Pod | None = None
    claim: Claim | None = None
    agent: Agent | None = None
    taken: bool = False


@dataclass(frozen=True, slots=True)
class Switchover:
    """The latest planned change of the primary."""

    to: str
    state: Literal["running", "done", "aborted"]
    started: datetime
    why: str = ""
    message: str = ""
    finished: datetime | None = None


@dataclass(frozen=True, slots=True)
class SavedState:
    """What the status remembers from one look to the next, and nothing else does."""

    primary_handled: str | None = None  # the value of spec.primary that was carried out
    request_handled: str | None = None  # the value of the switchover annotation that was
    takeover_handled: str | None = None  # the value of the annotation that forces a takeover that was looked at
    switchover: Switchover | None = None
    system_identifier: str = ""
    holder: str | None = None
    failed_over: datetime | None = None  # when the primary last changed without being asked to
    not_ready_since: datetime | None = None
    down_since: datetime | None = None  # a replica that is copied for an hour before is no part of an outage
    current_generation: int | None = None  # of the spec at which every Pod was last as wanted
    updating_since: datetime | None = None  # while Pods are replaced for an upgrade of the operator
    placed: frozenset[str] = frozenset()  # instances whose Pods had a node at the last look


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """Everything about one cluster. `lease` is None when there is none; `lease_problem` when it can't be read."""

    wish: DesiredCluster
    instances: tuple[Instance, ...]
    lease: LeaseState | None = None
    lease_problem: str = ""
    erasing: bool = False  # a deletion with its data had begun when the resource came back
    refusals: tuple[str, ...] = ()
    rejected: tuple[str, ...] = ()  # what is wrong with a newer spec, while all else here is by the last one taken
    missing: tuple[Ref, ...] = ()  # wanted objects that are absent or differ, in the order to write them
    surplus: tuple[Ref, ...] = ()  # objects that are no longer wanted
    taken: tuple[Ref, ...] = ()  # somebody else's objects of names that are wanted
    unlabelled: tuple[Ref, ...] = ()  # own objects that lack the cluster's label
    unowned: tuple[str, ...] = ()  # instances whose Pods an earlier release made, or an earlier resource of this name
    certificates: CertificatePlan = field(default_factory=CertificatePlan)
    config_generation: int = 0  # of the configuration that agents should have seen
    passwords: tuple[str, ...] = ()  # credentials Secrets without a password
    kept_passwords: tuple[str, ...] = ()  # those of them whose password the controller kept
    passwords_changed: bool = False  # it keeps another one than a Secret has
    memory: SavedState = field(default_factory=SavedState)
    poolers: tuple[Pooler, ...] = ()
    restore_problem: str = ""  # held or suspended: why the Restore will not bring its data any more, as a sentence
    restore_name: str = ""  # suspended: of the Restore
    generation: int = 0  # of the spec
    crowded: bool = False  # as many other clusters as may be are updated for an upgrade of the operator now
    tried_by: str = ""  # another cluster that tries the wanted image first: no Pod was ready with it yet
    closed_for: str = ""  # what replaces the data in place, for which clients are refused
    policy_noted: bool = True  # the Lease says of a deletion what the spec says

    @property
    def held(self) -> bool:
        """A Restore is to bring the first data, and has not: there is a Lease and a volume, and no instance."""
        return self.lease.held if self.lease is not None else bool(self.wish.restore)

    @property
    def suspended(self) -> bool:
        """A Restore in place prepares other data: no instance runs, and what there is stays as it is."""
        return self.lease is not None and self.lease.suspended

    def get(self, name: str) -> Instance | None:
        """The instance of that name."""
        return next((i for i in self.instances if i.name == name), None)

    @property
    def holder(self) -> str | None:
        """The instance that the Lease names."""
        return self.lease.holder.instance if self.lease is not None and self.lease.holder is not None else None

    @property
    def returned(self) -> Instance | None:
        """The holder's instance, where it runs on another volume than the one that led: that one brought back under a
        new claim, or a copy from a snapshot. By itself it neither leads nor is elected."""
        found = self.get(self.holder) if self.holder is not None else None
        if self.lease is None or self.lease.holder is None or found is None or found.agent is None:
            return None
        return found if found.agent.incarnation not in ("", self.lease.holder.incarnation) else None

    @property
    def follows(self) -> bool:
        """This is a replica cluster: its holder is the designated primary."""
        return self.lease is not None and self.lease.mode == "follow"

    @property
    def short_of_copies(self) -> bool:
        """The holder goes on alone although others are wanted that may lead. None of them has all of its data, so what
        leaves may be the only other copy that is nearly whole."""
        lease, wish = self.lease, self.wish
        if lease is None or lease.epoch == 0 or lease.mode != "alone":
            return False
        return bool(set(wish.instances) - set(wish.nonvoting) - {self.holder})

    @property
    def serving(self) -> bool:
        """The holder's agent says that it lets clients write; in a replica cluster, that it lets them read."""
        found = self.get(self.holder) if self.holder is not None else None
        agent = found.agent if found is not None else None
        if self.follows:
            return agent is not None and agent.role == "replica" and agent.ready
        return agent is not None and agent.role == "primary" and agent.door_open

    def stream_of(self, name: str) -> Stream | None:
        """The WAL that `name` gets from the holder, by the holder's own word while it serves."""
        found = self.get(self.holder) if self.serving and self.holder is not None else None
        streams = found.agent.streams if found is not None and found.agent is not None else ()
        return next((s for s in streams if s.instance == name and s.state in ("streaming", "catchup")), None)

    @property
    def streaming_voters(self) -> frozenset[str]:
        """Instances whose present incarnation votes and streams, as the holder sees it; in a replica cluster, where
        nobody votes, all that stream."""
        found = self.get(self.holder) if self.holder is not None else None
        if self.lease is None or found is None or found.agent is None:
            return frozenset()
        streams = {(s.instance, s.incarnation) for s in found.agent.streams if s.state == "streaming"}
        if self.follows:
            return frozenset(i for i, _ in streams)
        return frozenset(v.instance for v in self.lease.voters if (v.instance, v.incarnation) in streams)
