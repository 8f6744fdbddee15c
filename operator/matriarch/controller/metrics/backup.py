"""Derive the metrics of one cluster's backups and WAL archive from resource statuses alone."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from matriarch.decide.backup.recoverable import current_gap
from matriarch.decide.objects import parse_time, status_of

# Reasons of BackupHealthy for a cluster whose user has created neither a schedule nor a Backup.
_NOT_ASKED_FOR = ("", "NotConfigured", "NoBackup")


def backup_gauges(
    status: Mapping[str, Any],
    summary: Mapping[str, Any],
    backups: Iterable[Mapping[str, Any]],
    healthy: tuple[str, str] = ("Unknown", ""),
    now: datetime | None = None,
    *,
    key_gone: bool | None = None,
    recovery_point: datetime | None = None,
) -> dict[str, float]:
    """Return the gauges by metric name.

    `status` is the cluster's status, `summary` its `status.backup`, and `healthy` the status and reason of its
    BackupHealthy condition. `key_gone` is None if no backup needs a key.

    An unknown value is omitted, so that alerts can distinguish a missing metric from a bad value.
    """
    phases = [status_of(b).get("phase") for b in backups]
    gauges = {
        "matriarch_backup_failed": float(phases.count("Failed")),
        "matriarch_backup_running": float(phases.count("Running")),
    }
    if (success := parse_time(summary.get("lastSuccessAt"))) is not None:
        gauges["matriarch_backup_last_success_timestamp_seconds"] = success.timestamp()
    if (failure := parse_time(summary.get("lastFailureAt"))) is not None:
        gauges["matriarch_backup_last_failure_timestamp_seconds"] = failure.timestamp()
    health_status, health_reason = healthy
    if health_reason not in _NOT_ASKED_FOR:
        gauges["matriarch_backup_unhealthy"] = float(health_status == "False")
    if key_gone is not None:
        gauges["matriarch_backup_key_gone"] = float(key_gone)
    if recovery_point is not None and now is not None:
        gauges["matriarch_rpo_exposure_seconds"] = max((now - recovery_point).total_seconds(), 0.0)
    gauges |= archive_gauges(status) | _stores(summary.get("stores") or (), now)
    if current_gap(status, summary.get("bases")) is not None:
        gauges["matriarch_wal_archive_gap"] = 1.0
    return gauges


def archive_gauges(status: Mapping[str, Any]) -> dict[str, float]:
    """Return the gauges of the WAL archive and the WAL summarizer."""
    gauges = {}
    condition = next((c for c in status.get("conditions") or () if c.get("type") == "ArchivingWal"), None)
    archive = status.get("walArchive")
    if condition is not None:  # Unknown counts as failing, because nothing confirms that WAL is stored
        gauges["matriarch_wal_archive_failing"] = float(condition.get("status") != "True")
    if condition is not None and archive is not None:
        gauges["matriarch_wal_archive_pending_files"] = float(archive.get("pending") or 0)
        gauges["matriarch_wal_archive_oldest_pending_seconds"] = float(archive.get("oldestPendingSeconds") or 0)
        if (stored := parse_time(archive.get("lastStoredAt"))) is not None:
            gauges["matriarch_wal_archive_last_stored_timestamp_seconds"] = stored.timestamp()
    lags = [instance.get("summariesBehindBytes") for instance in status.get("instanceStatuses") or ()]
    known_lags = [lag for lag in lags if lag is not None]
    if known_lags:
        gauges["matriarch_wal_summaries_behind_bytes"] = float(max(known_lags))
    return gauges


def _stores(stores: Iterable[Mapping[str, Any]], now: datetime | None) -> dict[str, float]:
    stores = list(stores)
    if not stores:
        return {}
    gauges = {
        "matriarch_backup_store_lost": float(any(store.get("lost") for store in stores)),
        "matriarch_backup_store_look_failures": float(max(store.get("failures") or 0 for store in stores)),
    }
    archives = [store["wal"] for store in stores if store.get("wal")]
    gap_lists = [wal["gaps"] for wal in archives if wal.get("gaps") is not None]
    if gap_lists:
        has_open_gap = any(not gap.get("until") for gaps in gap_lists for gap in gaps)
        gauges["matriarch_wal_archive_gap"] = float(has_open_gap)
    if archives and now is not None:
        frozen_seconds = 0.0
        for wal in archives:
            if (frozen_since := parse_time(wal.get("frozenSince"))) is not None:
                frozen_seconds = max(frozen_seconds, (now - frozen_since).total_seconds())
        gauges["matriarch_wal_expiry_frozen_seconds"] = frozen_seconds
    return gauges
