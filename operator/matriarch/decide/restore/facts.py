"""The inputs and the result of the decision about a Restore, which `decide/restore/plan.py` makes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.backup.store_probe import ProbeFacts, ProbePlan
from matriarch.decide.jobs import JobDependency, JobFacts, Phase, Result
from matriarch.decide.operations.holder import Operation, OperationKind
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import STALL_TIMEOUT

SOURCE_CLUSTER = "matriarch.dev/source-member"
"""On a Restore from a store: the cluster or member that was backed up, if it still exists with its account and keys."""


class Mode(StrEnum):
    """The kind of restore. NEW and IN_PLACE restore a logical backup into a new cluster or in place."""

    NEW = "new"
    IN_PLACE = "in-place"
    RECOVER = "recover"
    """A physical backup into a new cluster."""
    REPLACE = "replace"
    """A physical backup in place."""
    TABLES = "tables"
    UNDO = "undo"

    @staticmethod
    def of(*, physical: bool, in_place: bool) -> Mode:
        """Return the mode of a Restore that fills a cluster."""
        if in_place:
            return Mode.REPLACE if physical else Mode.IN_PLACE
        return Mode.RECOVER if physical else Mode.NEW

    @property
    def is_live(self) -> bool:
        """Whether the cluster keeps serving its clients. See `decide/restore/live.py`."""
        return self in (Mode.TABLES, Mode.UNDO)

    @property
    def creates_cluster(self) -> bool:
        return self in (Mode.NEW, Mode.RECOVER)

    @property
    def in_place(self) -> bool:
        return self in (Mode.IN_PLACE, Mode.REPLACE)


class RestoreStep(StrEnum):
    """The steps of a Restore. `STEPS` gives the sequence for each mode."""

    CHECK = "check"
    """Check that all referenced objects exist and that nothing conflicts."""
    VERIFY = "verify"
    """A Job reads and checks the whole backup, without changing anything."""
    CREATE = "create-cluster"
    READY = "wait-ready"
    BASE_BACKUP = "base-backup"
    """Back up while clients are served, so that a physical safety backup has only the later changes to copy."""
    STOP_APPLICATION = "stop-application"
    """Scale the workloads that the Restore selects to zero."""
    CLOSE = "close-door"
    """The instances refuse clients, so that the safety backup contains every acknowledged commit."""
    SAFETY = "safety-backup"
    RESTORE = "restore"
    """A Job loads the data, compares it and switches to it. For a physical backup, it fills the first volume."""
    STOP = "stop-instances"
    """Put a hold in the Lease, and wait until all instances have stopped."""
    PREPARE = "prepare-volume"
    """Wait until the held cluster has its Lease and its first volume."""
    START = "start"
    """Lift the hold, and wait until the cluster accepts writes."""
    OPEN = "open-door"
    START_APPLICATION = "start-application"
    TABLES = "tables"
    """A Job restores the backup to a temporary place, and copies tables from there."""
    UNDO = "undo"


STEPS: Mapping[Mode, tuple[RestoreStep, ...]] = {
    Mode.NEW: (
        RestoreStep.CHECK,
        RestoreStep.VERIFY,
        RestoreStep.CREATE,
        RestoreStep.READY,
        RestoreStep.RESTORE,
        RestoreStep.OPEN,
    ),
    Mode.TABLES: (RestoreStep.CHECK, RestoreStep.VERIFY, RestoreStep.TABLES),
    Mode.UNDO: (RestoreStep.CHECK, RestoreStep.UNDO),
    Mode.IN_PLACE: (
        RestoreStep.CHECK,
        RestoreStep.VERIFY,
        RestoreStep.STOP_APPLICATION,
        RestoreStep.CLOSE,
        RestoreStep.SAFETY,
        RestoreStep.RESTORE,
        RestoreStep.OPEN,
        RestoreStep.START_APPLICATION,
    ),
    Mode.RECOVER: (
        RestoreStep.CHECK,
        RestoreStep.VERIFY,
        RestoreStep.CREATE,
        RestoreStep.PREPARE,
        RestoreStep.RESTORE,
        RestoreStep.START,
    ),
    Mode.REPLACE: (
        RestoreStep.CHECK,
        RestoreStep.VERIFY,
        RestoreStep.BASE_BACKUP,
        RestoreStep.STOP_APPLICATION,
        RestoreStep.CLOSE,
        RestoreStep.SAFETY,
        RestoreStep.STOP,
        RestoreStep.RESTORE,
        RestoreStep.START,
        RestoreStep.OPEN,
        RestoreStep.START_APPLICATION,
    ),
}


class StepState(StrEnum):
    """The state of a step, as shown in `status.steps`."""

    PENDING = "pending"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetFacts:
    """The DatabaseCluster that has the target's name."""

    uid: str
    deleting: bool
    ready: bool
    """Whether its primary accepts writes."""
    made_by: str | None
    """The UID of the Restore that created it."""
    system: str | None = None
    """Its database system identifier, once it is known."""
    waited_for: str | None = None
    """The UID of the Restore for which it refused clients when it was new."""
    still_waits: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldFacts:
    """What a Restore needs to know about the Lease of the cluster that it fills."""

    restore: str | None
    """The UID of the Restore that the Lease waits for. None if there is none, or the cluster has already started."""
    lifted: bool
    volume: bool
    """Whether the PVC of the instance that starts first exists."""
    instance: str = ""
    """The instance whose volume is filled: the bootstrap instance or, for an in-place Restore, the current primary."""
    system: str = ""
    """The system identifier in the Lease. Empty at epoch 0, or if the Lease is unreadable."""
    begins: str = ""
    """The instance on which the data of the last in-place Restore first started."""
    lost: bool = False
    """Whether a Restore's data became authoritative, but its volume was lost before any instance ran on it."""
    replaced: str = ""
    """The system identifier of the data that the last in-place Restore replaced."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A Deployment or StatefulSet of the application."""

    kind: str
    name: str
    replicas: int
    """The desired number of replicas, which is 0 once it is stopped."""
    there: int
    """The number of its Pods that have not terminated."""
    stopped_by: str = ""
    """The UID of the Restore that stopped it."""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientAccess:
    """How one instance treats clients. Restores are identified by UID."""

    requested_by: str = ""
    """The Restore for which it was instructed to refuse clients, or empty."""
    closed_by: str = ""
    """The Restore for which it refuses clients and has none left connected."""
    lets_in: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class StepJob:
    """The Job of the current step."""

    made: int
    """How many Jobs were created for this step."""
    noted: bool
    """Whether the status records the newest of them."""
    job: JobFacts | None
    suspended: bool
    result: Result | None
    began: bool = False
    """Whether one of its Pods has reported progress."""


