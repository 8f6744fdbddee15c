"""The snapshot of one DatabaseCluster on which the controller decides. It is taken once and holds only plain data.

Times are UTC datetimes, and sizes are in bytes. A missing object or time is None.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, NamedTuple

from matriarch.decide.cluster.certificates import CertificatePlan
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.operations.holder import Operation
from matriarch.decide.releases import Release


class Ref(NamedTuple):
    """A reference to an object in the cluster's namespace."""

    kind: str
    name: str


@dataclass(frozen=True, slots=True)
class DesiredCluster:
    """The parts of the effective spec that decisions need. `instances` is sorted by instance number."""

    cluster: str
    instances: tuple[str, ...]
    number: int = 0  # replicas that must acknowledge a commit; 0 for a single instance
    required: bool = True
    asynchronous: bool = False  # commits wait for no replica
    loss_seen: str | None = None  # the annotation that acknowledges a possible loss; its value is the epoch
    primary: str | None = None
    request: str | None = None  # the switchover annotation
    takeover: str | None = None  # the annotation that forces a takeover
    restart: str | None = None  # the restart annotation
    priorities: Mapping[str, int] = field(default_factory=dict)
    nonvoting: tuple[str, ...] = ()  # delayed and cascading replicas, which never become primary
    storage: int = 0
    health_interval: float = 10.0  # seconds
    advice: tuple[str, ...] = ()  # warnings about settings that are accepted but not recommended
    poolers: tuple[str, ...] = ()  # the names of the pooler Deployments
    replica: bool = False  # the cluster should follow `source`, the host of another site
    source: str = ""
    archives: bool = False  # completed WAL segments are archived to a store
    archive_trouble: str = ""  # why automatically enabled WAL archiving was abandoned
    restore: str = ""  # UID of the Restore that fills the first volume, set when the cluster was created
    restore_name: str = ""
    storage_class: str | None = None  # None means the default class
    hibernate: bool = False
    autoscales_storage: bool = False
    delayed: tuple[str, ...] = ()
    temporary: str = ""  # the one of `instances` that exists only while volumes are replaced


@dataclass(frozen=True, slots=True)
class Pod:
    """The observed state of an instance's Pod.

    `running` means that the PostgreSQL container runs, in whatever state, and `waiting` is the kubelet's reason if it
    does not. `ready` is the readiness of that container only, regardless of injected sidecars.
    """

    uid: str
    hash: str
    restart: str | None = None
    image: str = ""  # as it was requested, whatever a webhook made of it
    terminating: bool = False
    finished: bool = False  # the phase is Failed or Succeeded, so the Pod will never run again
    running: bool = False
    ready: bool = False
    ready_changed: datetime | None = None  # None if unknown
    created: datetime | None = None
    node: str = ""
    ip: str = ""
    waiting: str = ""
    cpu_limit: str = ""  # the effective CPU limit, wherever it came from
    killed: bool = False  # the container got SIGKILL, and the kubelet backs off for minutes before restarting it
    oom_killed_at: datetime | None = None  # when the container last ran out of memory
    locked_out: bool = False  # its ServiceAccount was deleted and recreated, so the API server rejects its token
    lacks_archive_secrets: bool = False  # it does not mount the credentials and keys that the WAL archive needs now


@dataclass(frozen=True, slots=True)
class Claim:
    """The PVC of an instance. `requested` is the size that it requests."""

    uid: str
    requested: int
    version: str = ""
    bound: bool = True  # only a bound PVC can be resized
    terminating: bool = False
    capacity: int | None = None  # the volume's actual size, or None if not reported
    resizing: str = ""  # what the PVC reports about a resize
    resize_failed: bool = False  # the provider or the node refused the latest attempt
    sqlite: bool = False  # it belongs to a SQLite cluster
    unprovisioned: bool = False  # it never had a volume, and names no existing volume or snapshot
    has_provisioner: bool = False  # Kubernetes has asked a provisioner for its volume
    node: str = ""  # the node for which its volume was provisioned, if known
    storage_class: str = ""
    requested_class: str | None = None  # the spec's class when it was created, "" for the default; None if unknown

    @property
    def size(self) -> int:
        """The size that the volume has, or is being expanded to."""
        return max(self.requested, self.capacity or 0)


