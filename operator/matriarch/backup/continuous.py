"""What a continuous backup reports about itself, for both engines."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason

BASE_SCHEDULE = "continuous"
"""The schedule's name in the manifests of PostgreSQL's base backups. Their retention deletes no others."""
ALREADY_RUNNING = "AlreadyRunning"
"""The reason while another process stores the changes of the same SQLite file."""


@dataclass(frozen=True, slots=True)
class Failure:
    reason: str
    message: str

    @staticmethod
    def of(error: MatriarchError) -> Failure:
        return Failure(getattr(error, "reason", "Failed"), str(error))


@dataclass(frozen=True, slots=True)
class ContinuousState:
    recovery_point: datetime | None = None
    """Every commit up to this time is in the store. It advances while the database is idle. None if not known yet."""
    failure: Failure | None = None
    """Why the last attempt failed. The next success clears it."""


@dataclass(frozen=True, slots=True)
class StreamEnd:
    """How far the WAL or the change sets in a store can be restored."""

    until: datetime
    fault: str = ""
    """A sentence that names the missing or damaged object, if later writes were stored but cannot be reached."""


def tablespace_refusal(names: Sequence[str]) -> Refused:
    return Refused(
        f"Continuous backups do not support tablespaces, and the server has {', '.join(names)}. No base backup is "
        "possible while one exists, and `serve` takes one as soon as all are dropped. Scheduled backups continue.",
        reason=Reason.TABLESPACE_EXISTS,
    )
