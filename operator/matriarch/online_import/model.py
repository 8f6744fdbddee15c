"""The options and results of an import, and the hook that redirects clients. None of the results holds a password."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import Literal, Protocol

from matriarch.common.errors import NextStep, Refused
from matriarch.postgres.providers import LeftOut

TargetKind = Literal["DatabaseCluster", "Database"]
SideName = Literal["source", "target"]

OBSTACLES = "ImportObstacles"
CONSENT_REQUIRED = "ConsentRequired"
WRONG_PHASE = "WrongImportPhase"
BUSY = "ImportBusy"
DIFFERS = "ImportDiffers"
NO_IDENTITY = "ReplicaIdentityMissing"
SLOT_LOST = "ImportSlotLost"
STALLED = "ImportStalled"
OPEN_TRANSACTIONS = "OpenTransactions"
NO_ROLLBACK = "RollbackUnavailable"
FAILED = "ImportFailed"


class Phase(StrEnum):
    NOT_STARTED = "NotStarted"
    COPYING = "Copying"
    FOLLOWING = "Following"
    COPIED = "Copied"  # takes the place of Following in an offline import
    CUTTING_OVER = "CuttingOver"
    CUT_OVER = "CutOver"
    ROLLING_BACK = "RollingBack"
    ROLLED_BACK = "RolledBack"
    FINISHED = "Finished"
    CANCELLED = "Cancelled"


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    offline: bool = False  # Use no replication. The cut-over closes the source for as long as a copy takes.
    rollback: bool = True  # Replicate back after the cut-over, if the source can subscribe.
    left_out: LeftOut | None = None  # Defaults to what a running import was started with.
    # The libpq connection strings with which each server reaches the other. They default to this process's own.
    source_conninfo: str | None = field(default=None, repr=False)
    target_conninfo: str | None = field(default=None, repr=False)
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)  # for roles that the import creates
    owner: str | None = None  # The application's role on the target. Defaults to the owner of the target database.
    max_retained_bytes: int | None = None  # A slot that retains more WAL is dropped.
    scales_wal_cap: bool = False  # That value is only the default's minimum; see wal_cap.py.
    target_free_bytes: int | None = None  # SQL cannot report this.
    target_kind: TargetKind | None = None  # The resource that declares the target. Advice then names its fields.
    timeout: float = 60.0  # Seconds to wait for a lock, an open transaction, or replication that makes no progress.

    @property
    def in_resource(self) -> bool:
        return self.target_kind is not None


class Router(Protocol):
    """Redirects the application's connections. Every method must be idempotent and have its own timeout."""

    async def pause(self) -> None:
        """Hold new transactions, and return when the running ones have ended."""

    async def switch(self, side: SideName) -> None:
        """Send all later transactions to `side`. After an interruption, this is called without a pause."""

    async def resume(self) -> None:
        """Release the held transactions."""


@dataclass(frozen=True, slots=True)
class Finding:
    severity: Literal["obstacle", "consent", "warning"]
    reason: str
    message: str
    fix: str | NextStep = ""  # a text if it fits both the command and an Import

    @property
    def next_step(self) -> NextStep:
        return NextStep(self.fix, self.fix) if isinstance(self.fix, str) else self.fix

    def describe(self, *, in_resource: bool) -> str:
        return self.next_step.after(self.message, in_resource=in_resource)

    def __str__(self) -> str:
        return self.describe(in_resource=False)


def exclude_step(start: str, left_out: LeftOut) -> NextStep:
    """Complete a sentence whose `start` ends with "add"."""
    fields = [f"{', '.join(names)} to spec.exclude.{kind}" for kind, names in asdict(left_out).items() if names]
    return NextStep(command=f"{start} {left_out}", resource=f"{start} {', and '.join(fields)}.")


def no_rollback(obstacle: Finding) -> Refused:
    step = NextStep(
        command="To cut over anyway, pass --no-rollback.",
        resource="To cut over without a way back, set spec.rollback.enabled to false.",
    )
    return Refused(obstacle.message, reason=NO_ROLLBACK, next_step=obstacle.next_step + step)


def about(finding: Finding, objects: Sequence[object]) -> list[Finding]:
    """Return the finding with the objects' names, or nothing if there are none."""
    return [replace(finding, message=f"{finding.message}: {', '.join(map(str, objects))}.")] if objects else []


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckReport:
    source_version: int
    target_version: int
    tables: int
    size_bytes: int
    findings: tuple[Finding, ...]
    rollback_available: bool
    closing: str  # how the cut-over will close the source
    proposed_options: tuple[str, ...] = ()  # the arguments that leave out a provider's objects

    @property
    def obstacles(self) -> list[Finding]:
        return [finding for finding in self.findings if finding.severity == "obstacle"]

    def refusal(self, *, in_resource: bool) -> str:
        proposals = [finding for finding in self.findings if finding.reason == "ProviderObjects"]
        return " ".join(finding.describe(in_resource=in_resource) for finding in (*self.obstacles, *proposals))


@dataclass(frozen=True, slots=True)
class TableProgress:
    name: str
    state: Literal["Waiting", "Copying", "Copied"]
    size_bytes: int  # on the source's disk, without indexes
    percent: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportStatus:
    phase: Phase
    writable: SideName | None = "source"  # as observed; None while both sides are closed
    tables: tuple[TableProgress, ...] = ()
    seconds_left: int | None = None  # of the copy of the rows
    replicating: bool = False
    lag_bytes: int | None = None
    retained_bytes: int | None = None
    retained_limit_bytes: int | None = None
    rollback_available: bool = False
    verified_at: str | None = None
    pause_seconds: float | None = None  # of the last cut-over or rollback
    roles_without_password: tuple[str, ...] = ()
    problems: tuple[Finding, ...] = ()
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Verification:
    tables: int = 0
    rows: int = 0
    schema_objects: int = 0
    differences: tuple[str, ...] = ()
