"""Find the faults of the resources that refer to a cluster, and express them as conditions of that cluster. Pure.

The cluster's conditions, `doctor` and `audit` share these rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.decide.conditions import Condition
from matriarch.decide.health.rules import rule_for
from matriarch.decide.objects import condition_of, status_of

Object = Mapping[str, Any]

_CLUSTER_IS_AWAITED = (
    "MissingCluster",
    "ClusterNotReady",
    "ClusterHibernated",
    "ClusterIsReplica",
    "ReplicaCluster",
    "ImportInProgress",
)

MAX_SEARCH_LAG = 300  # seconds
_SEARCH_STEPS = ("Suspended", "Copying", "DeletingIndex")
_SEARCH_OBSTACLES = ("DatabaseMissing", "TableMissing", "ColumnMissing", "SecretMissing")
"""These do not pass by themselves, unlike a failover or a restart of the search engine."""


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
        is_paused = is_paused and condition.get("reason") != "DamageFound"
        if condition.get("status") != "False" or condition["reason"] == "NeedsAttention" or is_paused:
            return None
    message = f"MaintenanceSchedule {schedule['metadata']['name']}: {condition['message']}"
    return Condition("Maintained", "False", condition["reason"], message)


def drill_fault(schedule: Object) -> Condition | None:
    condition = condition_of(schedule, "Restorable")
    if condition.get("status") != "False" and condition.get("reason") != "DrillOverdue":
        return None
    message = f"BackupSchedule {schedule['metadata']['name']}: {condition['message']}"
    return Condition("Restorable", "False", condition["reason"], message)


def migration_fault(migration: Object) -> Condition | None:
    """A Migration that is pending or running has no fault."""
    for kind, status in (("Failed", "True"), ("IndexesValid", "False")):
        if (condition := condition_of(migration, kind)).get("status") == status:
            message = f"Migration {migration['metadata']['name']}: {condition['message']}"
            return Condition("MigrationsApplied", "False", condition["reason"], message)
    return None


def search_fault(index: Object) -> Condition | None:
    """Return why a SearchIndex gives outdated or wrong results. Its first copy and a brief lag are no faults."""
    name = index["metadata"]["name"]
    for kind in ("Stalled", "SlotDropped", "DocumentsRejected", "LossyMapping"):
        if (condition := condition_of(index, kind)).get("status") == "True":
            message = f"SearchIndex {name}: {condition['message']}"
            return Condition("SearchIndexesCurrent", "False", condition["reason"], message)

    ready = condition_of(index, "Ready")
    if not ready or ready["reason"] in (*_CLUSTER_IS_AWAITED, *_SEARCH_STEPS):
        return None
    if ready["status"] == "False" and ready["reason"] in _SEARCH_OBSTACLES:
        return Condition("SearchIndexesCurrent", "False", ready["reason"], f"SearchIndex {name}: {ready['message']}")
    if (status_of(index).get("lagSeconds") or 0) > MAX_SEARCH_LAG:
        is_streaming = ready["status"] == "True"
        reason = "Lagging" if is_streaming else ready["reason"]
        message = f"SearchIndex {name} is more than {MAX_SEARCH_LAG // 60} minutes behind. {ready['message']}"
        return Condition("SearchIndexesCurrent", "False", reason, message)
    return None


def merge_faults(faults: Iterable[Condition]) -> list[Condition]:
    """Return one condition for faults of the same type, or none. It has the reason of the most serious one."""
    ordered = sorted(faults, key=lambda fault: (not _is_critical(fault), fault.reason != "DamageFound", fault.message))
    message = " ".join(fault.message for fault in ordered)
    return [Condition(first.type, "False", first.reason, message) for first in ordered[:1]]


def _is_critical(fault: Condition) -> bool:
    rule = rule_for(fault.type, fault.status, fault.reason)
    return rule is not None and rule.severity == "critical"
