"""Find the faults of the resources that refer to a cluster, and express them as conditions of that cluster. Pure.

The cluster's conditions, `doctor` and `audit` share these rules. A cluster has more readers than these resources, so
it repeats only the messages that `public_reasons.py` lists.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.common.plural import counted
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.database.server import DATABASE_MISSING
from matriarch.decide.health.rules import rule_for
from matriarch.decide.migration.progress import WAITING_FOR_LOCK, current_step, is_history_outdated
from matriarch.decide.objects import condition_of, status_of
from matriarch.decide.online_import import holds
from matriarch.decide.public_reasons import repeatable_message

Object = Mapping[str, Any]

_CLUSTER_IS_AWAITED = (
    "MissingCluster",
    "ClusterNotReady",
    "ClusterHibernated",
    "ClusterIsReplica",
    "ReplicaCluster",
    "ImportInProgress",
)

REPEATED_TYPES = (
    "DatabasesPresent",
    "DatabasesApplied",
    "RolesApplied",
    "TablesProtected",
    "Maintained",
    "Restorable",
    "MigrationsApplied",
    "Migrating",
    "SearchIndexesCurrent",
    holds.CONDITION,
)
"""The conditions of a cluster that repeat another resource."""

MAX_SEARCH_LAG = 300  # seconds
_SEARCH_STEPS = ("Suspended", "Copying", "DeletingIndex")
_SEARCH_OBSTACLES = ("DatabaseMissing", "TableMissing", "ColumnMissing", "SecretMissing")
"""These do not pass by themselves, unlike a failover or a restart of the search engine."""


def missing_database(database: Object) -> Condition | None:
    condition = condition_of(database, "Stalled")
    if condition.get("reason") != DATABASE_MISSING:
        return None
    return _repeat(ConditionType.DATABASES_PRESENT, "Database", database, condition)


def stalled_database(database: Object) -> Condition | None:
    """Return why a Database cannot be applied, unless a more serious condition reports the same cause."""
    condition = condition_of(database, "Stalled")
    if condition.get("status") != "True":
        return None
    for fault in (missing_database(database), protection_fault(database)):
        if fault is not None and fault.reason == condition["reason"]:
            return None
    return _repeat(ConditionType.DATABASES_APPLIED, "Database", database, condition)


def stalled_role(role: Object) -> Condition | None:
    """A missing Secret counts too, because a mistyped name never passes by itself."""
    if (ready := condition_of(role, "Ready")).get("reason") == "PasswordMissing":
        return _repeat(ConditionType.ROLES_APPLIED, "DatabaseRole", role, ready)
    condition = condition_of(role, "Stalled")
    if condition.get("status") != "True":
        return None
    return _repeat(ConditionType.ROLES_APPLIED, "DatabaseRole", role, condition)


def protection_fault(database: Object) -> Condition | None:
    """Return why a declared policy, audit trigger or redaction is not known to be in place.

    Unknown counts, as for an invalid spec, unless the Database only waits for its cluster, or its tables are gone.
    """
    condition = condition_of(database, "TablesProtected")
    if (
        not condition
        or condition["status"] == "True"
        or condition["reason"] in (*_CLUSTER_IS_AWAITED, DATABASE_MISSING)
    ):
        return None
    name = database["metadata"]["name"]
    message = f"Database {name} declares protection that is not in place. {_details('Database', database, condition)}"
    return Condition(ConditionType.TABLES_PROTECTED, "False", condition["reason"], message)


def maintenance_fault(schedule: Object) -> Condition | None:
    """Return why maintenance did not do its work. The findings of a task that succeeded are no such fault."""
    condition = condition_of(schedule, "Stalled")
    if condition.get("status") != "True":
        condition = condition_of(schedule, "Maintained")
        is_paused = condition_of(schedule, "Ready").get("reason") in _CLUSTER_IS_AWAITED
        is_paused = is_paused and condition.get("reason") != "DamageFound"
        if condition.get("status") != "False" or condition["reason"] == "NeedsAttention" or is_paused:
            return None
    return _repeat(ConditionType.MAINTAINED, "MaintenanceSchedule", schedule, condition)


def drill_fault(schedule: Object) -> Condition | None:
    condition = condition_of(schedule, "Restorable")
    if condition.get("status") != "False" and condition.get("reason") != "DrillOverdue":
        return None
    return _repeat(ConditionType.RESTORABLE, "BackupSchedule", schedule, condition)


def migration_fault(migration: Object) -> Condition | None:
    """A Migration that is pending or running has no fault, unless it waits for a lock."""
    ready = condition_of(migration, "Ready")
    if ready.get("reason") == WAITING_FOR_LOCK:
        return _repeat(ConditionType.MIGRATIONS_APPLIED, "Migration", migration, ready)
    for kind, status in (("Failed", "True"), ("IndexesValid", "False")):
        if (condition := condition_of(migration, kind)).get("status") == status:
            return _repeat(ConditionType.MIGRATIONS_APPLIED, "Migration", migration, condition)
    return None


def running_release(migration: Object) -> Condition | None:
    """Return the step of a run in progress. The Migration's own message is left out, since it can quote an error."""
    step = current_step(migration)
    ready = condition_of(migration, "Ready")
    if step is None or not ready:
        return None
    status = status_of(migration)
    since = status["run"].get("stepStartedAt") or status["run"]["startedAt"]
    message = f"Migration {migration['metadata']['name']} has been in step {step} since {since} ({ready['reason']})"
    pending = (status.get("history") or {}).get("pendingCount")
    if pending and not is_history_outdated(migration):
        message += f", with {counted(pending, 'pending migration')}"
    return Condition(ConditionType.MIGRATING, "True", ready["reason"], f"{message}.")


