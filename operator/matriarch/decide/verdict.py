"""The outcome of reconciling one resource, from which its conditions are built.

Each decision returns one verdict. The Ready, Reconciling and Stalled conditions that kstatus, `kubectl wait`, Argo CD
and Flux expect are derived from it in one place, rather than at every return statement.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from matriarch.common.errors import Refused, Unavailable


class Readiness(StrEnum):
    """Whether a user or tool that waits for the resource can proceed, should keep waiting, or must intervene."""

    READY = "Ready"
    """The resource matches its spec: Ready=True."""
    WORKING = "Working"
    """The operator is working towards the spec: Ready=False, Reconciling=True."""
    STALLED = "Stalled"
    """The resource needs manual intervention: Ready=False, Stalled=True."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """A readiness state, a CamelCase reason, and a message that explains what happened, why, and what to do."""

    readiness: Readiness
    reason: str
    message: str
    queued: bool = False
    """Whether the resource waits for another operation on its cluster: Waiting=True."""

    @classmethod
    def ready(cls, reason: str, message: str) -> Verdict:
        return cls(Readiness.READY, reason, message)

    @classmethod
    def working(cls, reason: str, message: str) -> Verdict:
        return cls(Readiness.WORKING, reason, message)

    @classmethod
    def stalled(cls, reason: str, message: str) -> Verdict:
        return cls(Readiness.STALLED, reason, message)

    @classmethod
    def from_error(cls, error: Refused | Unavailable) -> Verdict:
        return cls(Readiness.STALLED if isinstance(error, Refused) else Readiness.WORKING, error.reason, str(error))
