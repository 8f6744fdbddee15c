"""Compute `status.recoverableUntil`: the time up to which the stores alone can restore a cluster's data. Pure.

A printer column can show only one field, so this one combines the times that other parts of the status report. They are
in UTC and have one format, so they are compared as text. `choice.choose_latest` reads the same facts, so that a
restore of `latest` reaches this time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from matriarch.decide.backup.encryption import has_only_key
from matriarch.decide.backup.record import BackupRecord, finish_order

Status = Mapping[str, Any]


def covering_backup(backups: Iterable[BackupRecord], lost_stores: Collection[str]) -> BackupRecord | None:
    """Return the good Backup that began last. Its start is `status.backup.coveredUntil`."""
    usable = [backup for backup in backups if backup.is_good and backup.store not in lost_stores]
    return max(usable, key=lambda b: (b.started_at.timestamp() if b.started_at else 0, finish_order(b)), default=None)


def stores_with_losses(status: Status) -> frozenset[str]:
    """Return the names of the stores that have lost data.

    None of their backups count, because it is not always known which are missing, and the rest may have been altered.
    """
    return frozenset(store["name"] for store in (status.get("backup") or {}).get("stores") or () if store.get("lost"))


def end_of_changes(status: Status) -> str | None:
    """Return the time up to which a cluster's status reports that its changes are stored continuously."""
    if "restorePoints" in status:
        until = status["restorePoints"].get("coveredUntil")
    elif "topology" in status:  # Only the members have the times of their archives.
        until = status.get("recoverableUntil")
    elif "sqlite" in status:
        until = status["sqlite"].get("shipping", {}).get("shippedUntil")
    else:
        until = status.get("recoveryWindow", {}).get("until")
    return str(until) if until else None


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
