"""The inputs and outputs of the decisions about a Migration."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum, StrEnum, auto

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.backup.store_probe import ProbeFacts, ProbePlan
from matriarch.decide.jobs import JobFacts, Phase, Result
from matriarch.decide.operations.holder import Operation
from matriarch.decide.restore.facts import Workload
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import STALL_TIMEOUT


class MigrationStep(StrEnum):
    """The steps of a run, in order. A run skips those that it does not need. A rehearsal follows the first backup."""

    CHECK = "Check"
    BASE_BACKUP = "BaseBackup"
    """Takes a backup while the application runs: for the rehearsal, or as the base of incremental ones."""
    CATCH_UP = "CatchUp"
    """Takes incremental backups while the application runs, until one is recent."""
    STOP_APPLICATION = "StopApplication"
    BACKUP = "Backup"
    REHEARSE = "Rehearse"
    DEPLOY = "Deploy"
    AWAIT_POLICIES = "AwaitPolicies"
    """Waits until the tables have the row security that their Database declares."""
    RESTORE = "Restore"
    START_APPLICATION = "StartApplication"
    INSPECT = "Inspect"
    """Reads the history again after a restore, or after a deploy that left no result."""


JOB_STEPS = (MigrationStep.CHECK, MigrationStep.REHEARSE, MigrationStep.DEPLOY, MigrationStep.INSPECT)


@dataclass(frozen=True, slots=True)
class Failure:
    reason: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One attempt to deploy one revision. `api.migration.MigrationRun` stores and documents these fields."""

    number: int
    revision: str
    started_at: datetime
    finished_at: datetime | None = None
    step: MigrationStep | None = None
    step_started_at: datetime | None = None
    created: bool = False
    check_only: bool = False
    harmless: bool = False
    resolve: str | None = None
    selector: dict[str, str] | None = None
    early_backups: int | None = None
    may_restore: bool = False
    restored: bool = False
    error: Failure | None = None

    @property
    def is_preparing(self) -> bool:
        """Whether the current backup is one of those before the application stops."""
        return self.early_backups is not None and self.selector is None


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildFacts:
    """The run's Restore."""

    name: str
    phase: Phase | None = None
    """None if the resource does not exist."""
    message: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MigrationFacts:
    """Everything that one decision needs."""

    now: datetime
    uid: str
    revision: str
    name: str = ""
    run: Run | None = None

    backs_up: bool = True
    physical: bool = False
    rehearse: bool | None = None
    """None leaves the choice to `should_rehearse`."""
    restores: bool = False
    restores_one_database: bool = False
    own_tool: bool = False
    """The spec has `tool: command`, whose history the operator cannot read."""
    selector: dict[str, str] | None = None
    resolve: str | None = None
    """A resolve annotation that has not been carried out yet."""

    obstacle: Verdict | None = None
    """Why no run can start now, such as a missing cluster or ConfigMap."""
    awaited_extensions: str | None = None
    """A message about extensions that the Database declares and has not installed yet."""
    declares_policies: bool = False
    awaited_policies: str | None = None
    """In the step AwaitPolicies, a message about the tables that lack their declared policies."""
    failed_migrations: tuple[str, ...] = ()
    """Those that the history records as failed, as far as it is known."""
    rolled_back: tuple[str, ...] = ()
    """Those of `failed_migrations` that left nothing behind."""
    cluster_exists: bool = True
    operations: tuple[Operation, ...] = ()
    """The cluster's operations, in the steps that may have to wait for one."""
    other_operation: str | None = None
    """The operation of a multi-primary or sharded cluster that the deploy waits for, such as `rebalance`."""
    restoring: str | None = None
    """A Restore of the cluster that is running or queued, and is not this run's."""
    data_replaced: bool = False
    """Such a Restore has begun to disconnect the clients."""
    restored_at: datetime | None = None
    """When the newest such Restore completed."""
    workloads: tuple[Workload, ...] = ()

    job: JobFacts | None = None
    job_has_pods: bool = False
    """A Pod of the step's Job may still be running, even if the Job has failed or is gone."""
    lock_wait: str | None = None
    """If the step's Job waits for a lock, a message with its holder and the remedy."""
    result: Result | None = None
    """The result of the step's Job, once it has finished."""
    untouched: bool = False
    """The result proves that the deploy changed nothing."""
    harmless: bool = False
    """The result proves that the pending migrations need no rehearsal. An image of 0.7 never reports that."""
    pending: int | None = None
    """The number of pending migrations according to the result; None if it does not tell."""
    refused: str | None = None
    """Why Kubernetes rejected the previous plan's action."""
    probe: ProbeFacts | None = None
    """Set after the check, if the store must be tried before the application stops."""
    stall_timeout: timedelta = STALL_TIMEOUT
    backup: BackupOutcome = field(default_factory=BackupOutcome)
    restore: ChildFacts = field(default_factory=lambda: ChildFacts(name=""))


class Action(Enum):
    CREATE_JOB = auto()
    DELETE_JOB = auto()
    CREATE_BACKUP = auto()
    CREATE_RESTORE = auto()
    STOP_APPLICATION = auto()
    START_APPLICATION = auto()


@dataclass(frozen=True, slots=True)
class MigrationPlan:
    """The run to record and the verdict to show. An action always belongs to a step that is recorded already."""

    run: Run | None
    verdict: Verdict
    action: Action | None = None
    step_failure: Failure | None = None
    """Why the step that this plan leaves did not succeed."""
    probe: ProbePlan | None = None
