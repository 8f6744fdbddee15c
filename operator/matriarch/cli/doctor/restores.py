"""Report that a cluster was restored without the latest writes that its store showed."""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.cli.doctor.check import Check
from matriarch.decide.cluster.dependants import Object
from matriarch.decide.restore.later_writes import CONDITION, how_to_acknowledge, is_acknowledged


def check_restores(cluster: Object, restores: Iterable[Object]) -> list[Check]:
    """Repeat the warning of the last Restore that provided the data."""
    if _warning(cluster):  # That of `bootstrap.fromStore` is in the list of problems.
        return []

    full_restores = (restore for restore in restores if _is_full_restore_into(cluster, restore))
    last = max(full_restores, key=lambda restore: restore["status"]["finishedAt"], default=None)
    if last is None:
        return []
    name = last["metadata"]["name"]
    message = _warning(last)
    if not message or is_acknowledged(cluster, name):
        return []
    return [Check("restore", "warn", f"Restore {name}: {message}", how_to_acknowledge(name))]


def _is_full_restore_into(cluster: Object, restore: Object) -> bool:
    status = restore.get("status", {})
    if status.get("targetUid") != cluster["metadata"]["uid"]:
        return False
    return "rtoSeconds" in status  # An unfinished Restore lacks it, and so does one of single tables.


def _warning(resource: Object) -> str:
    conditions = resource.get("status", {}).get("conditions") or ()
    return next((condition["message"] for condition in conditions if condition["type"] == CONDITION), "")
