"""The exceptions that cross module boundaries, classified by what the caller can do about them.

MatriarchError
├── Refused        The request is invalid or unsafe, and nothing was changed. Report it and stop.
├── Unavailable    A dependency is not responding. Retry later, with backoff.
└── Corrupt        Data failed a check. Never use or overwrite it. It needs manual intervention.
"""

from __future__ import annotations


class MatriarchError(Exception):
    """The base class. The message is one sentence that explains what failed, why, and what to do."""


class Refused(MatriarchError):  # noqa: N818 - named after the outcome
    """The request was rejected before anything changed. `reason` is the CamelCase reason for a status condition."""

    def __init__(self, message: str, *, reason: str = "Refused") -> None:
        super().__init__(message)
        self.reason = reason


class Unavailable(MatriarchError):  # noqa: N818
    """A temporary failure. The outcome of the failed call is unknown."""

    def __init__(self, message: str, *, reason: str = "Unavailable") -> None:
        super().__init__(message)
        self.reason = reason


class Corrupt(MatriarchError):  # noqa: N818
    """Data failed a checksum, authentication or structural check."""

    def __init__(self, message: str, *, reason: str = "Corrupt") -> None:
        super().__init__(message)
        self.reason = reason
