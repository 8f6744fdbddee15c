"""What a continuous backup reports about itself, for both engines."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from matriarch.common.errors import MatriarchError

BASE_SCHEDULE = "continuous"
"""The schedule's name in the manifests of PostgreSQL's base backups. Their retention deletes no others."""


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
