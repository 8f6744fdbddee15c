"""The contract for conditions: a table of statuses, and how Flux, Helm and Argo CD assess each one."""

from __future__ import annotations

import copy
from dataclasses import dataclass, field
from typing import Any

Object = dict[str, Any]


def condition_entry(type_: str, status: str, reason: str, message: str = "", seen: int = 2) -> Object:
    """One entry of status.conditions."""
    return {
        "type": type_,
        "status": status,
        "reason": reason,
        "message": message,
        "observedGeneration": seen,
        "lastTransitionTime": "2026-11-23T00:00:00Z",
    }


@dataclass(frozen=True)
class Row:
    """One state of a resource whose generation is 2."""

    what: str
    status: Object | None
    kstatus: str
    argo: str
    message: str
    """The health message that Argo CD shows."""
    kind: str = "DatabaseCluster"
    metadata: Object = field(default_factory=dict)

    def object(self) -> Object:
        """The whole resource."""
        resource: Object = {
            "apiVersion": "matriarch.dev/v1alpha1",
            "kind": self.kind,
            "metadata": {"name": "orders", "namespace": "prod", "generation": 2, **self.metadata},
            "spec": {},
        }
        if self.status is not None:
            resource["status"] = copy.deepcopy(self.status)
        return resource


def _status(*conditions: Object, generation: int = 2) -> Object:
    return {"observedGeneration": generation, "conditions": list(conditions)}


NOT_YET = "The operator has not reconciled this resource yet"
ROWS: tuple[Row, ...] = (
    Row("just created", {"observedGeneration": -1}, "InProgress", "Progressing", NOT_YET),
    Row(
        "hibernated",
        _status(
            condition_entry("Ready", "True", "Hibernated", "asleep"),
            condition_entry("Available", "False", "Hibernated", "no instance"),
            condition_entry("Hibernated", "True", "Hibernated", "no instance"),
        ),
        "Current",
        "Suspended",
        "asleep",
    ),
    Row(
        "changed, not seen yet",
        _status(condition_entry("Ready", "True", "AllInstancesReady", "fine", seen=1), generation=1),
        "InProgress",
        "Progressing",
        NOT_YET,
    ),
    Row(
        "working, first time",
        _status(
            condition_entry("Ready", "False", "Creating", "Making three instances."),
            condition_entry("Reconciling", "True", "Creating", "Making three instances."),
        ),
        "InProgress",
        "Progressing",
        "Making three instances.",
    ),
    Row(
        "working, nothing known yet",
        _status(
            condition_entry("Ready", "Unknown", "Creating", "Starting."),
            condition_entry("Reconciling", "True", "Creating", "Starting."),
        ),
        "InProgress",
        "Progressing",
        "Starting.",
    ),
    Row(
        "healthy",
        _status(
            condition_entry("Ready", "True", "AllInstancesReady", "orders-1 is primary."),
            condition_entry("Available", "True", "PrimaryServes"),
        ),
        "Current",
        "Healthy",
        "orders-1 is primary.",
    ),
    Row(
        "rolling change, still serving",
        _status(
            condition_entry("Ready", "False", "RollingUpdate", "Restarting orders-2."),
            condition_entry("Available", "True", "PrimaryServes", "orders-1 takes writes."),
            condition_entry("Reconciling", "True", "RollingUpdate", "Restarting orders-2."),
        ),
        "InProgress",
        "Progressing",
        "Restarting orders-2.",
    ),
    Row(
        "failover running",
        _status(
            condition_entry("Ready", "False", "FailingOver", "orders-1 does not serve."),
            condition_entry("Available", "False", "FailingOver", "orders-1 does not serve."),
            condition_entry("Reconciling", "True", "FailingOver", "orders-1 does not serve."),
        ),
        "InProgress",
        "Progressing",
        "orders-1 does not serve.",
    ),
    Row(
        "needs manual intervention",
        _status(
            condition_entry("Ready", "False", "UnknownParameter", "parameter wrok_mem does not exist."),
            condition_entry("Available", "True", "PrimaryServes"),
            condition_entry("Stalled", "True", "UnknownParameter", "parameter wrok_mem does not exist."),
        ),
        "Failed",
        "Degraded",
        "parameter wrok_mem does not exist.",
    ),
    Row(
        "suspended by the user",
        _status(
            condition_entry("Ready", "True", "Suspended", "No backups."),
            condition_entry("Suspended", "True", "BySpec", "No backups."),
        ),
        "Current",
        "Suspended",
        "No backups.",
        kind="BackupSchedule",
    ),
    Row(
        "backup overdue",
        _status(
            condition_entry("Ready", "True", "AllInstancesReady", "orders-1 is primary."),
            condition_entry("BackupHealthy", "False", "Overdue", "No backup for 25 h."),
        ),
        "Current",
        "Healthy",
        "orders-1 is primary. No backup for 25 h.",
    ),
    Row(
        "degraded synchronization",
        _status(
            condition_entry("Ready", "True", "AllInstancesReady", "orders-1 is primary."),
            condition_entry("SyncDegraded", "False", "Synchronous", "Commits wait for 1 of 2 replicas."),
            condition_entry("InstanceWarnings", "True", "SeeMessage", "orders-2: disk 91 % full"),
        ),
        "Current",
        "Healthy",
        "orders-1 is primary. orders-2: disk 91 % full",
    ),
    Row(
        "backup complete",
        _status(
            condition_entry("Ready", "True", "Complete", "Stored."),
            condition_entry("Complete", "True", "Complete", "Stored."),
        ),
        "Current",
        "Healthy",
        "Stored.",
        kind="Backup",
    ),
    Row(
        "backup failed",
        _status(
            condition_entry("Ready", "False", "NoSuchBucket", "There is no such bucket."),
            condition_entry("Failed", "True", "NoSuchBucket", "There is no such bucket."),
            condition_entry("Stalled", "True", "NoSuchBucket", "There is no such bucket."),
        ),
        "Failed",
        "Degraded",
        "There is no such bucket.",
        kind="Backup",
    ),
    Row(
        "restore running",
        _status(
            condition_entry("Ready", "False", "Restoring", "Loading."),
            condition_entry("Reconciling", "True", "Restoring", "Loading."),
        ),
        "InProgress",
        "Progressing",
        "Loading.",
        kind="Restore",
    ),
    Row(
        "being deleted",
        _status(condition_entry("Ready", "True", "AllInstancesReady", "fine")),
        "Terminating",
        "Healthy",  # Argo CD reports Progressing for a terminating resource before it runs the script
        "fine",
        metadata={"deletionTimestamp": "2026-11-23T00:00:00Z"},
    ),
)
