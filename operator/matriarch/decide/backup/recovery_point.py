"""Compute `status.recoverableUntil`: the time up to which the stores alone can restore a cluster's data. Pure.

A printer column can show only one field, so this one combines the times that other parts of the status report. They are
in UTC and have one format, so they are compared as text.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.decide.backup.encryption import has_only_key

Status = Mapping[str, Any]


def latest(backed_up_until: str | None, continuous_until: str | None) -> str | None:
    """Return the later of the newest good backup's start and the end of the changes that are stored continuously."""
    return max(filter(None, (backed_up_until, continuous_until)), default=None)


def of_cluster(status: Status, continuous_until: str | None) -> str | None:
    """Stores whose only key would be lost with the cluster's namespace can restore nothing alone."""
    if has_only_key({"status": status}):
        return None
    return latest(status.get("backup", {}).get("coveredUntil"), continuous_until)


def of_shards(status: Status) -> str | None:
    """Shards can be restored together only to a common restore point."""
    return of_cluster(status, status.get("restorePoints", {}).get("coveredUntil"))


def of_writers(status: Status, writers: Iterable[Status]) -> str | None:
    """The writer whose archive is furthest behind may have writes that no other writer has received."""
    oldest = min((writer.get("recoverableUntil", "") for writer in writers), default=None)
    return of_cluster(status, oldest)