NO_JOB = StepJob(made=0, noted=False, job=None, suspended=False, result=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class SqliteRestoreFacts:
    """The additional facts if the backup or the target is SQLite. See `decide/sqlite/restore.py`."""

    shipped: bool = False
    """Whether the Restore reads shipped changes instead of a backup."""
    wrong_engine: bool = False
    """Whether the other one is PostgreSQL."""
    unsupported: str = ""
    """A field of the Restore that SQLite refuses."""
    free_bytes: int | None = None
    users: tuple[str, ...] = ()
    """The Pods that mount the volume, other than the cluster's own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreFacts:
    """A snapshot of everything that the decision about one Restore depends on."""

    name: str
    uid: str
    now: datetime
    created: datetime
    mode: Mode
    confirmation: str | None
    target_name: str
    phase: Phase | None
    steps: Mapping[RestoreStep, StepState]
    step_started: datetime | None
    """When the current step started."""
    source: Verdict | None
    """What is wrong with the source: its Backup is missing, incomplete or failed."""
    needs: tuple[JobDependency, ...] = ()
    target: TargetFacts | None
    target_uid: str | None
    """The UID of the cluster that this Restore works on, once recorded."""
    leftover: str | None = None
    """A volume or Lease left by a deleted cluster with the target's name."""
    rival: str | None
    """Another Restore into this target that is running, or that was created earlier and is unfinished."""
    safety_name: str
    safety: BackupOutcome | None
    base: BackupOutcome | None = None
    """The Backup on which the safety backup builds."""
    probe: ProbeFacts | None = None
    """Set if the safety backup's store must be tried before clients are stopped."""
    stall_timeout: timedelta = STALL_TIMEOUT
    operations: tuple[Operation, ...] = ()
    """Those of the target, while an in-place Restore has yet to start."""
    parent: tuple[OperationKind, str] | None = None
    """The Migration that created it."""
    work: StepJob = NO_JOB
    hold: HoldFacts | None = None
    """None if there is no Lease."""
    system: str | None = None
    """The system identifier of the data that the Job restored, as recorded in the status."""
    skip_safety: bool = False
    """Whether the user opted out of the safety backup."""
    pods: tuple[str, ...] = ()
    """The target's instances that still have a Pod."""
    stopping_since: datetime | None = None
    """When the last of those Pods was asked to terminate, or None while one has not been asked."""
    silent: tuple[str, ...] = ()
    """Instances that may ignore a hold, because their agent does not answer."""
    room: int | None = None
    """The free bytes on the target volume, if its agent reports them."""
    size: int = 0
    """The bytes that the restored backup takes on that volume."""
    selects: str | None = None
    """The selector of the application's workloads, as text for messages. None if there is no selector."""
    workloads: tuple[Workload, ...] = ()
    client_access: Mapping[str, ClientAccess] = field(default_factory=dict)
    """The client access state of each instance that answers."""
    rival_gives_way: bool = False
    """Whether `rival` refers to a missing backup, so that it will fail at its next reconcile."""
    later: str | None = None
    """An unfinished Restore into this target that was created after this one."""
    unsettled: Verdict | None = None
    """Why it is not known yet what was committed up to the recovery target."""
    busy_heard: datetime | None = None
    """When a Backup of the target last started, reported progress or ended."""
    missing_database: Verdict | None = None
    """Set if the checked backup lacks the selected database."""
    other_version: Verdict | None = None
    """Set if an in-place Restore would put the files of another PostgreSQL major version into the cluster."""
    refused: str | None = None
    """A sentence that explains why the API server rejects the object that this step would create."""
    left: str = ""
    """The folder that the replaced database system leaves behind in the target's backup stores."""
    sqlite: SqliteRestoreFacts | None = None
    has_cache: bool = False
    is_emptying_cache: bool = False
    """Whether the cache's Pod has yet to be replaced by a ready one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    """The next step of a Restore. The status is written first, and then at most one action is carried out."""

    phase: Phase
    verdict: Verdict
    steps: Mapping[RestoreStep, StepState]
    step: RestoreStep | None = None
    """The current step."""
    message: str = ""
    """The message for the current step."""
    remark: str = ""
    """A remark on the step that has just ended."""
    note_target: str | None = None
    jobs_created: int = 0
    job_noted: bool = False
    create_cluster: bool = False
    create_safety: bool = False
    """Create the Backup of the current step: the safety backup, or its base."""
    make_job: RestoreStep | None = None
    resume_job: bool = False
    suspend: str = ""
    """Put a hold on the running cluster, so that the data can be replaced on this instance's volume."""
    scale: tuple[Workload, ...] = ()
    """The application's workloads to scale to zero."""
    start: bool = False
    """Scale the workloads that this Restore stopped back up."""
    lift: bool = False
    """Lift the hold, so that the instances start on the restored data."""
    probe: ProbePlan | None = None
    finished: bool = False
    requeue: timedelta | None = None
