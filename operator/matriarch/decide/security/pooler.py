"""Find the pooler Pods through which one client can inherit the session state of another. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.decide.objects import annotations_of, has_ended, labels_of
from matriarch.decide.security.facts import Object

ROW_SECURITY = "matriarch.dev/row-security"
"""Annotation on a DatabaseCluster for whose data a Database has declared policies."""
RESETS_SESSIONS = "matriarch.dev/resets-sessions"
"""Annotation on a pooler Pod that has reset its server connections after every transaction since it started."""


def pods_without_reset(cluster: Object, pods: Iterable[Object]) -> list[str]:
    """Return their names. A terminating Pod counts, because it keeps serving its clients."""
    if (cluster["spec"].get("pooler") or {}).get("poolMode") == "session":
        return []
    return sorted(
        pod["metadata"]["name"]
        for pod in pods
        if "matriarch.dev/pooler-of" in labels_of(pod)
        and RESETS_SESSIONS not in annotations_of(pod)
        and not has_ended(pod)
    )
