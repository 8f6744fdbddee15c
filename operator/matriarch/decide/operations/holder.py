"""Decide which operation another one has to wait for. Pure.

An operation waits for the running operations that it conflicts with, and then for those ahead of it in the queue. This
cannot deadlock: the queue has one order, and the Backups and Restores that a running operation needs skip the queue.

Failover, replica repair and a requested switchover are not operations, so they never wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum

from matriarch.decide.verdict import Readiness, Verdict


class OperationKind(Enum):
    """The values describe an operation in messages."""

    RESTORE = "Restore {}"
    LIVE_RESTORE = "the Job of Restore {}"  # of tables, or an undo
    MIGRATION = "Migration {}"
    BACKUP = "Backup {}"
    IMPORT = "Import {}"  # its start
    CUTOVER = "the switch of Import {}"
    MAINTENANCE = "the run of MaintenanceSchedule {}"
    UPGRADE = "the major upgrade of {}"
    ROLLOUT = "the rolling update or switchover of {}"
    SCALE_DOWN = "the scale-down of {}"
    HIBERNATION = "the hibernation of {} to end"
    DECLARATIONS = "the roles and database settings of {}"
    SEARCH = "the search indexes of {}"
    # An Import has one of these on each of its clusters, often for days; see `decide/online_import/holds.py`.
    IMPORT_WRITABLE = "Import {}, on its writable side"
    IMPORT_CLOSED = "Import {}, on its closed side"


RESTORE = OperationKind.RESTORE
LIVE_RESTORE = OperationKind.LIVE_RESTORE
MIGRATION = OperationKind.MIGRATION
BACKUP = OperationKind.BACKUP
IMPORT = OperationKind.IMPORT
CUTOVER = OperationKind.CUTOVER
MAINTENANCE = OperationKind.MAINTENANCE
UPGRADE = OperationKind.UPGRADE
ROLLOUT = OperationKind.ROLLOUT
SCALE_DOWN = OperationKind.SCALE_DOWN
HIBERNATION = OperationKind.HIBERNATION
DECLARATIONS = OperationKind.DECLARATIONS
SEARCH = OperationKind.SEARCH
IMPORT_WRITABLE = OperationKind.IMPORT_WRITABLE
IMPORT_CLOSED = OperationKind.IMPORT_CLOSED

ALL = frozenset(OperationKind)
RESTARTS = frozenset({ROLLOUT, SCALE_DOWN})
STOPS = RESTARTS | {UPGRADE, HIBERNATION}
"""These stop instances. They do not conflict with each other here, because the cluster's own plan orders them."""

# Logical replication carries none of the changes that these make.
_NOT_REPLICATED = frozenset({RESTORE, MIGRATION, UPGRADE, DECLARATIONS})

_CONFLICTS = {  # each pair is listed once
    RESTORE: STOPS | {RESTORE, MIGRATION, BACKUP, IMPORT, MAINTENANCE},
    MIGRATION: STOPS | {MIGRATION, BACKUP, IMPORT, MAINTENANCE},
    BACKUP: STOPS | {BACKUP},
    LIVE_RESTORE: STOPS,
    CUTOVER: STOPS,
    IMPORT: frozenset({UPGRADE}),
    MAINTENANCE: frozenset({MAINTENANCE}),
    IMPORT_WRITABLE: _NOT_REPLICATED,
    IMPORT_CLOSED: _NOT_REPLICATED | {LIVE_RESTORE, MAINTENANCE, SEARCH},
}
# A Restore ends an outage, and a deploy may need the new settings. Nothing can follow hibernation.
_PRECEDENCE = {RESTORE: -2, UPGRADE: -1, ROLLOUT: -1, SCALE_DOWN: -1, HIBERNATION: 1}


@dataclass(frozen=True, slots=True)
class Operation:
    kind: OperationKind
    name: str
    queued_at: datetime | None = None
    """None while it runs."""
    allows: frozenset[OperationKind] = frozenset()
    """Conflicting kinds that may run beside it in its current state, for example to rescue it."""
    parent: tuple[OperationKind, str] | None = None
    """The operation that created it, and waits for it."""

    def __str__(self) -> str:
        return self.kind.value.format(self.name)


def find_holder(operation: Operation, operations: Sequence[Operation]) -> Operation | None:
    """Return the one among a cluster's `operations` that `operation` must wait for, or None if it may proceed."""
    running = [other for other in operations if other.queued_at is None]
    lineage = _lineage(operation, running)
    ahead = list(running)
    if operation.queued_at is not None and len(lineage) == 1:
        # A Backup can take hours. What may run beside it also passes the restarts that wait for it.
        passed = STOPS if any(other.kind is BACKUP for other in running) else frozenset()
        queue = [other for other in operations if other.queued_at is not None and other.kind not in passed]
        ahead += sorted((other for other in queue if _position(other) < _position(operation)), key=_position)
    return next((other for other in ahead if all(_conflict(ancestor, other) for ancestor in lineage)), None)


def waiting_for(holder: Operation | str, reason: str, detail: str = "") -> Verdict:
    """Return the verdict that names the holder, and keeps the resource's place in the queue."""
    return Verdict(Readiness.WORKING, reason, f"Waiting for {holder}. {detail}".strip(), queued=True)


def _lineage(operation: Operation, running: Sequence[Operation]) -> list[Operation]:
    """Return the operation and its running ancestors. Whatever let one of them start lets the operation start too."""
    parent = next((other for other in running if (other.kind, other.name) == operation.parent), None)
    if parent is None:
        return [operation]
    return [operation, *_lineage(Operation(parent.kind, parent.name, parent=parent.parent), running)]


def _conflict(first: Operation, second: Operation) -> bool:
    if (
        (first.kind, first.name) == (second.kind, second.name)
        or first.kind in second.allows
        or second.kind in first.allows
    ):
        return False
    return second.kind in _CONFLICTS.get(first.kind, ()) or first.kind in _CONFLICTS.get(second.kind, ())


def _position(operation: Operation) -> tuple[int, datetime | None, str]:
    return _PRECEDENCE.get(operation.kind, 0), operation.queued_at, str(operation)
