"""Compute `status.recoverableUntil`: the time up to which the stores alone can restore a cluster's data. Pure.

A printer column can show only one field, so this one combines the times that other parts of the status report. They are
in UTC and have one format, so they are compared as text. `choice.choose_latest` reads the same facts, so that a
restore of `latest` reaches this time. The sentence of `status`, the health routes and the metric use these rules too.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any

from matriarch.decide.backup.encryption import has_only_key
from matriarch.decide.backup.record import BackupRecord, finish_order
from matriarch.decide.backup.recoverable import archive_store
from matriarch.decide.objects import condition_of, parse_time, rfc3339
from matriarch.decide.restore.recovery_window import merge_periods

Status = Mapping[str, Any]

MAX_LINK_LAG = timedelta(seconds=15)
"""A link with less lag counts as current, so the recovery point stays this far behind the writers' archives."""
BASE_MISSING = "BaseBackupMissing"
UNREADABLE = "ArchiveUnreadable"
"""Reasons of `status.recoveryFault`; see `proof.py`."""
_UNREADABLE_STORE = frozenset({
    "StoreUnavailable", "StoreRefused", "BucketMissing", "MissingClaim", "NotConfigured", "StoreInaccessible",
    "CredentialsMissing", "CredentialsRefused", "MissingSecret", "MissingSecretKey", "InvalidSecret",
})  # fmt: skip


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
    if "topology" in status:  # Writers have `restorePoints` too, but only shards have a time there.
        until = status["topology"].get("archivedUntil") or status.get("restorePoints", {}).get("coveredUntil")
    elif "sqlite" in status:
        until = status["sqlite"].get("shipping", {}).get("shippedUntil")
    else:
        until = status.get("recoveryWindow", {}).get("until")
    return str(until) if until else None


def latest(backed_up_until: str | None, continuous_until: str | None) -> str | None:
    """Return the later of the newest good backup's start and the end of the changes that are stored continuously."""
    return max(filter(None, (backed_up_until, continuous_until)), default=None)


def condemns_backups(fault: Status | None) -> bool:
    """After lost WAL, the backups themselves can still be restored."""
    return fault is not None and fault["reason"] in (BASE_MISSING, UNREADABLE)


def obstacle(status: Status) -> str | None:
    """Return why the stores restore nothing now, whatever they hold, as the end of a sentence."""
    if has_only_key({"status": status}):
        return "the key of the backups has no copy outside this namespace; see the condition BackupKeySaved."
    return why_unreadable(status)


def why_unreadable(status: Status) -> str | None:
    cluster = {"status": status}
    backup = status.get("backup") or {}
    stores = backup.get("stores") or ()
    if condition_of(cluster, "BackupKeysPresent").get("reason") == "KeyGone" and "keyId" not in backup:
        return "the key of the backups is gone; see the condition BackupKeysPresent."
    # With several stores, the one that BackupHealthy names may not hold the newest backup.
    for kind in ("ArchivingWal", "Shipping") if len(stores) > 1 else ("BackupHealthy", "ArchivingWal", "Shipping"):
        if condition_of(cluster, kind).get("reason") in _UNREADABLE_STORE:
            return f"the store cannot be read; see the condition {kind}."
    if any(store.get("accessError") for store in stores if store["name"] == backup.get("store")):
        return "the last check could not read the store."  # BackupHealthy may report a failed backup instead.
    if condemns_backups(status.get("recoveryFault")) and backup.get("store") in (None, archive_store(status)):
        return "the newest base backup is missing or unreadable; see the condition BackupHealthy."
    return None


def of_cluster(status: Status, continuous_until: str | None) -> str | None:
    if obstacle(status) is not None:
        return None
    until = latest(status.get("backup", {}).get("coveredUntil"), continuous_until)
    # A restore reads one writer, which has the writes of the others only up to then.
    behind_since = status.get("topology", {}).get("linksBehindSince")
    return min(until, behind_since) if until and behind_since else until


def recovery_windows(status: Status) -> list[tuple[str, str]]:
    """Return the periods to which the cluster can be recovered from its current archive, oldest first."""
    backup = status.get("backup") or {}
    live = status.get("recoveryWindow")
    place = (backup.get("bases") or live or {}).get("place")
    store: Status = next((entry for entry in backup.get("stores") or () if place and entry.get("place") == place), {})
    checked = store.get("wal") or {}
    fault = status.get("recoveryFault")
    is_unchecked = fault and checked.get("checkedAt", "") < fault["since"]  # Only a check shows what else is lost.
    if is_unchecked or why_unreadable(status):
        return []
    periods = [(period["since"], period["until"]) for period in checked.get("windows") or ()]
    # A backup without later WAL is a single instant, which the status rounds to a time before it.
    periods = [(since, until) for since, until in periods if since < until]
    if live and live["place"] == place:
        # The store knows only when a segment arrived, which may be long after its last commit.
        periods = [(since, min(until, live["until"])) for since, until in periods if since <= live["until"]]
        periods.append((live["since"], live["until"]))
    merged = merge_periods((datetime.fromisoformat(since), datetime.fromisoformat(until)) for since, until in periods)
    return [(rfc3339(since), rfc3339(until)) for since, until in merged]


def of_shards(status: Status) -> str | None:
    """Shards can be restored together only to a common restore point."""
    return of_cluster(status, status.get("restorePoints", {}).get("coveredUntil"))


def of_writers(status: Status, writers: Iterable[Status]) -> str | None:
    """The writer whose archive is furthest behind may have writes that no other writer has received."""
    oldest = parse_time(min((writer.get("recoverableUntil", "") for writer in writers), default=None))
    return of_cluster(status, rfc3339(oldest - MAX_LINK_LAG) if oldest else None)
