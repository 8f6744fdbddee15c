"""Find the faults of a cluster's Databases and MaintenanceSchedules that put its data at risk. Pure.

The cluster's conditions, `doctor` and `audit` share these rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.decide.conditions import Condition
from matriarch.decide.objects import condition_of

Object = Mapping[str, Any]

_CLUSTER_IS_AWAITED = (
    "MissingCluster",
    "ClusterNotReady",
    "ClusterHibernated",
    "ClusterIsReplica",
    "ReplicaCluster",
    "ImportInProgress",
)


def protection_fault(database: Object) -> Condition | None:
    """Return why a declared policy, audit trigger or redaction is not known to be in place.

    Unknown counts, as for an invalid spec, unless the Database only waits for its cluster.
    """
    condition = condition_of(database, "TablesProtected")
    if not condition or condition["status"] == "True" or condition["reason"] in _CLUSTER_IS_AWAITED:
        return None
    message = (
        f"Database {database['metadata']['name']} declares protection that is not in place. {condition['message']}"
    )
    return Condition("TablesProtected", "False", condition["reason"], message)


def maintenance_fault(schedule: Object) -> Condition | None:
    """Return why maintenance did not do its work. The findings of a task that succeeded are no such fault."""
    condition = condition_of(schedule, "Stalled")
    if condition.get("status") != "True":
        condition = condition_of(schedule, "Maintained")
        is_paused = condition_of(schedule, "Ready").get("reason") in _CLUSTER_IS_AWAITED
        if condition.get("status") != "False" or condition["reason"] == "NeedsAttention" or is_paused:
            return None
    message = f"MaintenanceSchedule {schedule['metadata']['name']}: {condition['message']}"
    return Condition("Maintained", "False", condition["reason"], message)


def merge_faults(faults: Iterable[Condition]) -> list[Condition]:
    """Return one condition for faults of the same type, or none. It has the reason of the most serious one."""
    ordered = sorted(faults, key=lambda fault: (fault.reason == "TaskUnfinished", fault.message))
    message = " ".join(fault.message for fault in ordered)
    return [Condition(first.type, "False", first.reason, message) for first in ordered[:1]]
