"""The exceptions that cross module boundaries, classified by what the caller can do about them.

MatriarchError
├── Refused        The request is invalid or unsafe, and nothing was changed. Report it and stop.
├── Unavailable    A dependency is not responding. Retry later, with backoff.
└── Corrupt        Data failed a check. Never use or overwrite it. It needs manual intervention.

A message is for people. Code decides by an error's class and fields, so that rewording a message changes nothing else.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Blame = Literal["data", "machine"]
"""A check would fail in this way on any machine, or its cause is or may be on the machine that ran it."""


@dataclass(frozen=True, slots=True)
class NextStep:
    """Advice that depends on the entry point: a flag for the command, and a field or an annotation for a resource."""

    command: str = ""
    resource: str = ""

    def after(self, cause: str, *, in_resource: bool) -> str:
        return f"{cause} {self.resource if in_resource else self.command}".strip()

    def __add__(self, other: NextStep) -> NextStep:
        return NextStep(f"{self.command} {other.command}".strip(), f"{self.resource} {other.resource}".strip())


NO_STEP = NextStep()


class MatriarchError(Exception):
    """The base class. The message explains what failed, why, and what to do.

    Advice that fits every entry point is part of the message. Other advice is in `next_step`.
    """

    next_step = NO_STEP

    @property
    def cause(self) -> str:
        """The message without `next_step`."""
        return super().__str__()

    def describe(self, *, in_resource: bool) -> str:
        return self.next_step.after(self.cause, in_resource=in_resource)

    def __str__(self) -> str:
        return self.describe(in_resource=False)


class Refused(MatriarchError):  # noqa: N818 - named after the outcome
    """The request was rejected before anything changed. `reason` is the CamelCase reason for a status condition."""

    def __init__(self, message: str, *, reason: str = "Refused", next_step: NextStep = NO_STEP) -> None:
        super().__init__(message)
        self.reason = reason
        self.next_step = next_step


class Unavailable(MatriarchError):  # noqa: N818
    """A temporary failure. The outcome of the failed call is unknown."""

    def __init__(self, message: str, *, reason: str = "Unavailable", next_step: NextStep = NO_STEP) -> None:
        super().__init__(message)
        self.reason = reason
        self.next_step = next_step


class Corrupt(MatriarchError):  # noqa: N818
    """Data failed a checksum, authentication or structural check.

    `blame` is set where the reason alone would mislead; see `decide/backup/failed_checks.py`.
    """

    def __init__(self, message: str, *, reason: str = "Corrupt", blame: Blame | None = None) -> None:
        super().__init__(message)
        self.reason = reason
        self.blame = blame
