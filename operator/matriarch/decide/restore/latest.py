"""Recognize a Restore that asks for the latest data, and read it as the explicit request that it stands for. Pure.

The controller decides once what the latest data is, and records that in `status.resolved`. Every later step sees an
ordinary Restore, so the method cannot change while it runs.
"""

from __future__ import annotations

from typing import Any

from matriarch.decide.jobs import Phase
from matriarch.decide.objects import Manifest, status_of


def asks_for_latest(spec: Manifest) -> bool:
    """Return whether the spec names neither a backup nor a target, and its source may have archived changes."""
    source = spec["source"]
    if "backup" in source or "recoveryTarget" in spec or "undo" in spec:
        return False
    store = source.get("store", {})
    # With `parent`, the search for the members' backups finds the latest data.
    return store.get("backupId", "latest") == "latest" and store.get("method") != "logical" and "parent" not in store


def is_unresolved(restore: Manifest) -> bool:
    """A Restore that an earlier release started has no `status.resolved`, and continues as it began."""
    status = status_of(restore)
    has_started = status.get("phase") not in (None, Phase.PENDING)
    return asks_for_latest(restore["spec"]) and "resolved" not in status and not has_started


def with_resolved_source(restore: Manifest) -> dict[str, Any]:
    """Return the Restore with `status.resolved` written into its spec. The result is never stored."""
    resolved = status_of(restore).get("resolved")
    if resolved is None:
        return dict(restore)
    spec = dict(restore["spec"])
    if "backup" in resolved:
        spec["source"] = {"backup": {"name": resolved["backup"]}}
    elif "method" in resolved:
        spec["source"] = {"store": {**spec["source"]["store"], "method": resolved["method"]}}
    if resolved["replays"]:
        spec["recoveryTarget"] = {"to": "latest"}
    return {**restore, "spec": spec}
