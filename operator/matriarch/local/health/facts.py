"""What is known about a database outside Kubernetes at one moment."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import datetime
from itertools import takewhile
from typing import Any, Protocol

from matriarch.backup.continuous import ContinuousState
from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.reasons import Reason
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import Node
from matriarch.decide.objects import parse_time
from matriarch.local.health.store_reader import StoreContents
from matriarch.local.outcomes import FailedBackup


@dataclass(frozen=True, slots=True)
class DatabaseState:
    """The state of a database that responds."""

    version: str
    _: KW_ONLY
    closed_by_import: bool = False
    checksum_failures: int = 0
    tablespaces: tuple[str, ...] = ()  # those outside the data directory
    is_behind: bool = False
    """Whether this is a standby that may lack commits of its primary, so that its backups lack them too."""
    replayed_at: datetime | None = None  # the last commit that it has
    replication_faults: tuple[Condition, ...] = ()
    replication_nodes: tuple[Node, ...] = ()

    @property
    def major(self) -> int:
        """The version may be `17.6` or `19beta1`."""
        return int("".join(takewhile(str.isdigit, self.version)))


@dataclass(frozen=True, slots=True)
class DataCheck:
    damage: Corrupt | None = None
    """The finding of the last check that finished. None means that no damage is known."""
    failure: MatriarchError | None = None
    """Why the current data could not be checked."""


class Attempt(Protocol):
    """A backup of this process."""

    state: str
    message: str
    started: datetime
    completed: datetime | None


@dataclass(frozen=True, slots=True)
class StoreFacts:
    address: str
    contents: StoreContents
    attempts: Sequence[Attempt] = ()
    """The backups of this process that the store has not received, newest first."""
    obstacle: MatriarchError | None = None
    """What would stop the next backup."""
    recorded_failure: FailedBackup | None = None
    """The last failed backup of any process."""
    omission: str | None = None

    @property
    def is_stale(self) -> bool:
        """Whether the application has left this database."""
        return getattr(self.obstacle, "reason", "") == Reason.STALE_DATABASE

    @property
    def failed_attempt(self) -> Attempt | None:
        return next((attempt for attempt in self.attempts if attempt.state == "Failed"), None)

    @property
    def failed_at(self) -> datetime | None:
        """When the last failed backup of any process ended."""
        attempt = self.failed_attempt.completed if self.failed_attempt else None
        recorded = parse_time(self.recorded_failure.finished) if self.recorded_failure else None
        return max(filter(None, (attempt, recorded)), default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    address: str  # of the database
    database: DatabaseState | MatriarchError
    check: DataCheck
    migrations: Sequence[Mapping[str, Any]]
    """As the REST API reports them."""
    stores: Sequence[StoreFacts]
    continuous: ContinuousState | None
    """None unless this process runs the continuous backup."""