def search_fault(index: Object) -> Condition | None:
    """Return why a SearchIndex gives outdated or wrong results. Its first copy and a brief lag are no faults."""
    for kind in ("Stalled", "SlotDropped", "DocumentsRejected", "LossyMapping"):
        if (condition := condition_of(index, kind)).get("status") == "True":
            return _repeat(ConditionType.SEARCH_INDEXES_CURRENT, "SearchIndex", index, condition)

    ready = condition_of(index, "Ready")
    if not ready or ready["reason"] in (*_CLUSTER_IS_AWAITED, *_SEARCH_STEPS):
        return None
    if ready["status"] == "False" and ready["reason"] in _SEARCH_OBSTACLES:
        return _repeat(ConditionType.SEARCH_INDEXES_CURRENT, "SearchIndex", index, ready)
    if (status_of(index).get("lagSeconds") or 0) > MAX_SEARCH_LAG:
        is_streaming = ready["status"] == "True"
        reason = "Lagging" if is_streaming else ready["reason"]
        lag = f"SearchIndex {index['metadata']['name']} is more than {MAX_SEARCH_LAG // 60} minutes behind."
        return Condition(
            ConditionType.SEARCH_INDEXES_CURRENT, "False", reason, f"{lag} {_details('SearchIndex', index, ready)}"
        )
    return None


def _repeat(as_type: ConditionType, kind: str, resource: Object, condition: Object) -> Condition:
    message = f"{kind} {resource['metadata']['name']}: {_details(kind, resource, condition)}"
    return Condition(as_type, "False", condition["reason"], message)


def _details(kind: str, resource: Object, condition: Object) -> str:
    return repeatable_message(kind, resource["metadata"]["name"], condition["reason"], condition["message"])


def merge_faults(faults: Iterable[Condition]) -> list[Condition]:
    """Return one condition for faults of the same type, or none. It has the reason of the most serious one."""
    ordered = sorted(faults, key=lambda fault: (not _is_critical(fault), fault.reason != "DamageFound", fault.message))
    message = " ".join(fault.message for fault in ordered)
    return [Condition(first.type, first.status, first.reason, message) for first in ordered[:1]]


def _is_critical(fault: Condition) -> bool:
    rule = rule_for(fault.type, fault.status, fault.reason)
    return rule is not None and rule.severity == "critical"