@dataclass(frozen=True, slots=True)
class Stream:
    """One WAL sender of the primary, identified by the standby's `application_name`."""

    instance: str
    incarnation: str
    state: str
    lag_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class ReplicaFault:
    """The fault that an instance's replica repair diagnosed, and the repair that it applies."""

    kind: str
    why: str
    remedy: str
    note: str = ""


@dataclass(frozen=True, slots=True)
class Site:
    """What the Lease holder reports about the source site.

    This covers whether it streams from the source or why not, whether it replays the source's archive instead, and the
    outcome of a requested promotion or demotion.
    """

    streaming: bool = False
    replays: bool = False
    last_commit: datetime | None = None
    """The commit time of the last replayed transaction."""
    problem: str = ""
    promotion: Literal["wait", "refuse"] | None = None
    message: str = ""


@dataclass(frozen=True, slots=True)
class Archive:
    """The latest report of an instance's WAL archiver. Times are Unix timestamps, and ages are in seconds."""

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
    """The parts of the agent's status (`GET /v1/status`) that decisions need."""

    role: Literal["primary", "replica", "none"]
    state: str
    ready: bool
    release: Release | None = None
    reason: str = ""
    gate_open: bool = False
    gate_reason: str = ""
    incarnation: str = ""
    voter: bool = False
    streaming: bool = False
    to_replay: int = 0  # bytes of WAL that a replica has but has not replayed
    outdated: str = ""  # set if it held the Lease and its volume was rolled back (`decide/ha/stale_volume.py`)
    # Since when the replica has received no WAL from a serving primary (`decide/instance/replication_stall.py`).
    starved_since: datetime | None = None
    lsn: int = 0  # the end of its WAL
    replayed_lsn: int = 0
    lag_seconds: float = 0.0  # replay lag, relative to the WAL that it has received
    config_generation: int = 0
    pending: Mapping[str, tuple[str, str]] = field(default_factory=dict)  # parameter → (current, desired)
    streams: tuple[Stream, ...] = ()
    switchover: tuple[str, str, str] | None = None  # target, state, message
    site: Site | None = None
    warnings: tuple[str, ...] = ()
    fault: ReplicaFault | None = None
    volume: str = "ok"  # ok, low or full
    writes_stopped: bool = False  # because the volume is full
    stuck: str = ""  # why a primary that admits clients commits nothing
    slow: str = ""  # what the commits of a slow primary wait for; see `decide/ha/canary.py`
    failing_logins: str = ""  # why logins keep failing; see `decide/instance/failing_logins.py`
    checksum_failed: bool = False  # PostgreSQL has read a page with a wrong checksum
    read_only: bool = False  # its volume is read-only, and PostgreSQL is not running
    lease: LeaseState | None = None  # the newest Lease that this member has seen, kept on its volume
    promised: int = 0
    fenced: int = 0
    kept_data: tuple[str, ...] = ()  # UIDs of the Restores whose replaced data is still on its volume
    refusal: str = ""  # why it does not vote or is not elected while it cannot hear the primary
    free_bytes: int | None = None
    total_bytes: int | None = None
    used_bytes: int = 0
    shared_disk: bool = False  # the volume is a directory, and `free_bytes` and `total_bytes` describe its disk
    logical_slots: frozenset[str] = frozenset()  # the failover slots that are usable here
    archive: Archive | None = None
    claim: str = ""  # UID of the PVC that its Pod was created with
    closed_by: str = ""  # what it has disconnected all clients for
    crash: str = ""  # how PostgreSQL ended as primary; a key of `failover_cause.DESCRIPTIONS`


@dataclass(frozen=True, slots=True)
class Pooler:
    """One pooler Deployment, with its numbers of desired, ready and up-to-date Pods."""

    name: str
    wanted: int
    ready: int
    current: int
    refusal: str = ""  # why its Pods cannot be created


