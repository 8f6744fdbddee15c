"""Decide what an Import means for the clusters that it names. Pure.

Logical replication carries no schema changes, roles or grants, so those wait on both sides until the import has
finished. Work on rows waits only on the side that is closed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.decide.conditions import Condition
from matriarch.decide.objects import status_of
from matriarch.decide.verdict import Verdict

Object = Mapping[str, Any]

HELD = "ImportInProgress"
CONDITION = "ImportHealthy"


def side_of(resource: Object, cluster: str) -> str | None:
    spec = resource["spec"]
    return {spec["source"].get("cluster"): "source", spec["cluster"]: "target"}.get(cluster)


def is_finished(resource: Object) -> bool:
    return status_of(resource).get("phase") == "Finished"


def hold(imports: Iterable[Object], cluster: str, *, only_if_closed: bool = False) -> Verdict | None:
    """Return why work on the cluster must wait, or None."""
    for resource in imports:
        side = side_of(resource, cluster)
        name = resource["metadata"]["name"]
        status = status_of(resource)
        has_started = status.get("phase", "NotStarted") != "NotStarted"
        writable = status.get("writable") if has_started else "source"
        if side is None:
            continue
        if is_finished(resource):
            if writable not in (None, side):
                return Verdict.working(HELD, f"Import {name} has closed {cluster}. Use its {writable}.")
        elif side != writable or (not only_if_closed and (has_started or resource["spec"].get("stage") != "Checked")):
            return Verdict.working(HELD, f"Waiting until Import {name} is finished or deleted.")
    return None


def rival(resource: Object, imports: Iterable[Object]) -> str | None:
    """Return an unfinished Import that shares a cluster with this one and goes first."""
    clusters = [name for name in (resource["spec"]["cluster"], resource["spec"]["source"].get("cluster")) if name]
    for other in imports:
        if not is_finished(other) and _rank(other) < _rank(resource) and any(side_of(other, c) for c in clusters):
            return str(other["metadata"]["name"])
    return None


def _rank(resource: Object) -> tuple[bool, str, str]:
    metadata = resource["metadata"]
    return not metadata.get("finalizers"), metadata["creationTimestamp"], metadata["name"]


def cluster_condition(imports: Iterable[Object], cluster: str) -> list[Condition]:
    """Repeat the state of the cluster's Import, because `matriarch status` and the dashboard read only the cluster."""
    for resource in sorted(imports, key=_rank):
        stored = {each["type"]: each for each in status_of(resource).get("conditions") or ()}
        if "Ready" in stored and hold([resource], cluster):
            ready = stored["Ready"]
            side = side_of(resource, cluster)
            message = f"This cluster is the {side} of Import {resource['metadata']['name']}. {ready['message']}"
            return [Condition(CONDITION, "False" if "Stalled" in stored else "True", ready["reason"], message)]
    return []
