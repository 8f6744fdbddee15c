"""Read from a Migration's status how far its release is, for the cluster, `doctor` and REST. Pure."""

from __future__ import annotations

from matriarch.decide.objects import Manifest, status_of

WAITING_FOR_LOCK = "WaitingForLock"
COMMAND_SUCCEEDED = "CommandSucceeded"
"""The reason of a ready Migration with `tool: command`. Its history cannot be read, so it is never `UpToDate`."""


def current_step(migration: Manifest) -> str | None:
    """Return None unless a run is in progress."""
    step: str | None = (status_of(migration).get("run") or {}).get("step")
    return step


def is_history_outdated(migration: Manifest) -> bool:
    """Return whether `status.history` is from an earlier run, which may have had other files.

    A new run removes `sourceDigest`, and its check writes it again.
    """
    return current_step(migration) == "Check" and "sourceDigest" not in status_of(migration)
