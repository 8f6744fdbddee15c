"""Report that a cluster was restored without the latest writes that its store showed."""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.cli.doctor.check import Check
from matriarch.decide.cluster.dependants import Object
from matriarch.decide.restore.later_writes import CONDITION, how_to_acknowledge, is_acknowledged


def check_restores(cluster: Object, restores: Iterable[Object]) -> list[Check]:
    """Repeat the warning of `bootstrap.fromStore`, or else that of the last Restore that provided the data."""
    if message := _warning(cluster):
        return [Check("restore", "warn", message, "`matriarch verify --store STORE --recovery` shows the gaps.")]
    own = (r for r in restores if r.get("status", {}).get("targetUid") == cluster["metadata"]["uid"])
    whole = (r for r in own if "rtoSeconds" in r["status"])  # complete, and not of single tables
    last = max(whole, key=lambda restore: restore["status"]["finishedAt"], default=None)
    if last is None or is_acknowledged(cluster, name := last["metadata"]["name"]) or not (message := _warning(last)):
        return []
    return [Check("restore", "warn", f"Restore {name}: {message}", how_to_acknowledge(name))]


def _warning(resource: Object) -> str:
    return next(
        (c["message"] for c in resource.get("status", {}).get("conditions") or () if c["type"] == CONDITION), ""
    )
