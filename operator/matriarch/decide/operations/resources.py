"""Derive the running and queued operations from the statuses of resources. Pure.

No lock is stored, so a resource that fails or is deleted holds nothing. One that lacks a prerequisite of its own, such
as a Secret, is not in the queue. A resource is queued while it has the condition Waiting, or no condition yet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from matriarch.decide.jobs import Phase
from matriarch.decide.major_upgrade.facts import STOPPED_STEPS
from matriarch.decide.migration.facts import MigrationStep
from matriarch.decide.operations.holder import (
    ALL,
    BACKUP,
    CUTOVER,
    HIBERNATION,
    IMPORT,
    LIVE_RESTORE,
    MAINTENANCE,
    MIGRATION,
    RESTARTS,
    RESTORE,
    ROLLOUT,
    SCALE_DOWN,
    STOPS,
    UPGRADE,
    Operation,
    OperationKind,
)
from matriarch.decide.operations.states import STUCK, SWITCHING, OperationState, parse_state
from matriarch.decide.restore.facts import RestoreStep
from matriarch.decide.restore.live import is_live

Object = Mapping[str, Any]

STUCK_AFTER = timedelta(minutes=10)
"""After this long, a rollout, a silent Backup or a step around a deploy may need what waits for it."""
DEPLOY_PROTECTED_FOR = timedelta(minutes=5)
"""How long a deploy holds up a Restore, which discards its result anyway."""

_CLUSTER_OPERATIONS: Mapping[OperationState | None, OperationKind] = {
    OperationState.UPGRADING: UPGRADE,
    OperationState.SCALING: SCALE_DOWN,
}


@dataclass(frozen=True, slots=True)
class _Resource:
    name: str
    metadata: Object
    spec: Object
    status: Object
    conditions: Mapping[str, Object]
    now: datetime

    @property
    def state(self) -> OperationState | None:
        return parse_state(self._reason)

    @property
    def is_new(self) -> bool:
        return not self._reason

    @property
    def _reason(self) -> str:
        return str(self.conditions.get("Ready", {}).get("reason", ""))

    @property
    def is_waiting(self) -> bool:
        return "Waiting" in self.conditions

    @property
    def created(self) -> datetime:
        return datetime.fromisoformat(self.metadata["creationTimestamp"])

    def is_recent(self, time: str | None, limit: timedelta = STUCK_AFTER) -> bool:
        return time is not None and abs(self.now - datetime.fromisoformat(time)) < limit


def operations_of(resources: Iterable[Object], now: datetime) -> tuple[Operation, ...]:
    """Return the operations of a cluster, given the cluster and the resources that name it."""
    readers = {
        "Backup": _backup,
        "Restore": _restore,
        "Migration": _migration,
        "Import": _import,
        "MaintenanceSchedule": _maintenance,
        "DatabaseCluster": _cluster,
    }
    operations: list[Operation] = []
    for resource in resources:
        metadata = resource["metadata"]
        status = resource.get("status") or {}
        if not metadata.get("deletionTimestamp") and status.get("phase") not in (Phase.COMPLETE, Phase.FAILED):
            conditions = {condition["type"]: condition for condition in status.get("conditions") or ()}
            operations += readers[resource["kind"]](
                _Resource(metadata["name"], metadata, resource["spec"], status, conditions, now)
            )
    return tuple(operations)


def inherited(of_parent: Iterable[Operation]) -> tuple[Operation, ...]:
    """Return what a parent's operations mean for a member, whose own Backups and Restores are their parts.

    Queued ones do not count, because they may be waiting for this member's parts or for another member.
    """
    return tuple(
        replace(operation, allows=operation.allows | (ALL - (STOPS if operation.kind is MIGRATION else {HIBERNATION})))
        for operation in of_parent
        if operation.queued_at is None
    )


def parent_migration(restore_metadata: Object) -> tuple[OperationKind, str] | None:
    owners = restore_metadata.get("ownerReferences") or ()
    return next(((MIGRATION, owner["name"]) for owner in owners if owner["kind"] == "Migration"), None)


def _backup(backup: _Resource) -> Iterator[Operation]:
    status = backup.status
    if status.get("backupName"):
        active_at = (status.get("progress") or {}).get("updatedAt") or status.get("startedAt")
        is_stuck = backup.state in STUCK or not backup.is_recent(active_at)
        yield Operation(BACKUP, backup.name, allows=RESTARTS if is_stuck else frozenset())
    elif backup.is_waiting or backup.is_new or backup.state is OperationState.ARCHIVE_BEGINS:
        yield Operation(BACKUP, backup.name, backup.created)


def _restore(restore: _Resource) -> Iterator[Operation]:
    kind = LIVE_RESTORE if is_live(restore.spec) else RESTORE
    if restore.status.get("phase") == Phase.RUNNING:
        # The other steps, which include those of a parent, wait for a cluster that may need a restart.
        works = restore.status.get("step") in set(RestoreStep) - {RestoreStep.READY, RestoreStep.START}
        allows = frozenset() if works and restore.state not in STUCK else RESTARTS
        yield Operation(kind, restore.name, allows=allows, parent=parent_migration(restore.metadata))
    elif restore.is_waiting or restore.is_new:
        yield Operation(kind, restore.name, restore.created)


def _migration(migration: _Resource) -> Iterator[Operation]:
    run = migration.status.get("run") or {}
    if not (step := run.get("step")):
        return
    allows = {RESTORE}  # a Restore ends the run
    queued_at = None
    if migration.state is OperationState.WAITING_FOR_STORE:  # for as long as an outage lasts
        allows |= ALL - {MIGRATION}
    elif step == MigrationStep.CHECK:
        is_checked = run.get("created") and (migration.is_waiting or migration.state is OperationState.CHECKING_STORE)
        if not is_checked or (migration.spec.get("backup") or {}).get("enabled") is False:
            allows.add(BACKUP)
        if run.get("checkOnly"):  # It only reads, so a run of maintenance need not stop.
            allows.add(MAINTENANCE)
        if migration.is_waiting or not run.get("created"):
            queued_at = datetime.fromisoformat(run["startedAt"])
    elif step == MigrationStep.AWAIT_POLICIES:  # The schema is complete, and the step only reads the catalog.
        allows |= STOPS | {BACKUP, MAINTENANCE}
    elif migration.is_waiting:  # for a rollout or a change of the members, which may need any of these
        allows |= STOPS | {BACKUP}
    elif step == MigrationStep.DEPLOY:
        if migration.is_recent(run.get("stepStartedAt"), DEPLOY_PROTECTED_FOR):
            allows.clear()
    elif not migration.is_recent(run.get("stepStartedAt")):
        allows |= STOPS | {BACKUP} if step in (MigrationStep.START_APPLICATION, MigrationStep.INSPECT) else RESTARTS
    yield Operation(MIGRATION, migration.name, queued_at, frozenset(allows))


def _import(resource: _Resource) -> Iterator[Operation]:
    if resource.spec.get("stage") in ("CutOver", "RolledBack") and resource.state in SWITCHING:
        yield Operation(CUTOVER, resource.name)


def _maintenance(schedule: _Resource) -> Iterator[Operation]:
    if schedule.status.get("active"):  # the run stops for a Restore or a Migration
        yield Operation(MAINTENANCE, schedule.name, allows=ALL - {MAINTENANCE})


def _cluster(cluster: _Resource) -> Iterator[Operation]:
    name = cluster.name
    status = cluster.status
    if cluster.spec.get("hibernate") and "Hibernated" in cluster.conditions:
        yield Operation(HIBERNATION, name)
    if (upgrade := status.get("majorUpgrade") or {}).get("phase") == Phase.RUNNING:
        yield Operation(UPGRADE, name, allows=frozenset() if upgrade["step"] in STOPPED_STEPS else ALL - {IMPORT})
    kind = _CLUSTER_OPERATIONS.get(cluster.state, ROLLOUT)
    is_switching = (status.get("switchover") or {}).get("state") == "running"
    if cluster.is_waiting and not cluster.spec.get("hibernate"):  # nothing queues behind hibernation
        yield Operation(kind, name, cluster.now)
    elif is_switching or cluster.is_recent((status.get("rollout") or {}).get("holdingSince")):
        yield Operation(kind, name, allows=frozenset({RESTORE}))
