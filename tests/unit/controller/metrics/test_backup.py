"""Prometheus metrics for backups and the WAL archive."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from matriarch.controller.metrics.backup import backup_gauges
from matriarch.controller.metrics.registry import Metrics
from tests.support.metric_samples import sample_values

STATUS = {
    "conditions": [{"type": "ArchivingWal", "status": "False"}],
    "walArchive": {"pending": 3, "oldestPendingSeconds": 70, "lastStoredAt": "2026-11-25T00:00:00Z"},
}
NOW = datetime(2026, 11, 25, 12, tzinfo=UTC)
STORE = {"name": "offsite", "lost": ["x"], "failures": 2, "wal": {"frozenSince": "2026-11-25T00:00:00Z"}}
FAILED = {"status": {"phase": "Failed"}}


def test_only_known_values_are_exported() -> None:
    assert backup_gauges({}, {}, []) == {"matriarch_backup_failed": 0, "matriarch_backup_running": 0}
    summary = {"lastSuccessAt": "2026-11-25T00:00:10Z", "lastFailureAt": "2026-11-25T00:00:20Z"}
    found = backup_gauges(
        STATUS, summary, [FAILED, {}, {"status": {"phase": "Complete"}}], ("False", "LastBackupFailed")
    )
    text = Metrics(clusters={("prod", "orders"): found, ("prod", "new"): backup_gauges({}, {}, [])}).text({}, {})
    assert sample_values(text, namespace="prod", cluster="orders") == {
        "matriarch_backup_failed": 1,
        "matriarch_backup_running": 0,
        "matriarch_backup_last_success_timestamp_seconds": 1795564810,
        "matriarch_backup_last_failure_timestamp_seconds": 1795564820,
        "matriarch_backup_unhealthy": 1,
        "matriarch_wal_archive_failing": 1,
        "matriarch_wal_archive_pending_files": 3,
        "matriarch_wal_archive_oldest_pending_seconds": 70,
        "matriarch_wal_archive_last_stored_timestamp_seconds": 1795564800,
    }
    assert text.count("# TYPE matriarch_backup_failed gauge") == 1


def test_store_metrics_appear_after_maintenance() -> None:
    assert not any("store" in name or "expiry" in name for name in backup_gauges({}, {}, [], now=NOW))
    healthy = {"name": "main", "wal": {"step": "Nothing"}}
    found = backup_gauges({}, {"stores": [healthy]}, [], now=NOW)
    assert (found["matriarch_backup_store_lost"], found["matriarch_wal_expiry_frozen_seconds"]) == (0, 0)
    found = backup_gauges({}, {"stores": [healthy, STORE]}, [], now=NOW)
    assert found["matriarch_backup_store_lost"] == 1
    assert found["matriarch_backup_store_look_failures"] == 2
    assert found["matriarch_wal_expiry_frozen_seconds"] == 12 * 3600


def test_gap_counts_until_later_backup_closes_it() -> None:
    gap = {"since": "2026-11-25T00:00:00Z", "lacking": "000000010000000000000007 is missing."}
    for gaps, open_gaps in (([], 0), ([gap | {"until": "2026-11-25T01:00:00Z"}], 0), ([gap], 1)):
        found = backup_gauges({}, {"stores": [{"name": "main", "wal": {"gaps": gaps}}]}, [], now=NOW)
        assert found["matriarch_wal_archive_gap"] == open_gaps
    for unknown in ({}, {"gapsUnknown": "There is no good physical backup."}):
        assert "matriarch_wal_archive_gap" not in backup_gauges({}, {"stores": [{"name": "main", "wal": unknown}]}, [])


def test_unknown_archiver_state_counts_as_failing() -> None:
    unknown = {"conditions": [{"type": "ArchivingWal", "status": "Unknown", "reason": "NotStarted"}]}
    assert backup_gauges(unknown, {}, [])["matriarch_wal_archive_failing"] == 1


@pytest.mark.parametrize(
    ("status", "reason", "unhealthy"),
    [
        ("False", "LastBackupFailed", 1),
        ("False", "Overdue", 1),
        ("False", "InvalidSchedule", 1),
        ("True", "BackedUp", 0),
        ("Unknown", "NoBackupYet", 0),
        ("False", "NoBackup", None),
        ("Unknown", "NotConfigured", None),
    ],
)
def test_unconfigured_backups_raise_no_alert(status: str, reason: str, unhealthy: int | None) -> None:
    assert backup_gauges({}, {}, [], (status, reason)).get("matriarch_backup_unhealthy") == unhealthy


def test_summary_lag_is_maximum_of_instances() -> None:
    instances = [{"name": "orders-1", "summariesBehindBytes": 5}, {"name": "orders-2", "summariesBehindBytes": 70}]
    found = backup_gauges({"instanceStatuses": [*instances, {"name": "orders-3"}]}, {}, [])
    assert found["matriarch_wal_summaries_behind_bytes"] == 70
    assert "matriarch_wal_summaries_behind_bytes" not in backup_gauges(
        {"instanceStatuses": [{"name": "orders-3"}]}, {}, []
    )
