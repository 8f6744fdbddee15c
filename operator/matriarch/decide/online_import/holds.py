"""Decide what an Import means for the clusters that it names. Pure.

An Import is an operation on each of its clusters, and `decide/operations/holder.py` decides what waits for it. It can
last for days, so the waiting resources report it as an obstacle and take no place in the queue.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import status_of
from matriarch.decide.operations.holder import IMPORT_CLOSED, IMPORT_WRITABLE, Operation, OperationKind, find_holder
from matriarch.decide.public_reasons import repeatable_message
from matriarch.decide.verdict import Verdict

Object = Mapping[str, Any]

HELD = "ImportInProgress"
CONDITION = ConditionType.IMPORT_HEALTHY


def side_of(resource: Object, cluster: str) -> str | None:
    spec = resource["spec"]
    return {spec["source"].get("cluster"): "source", spec["cluster"]: "target"}.get(cluster)


def is_finished(resource: Object) -> bool:
    return status_of(resource).get("phase") == "Finished"


def hold(imports: Iterable[Object], cluster: str, kind: OperationKind) -> Verdict | None:
    """Return why an operation of this kind on the cluster must wait for an Import, or None."""
    for resource in imports:
        operation = _operation_on(resource, cluster)
        if operation is None or find_holder(Operation(kind, cluster), [operation]) is None:
            continue
        if is_finished(resource):
            writable = status_of(resource)["writable"]
            return Verdict.working(HELD, f"Import {operation.name} has closed {cluster}. Use its {writable}.")
        return Verdict.working(HELD, f"Waiting until Import {operation.name} is finished or deleted.")
    return None


def already_applied(held: Verdict) -> Verdict:
    """Keep a held resource ready. GitOps tools would otherwise wait for it, and never apply the Import's next stage."""
    return Verdict.ready(HELD, f"The spec is applied, but is not enforced for now. {held.message}")


def _operation_on(resource: Object, cluster: str) -> Operation | None:
    side = side_of(resource, cluster)
    if side is None:
        return None
    name = resource["metadata"]["name"]
    status = status_of(resource)
    has_started = status.get("phase", "NotStarted") != "NotStarted"
    writable = status.get("writable") if has_started else "source"
    if is_finished(resource):
        return None if writable in (None, side) else Operation(IMPORT_CLOSED, name)
    if "database" in resource["spec"] and not has_started and not resource["metadata"].get("finalizers"):
        return None  # It waits for its Database, and that may wait for the DatabaseRole of its owner.
    if side != writable:
        return Operation(IMPORT_CLOSED, name)
    only_checks = not has_started and resource["spec"].get("stage") == "Checked"
    return None if only_checks else Operation(IMPORT_WRITABLE, name)


def competing_import(resource: Object, imports: Iterable[Object]) -> str | None:
    """Return an unfinished Import that shares a cluster with this one and goes first."""
    clusters = [name for name in (resource["spec"]["cluster"], resource["spec"]["source"].get("cluster")) if name]
    for other in imports:
        if not is_finished(other) and _rank(other) < _rank(resource) and any(side_of(other, c) for c in clusters):
            return str(other["metadata"]["name"])
    return None


def _rank(resource: Object) -> tuple[bool, bool, str, str]:
    """A running Import goes first, and then that of the application database, because it holds the others' roles."""
    metadata = resource["metadata"]
    return (
        not metadata.get("finalizers"),
        "database" in resource["spec"],
        metadata["creationTimestamp"],
        metadata["name"],
    )


def cluster_condition(imports: Iterable[Object], cluster: str) -> list[Condition]:
    """Repeat the state of the cluster's Import, because `matriarch status` and the dashboard read only the cluster."""
    for resource in sorted(imports, key=_rank):
        stored = {entry["type"]: entry for entry in status_of(resource).get("conditions") or ()}
        if "Ready" in stored and _operation_on(resource, cluster):
            ready = stored["Ready"]
            side = side_of(resource, cluster)
            name = resource["metadata"]["name"]
            details = repeatable_message("Import", name, ready["reason"], ready["message"])
            message = f"This cluster is the {side} of Import {name}. {details}"
            return [Condition(CONDITION, "False" if "Stalled" in stored else "True", ready["reason"], message)]
    return []