@dataclass(frozen=True, slots=True)
class Instance:
    """One instance, either in the spec or left over. `agent` is None if the agent did not answer.

    `taken` means that a foreign object has the name of its Pod, or of something that the Pod needs (PVC, certificate or
    ServiceAccount).
    """

    name: str
    wanted_hash: str = ""
    pod: Pod | None = None
    claim: Claim | None = None
    agent: Agent | None = None
    taken: bool = False


@dataclass(frozen=True, slots=True)
class NextImage:
    """The image that the spec or the operator names for a cluster whose own image is too old."""

    name: str
    release: Release | None = None  # None until a Job or an agent has reported it
    problem: str = ""  # why that Job gives no answer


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
class Hibernation:
    """How far hibernation has come: `Stopping`, `Hibernated` or `Waking`."""

    state: str
    since: datetime


@dataclass(frozen=True, slots=True)
class StorageState:
    """The `spec.storage` that was seen last, and the edits of it that `volume_replacement.py` has yet to finish."""

    size: int  # 0 while the autoscaler chooses it
    storage_class: str | None
    changing_class: bool = False
    shrinking_from: int = 0
    temporary_instance: bool = False


@dataclass(frozen=True, slots=True)
class SavedState:
    """The state that is carried from one reconcile to the next. It is stored only in the status."""

    primary_handled: str | None = None  # the last value of spec.primary that was carried out
    request_handled: str | None = None  # the last value of the switchover annotation that was handled
    takeover_handled: str | None = None  # the last value of the forced takeover annotation that was handled
    switchover: Switchover | None = None
    system_identifier: str = ""
    holder: str | None = None
    failed_over: datetime | None = None  # when the primary last changed without a request
    failover_cause: str = ""  # a sentence
    not_ready_since: datetime | None = None
    down_since: datetime | None = None  # when the outage began; a replica may have been cloning for an hour before
    current_generation: int | None = None  # the last spec generation at which every Pod was up to date
    updating_since: datetime | None = None  # set while Pods are replaced for an operator upgrade
    holding_since: datetime | None = None  # set while other operations wait for a rollout or scale-down
    placing_since: datetime | None = None  # set while instances wait for others to get their nodes
    placed: frozenset[str] = frozenset()  # instances whose Pods had a node at the last reconcile
    hibernation: Hibernation | None = None
    storage: StorageState | None = None


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """All facts about one cluster. `lease` is None if there is none, and `lease_problem` is set if it is unreadable."""

    desired: DesiredCluster
    instances: tuple[Instance, ...]
    lease: LeaseState | None = None
    lease_problem: str = ""
    erasing: bool = False  # the resource was recreated after the deletion of its data had begun
    refusals: tuple[str, ...] = ()
    rejected: tuple[str, ...] = ()  # errors in a newer spec; all other fields then use the last accepted spec
    missing: tuple[Ref, ...] = ()  # desired objects that are absent or differ, in the order to write them
    surplus: tuple[Ref, ...] = ()  # objects that are no longer desired
    taken: tuple[Ref, ...] = ()  # foreign objects that have names this cluster needs
    unlabelled: tuple[Ref, ...] = ()  # the cluster's own objects that lack its label
    unowned: tuple[str, ...] = ()  # instances whose Pods came from an older release or an earlier resource of this name
    certificates: CertificatePlan = field(default_factory=CertificatePlan)
    config_generation: int = 0  # the configuration generation that the agents should have seen
    passwords: tuple[str, ...] = ()  # credentials Secrets without a password
    awaited_passwords: tuple[str, ...] = ()  # a sentence for each entry of `spec.passwords` that yields no password
    kept_passwords: tuple[str, ...] = ()  # those among `passwords` whose password the controller has saved
    passwords_changed: bool = False  # a saved password differs from the one in its Secret
    memory: SavedState = field(default_factory=SavedState)
    poolers: tuple[Pooler, ...] = ()
    restore_problem: str = ""  # if held or suspended: a sentence on why the Restore will never deliver its data
    restore_name: str = ""  # if suspended: the name of the Restore
    generation: int = 0  # the generation of the spec
    crowded: bool = False  # the maximum number of other clusters is being updated for an operator upgrade
    tried_by: str = ""  # another cluster that tries the desired image first, because no Pod has been ready with it yet
    next_image: NextImage | None = None
    closed_for: str = ""  # the operation that replaces the data in place, during which clients are refused
    policy_noted: bool = True  # the Lease records the same deletion policy as the spec
    restarts_held_until: datetime | None = None  # when the closed maintenance window opens, if restarts wait for it
    has_restart_window: bool = False  # restarts are confined to a maintenance window
    operations: tuple[Operation, ...] = ()  # read only when a planned step is due
    zones: Mapping[str, str] = field(default_factory=dict)  # by node, if Kubernetes is known to have several

    @property
    def held(self) -> bool:
        """Whether a Restore has yet to provide the initial data. The cluster then has a Lease and a PVC, but no Pod."""
        return self.lease.held if self.lease is not None else bool(self.desired.restore)

    @property
    def suspended(self) -> bool:
        """Whether an in-place Restore is preparing new data. No instance runs, and the existing data is untouched."""
        return self.lease is not None and self.lease.suspended

    def get(self, name: str) -> Instance | None:
        """Return the instance with this name, if there is one."""
        return next((i for i in self.instances if i.name == name), None)

    @property
    def holder(self) -> str | None:
        """The name of the instance that holds the Lease."""
        return self.lease.holder.instance if self.lease is not None and self.lease.holder is not None else None

    @property
    def primary(self) -> Instance | None:
        """The instance that holds the Lease, whether or not it runs."""
        return self.get(self.holder) if self.holder is not None else None

    @property
    def primary_agent(self) -> Agent | None:
        return primary.agent if (primary := self.primary) is not None else None

    @property
    def returned(self) -> Instance | None:
        """The Lease holder's instance, if it now runs as a different incarnation from the one that led.

        Its volume is either the original under a new PVC or a copy from a snapshot. Without intervention it neither
        leads nor is elected.
        """
        primary = self.primary
        if self.lease is None or self.lease.holder is None or primary is None or primary.agent is None:
            return None
        return primary if primary.agent.incarnation not in ("", self.lease.holder.incarnation) else None

    @property
    def follows(self) -> bool:
        """Whether this is a replica cluster, in which the Lease holder is the designated primary."""
        return self.lease is not None and self.lease.mode == "follow"

    @property
    def short_of_copies(self) -> bool:
        """Whether the primary runs alone although the spec has other instances that may lead.

        None of those has all the data, so a leaving instance may be the only other copy that is nearly complete.
        """
        lease = self.lease
        desired = self.desired
        if lease is None or lease.epoch == 0 or lease.mode != "alone":
            return False
        return bool(set(desired.instances) - set(desired.nonvoting) - {self.holder})

    @property
    def serving(self) -> bool:
        """Whether the primary's agent reports that it accepts writes or, in a replica cluster, reads."""
        agent = self.primary_agent
        if self.follows:
            return agent is not None and agent.role == "replica" and agent.ready
        return agent is not None and agent.role == "primary" and agent.gate_open

    def stream_of(self, name: str) -> Stream | None:
        """Return the stream from the primary to instance `name`, as the primary reports it while it serves."""
        streams = self.primary_agent.streams if self.serving and self.primary_agent else ()
        return next((s for s in streams if s.instance == name and s.state in ("streaming", "catchup")), None)

    @property
    def streaming_voters(self) -> frozenset[str]:
        """The instances whose current incarnation is a voter and streams, according to the primary.

        A replica cluster has no voters, so there it is all instances that stream.
        """
        primary = self.primary
        if self.lease is None or primary is None or primary.agent is None:
            return frozenset()
        streams = {(s.instance, s.incarnation) for s in primary.agent.streams if s.state == "streaming"}
        if self.follows:
            return frozenset(i for i, _ in streams)
        return frozenset(v.instance for v in self.lease.voters if (v.instance, v.incarnation) in streams)
