"""The reasons of `Ready` that decide whether other operations wait.

A resource's status is the only record of its operation. The code that reports one of these reasons and the code that
reads it therefore share this type.
"""

from __future__ import annotations

from enum import StrEnum


class OperationState(StrEnum):
    # Backup and Restore
    ARCHIVE_BEGINS = "ArchiveBegins"
    POD_WAITING = "PodWaiting"
    NO_MEMBER = "NoMember"
    JOB_REFUSED = "JobRefused"
    AGENTS_NOT_READY = "AgentsNotReady"
    # Migration and Restore
    CHECKING_STORE = "CheckingStore"
    WAITING_FOR_STORE = "WaitingForStore"
    # Import
    STARTING = "Starting"
    CUTTING_OVER = "CuttingOver"
    ROLLING_BACK = "RollingBack"
    RECOVERING = "Recovering"
    # DatabaseCluster
    UPGRADING = "Upgrading"
    SCALING = "Scaling"


WITHOUT_POD = frozenset({OperationState.POD_WAITING, OperationState.NO_MEMBER, OperationState.JOB_REFUSED})
STUCK = WITHOUT_POD | {OperationState.AGENTS_NOT_READY}
"""A Backup or Restore in one of these states may need the restart that would otherwise wait for it."""
SWITCHING = frozenset(
    {OperationState.STARTING, OperationState.CUTTING_OVER, OperationState.ROLLING_BACK, OperationState.RECOVERING}
)
"""An Import in one of these states is carrying out its cut-over or rollback, if its spec requests one."""


def parse_state(reason: str) -> OperationState | None:
    """Return None for a reason that means nothing to other operations."""
    return next((state for state in OperationState if state == reason), None)
