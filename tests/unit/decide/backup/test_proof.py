"""What the primary's proof means for the recovery point, and when it starts a store check."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.backup import recovery_point
from matriarch.decide.backup.proof import Proof, next_fault
from matriarch.decide.backup.store_maintenance import LastRun, MaintenanceFacts, due

BASES = {"store": "s3", "place": "here", "backups": [{"id": "base", "finishedAt": "1970-01-01T00:01:00Z"}]}
SOUND = Proof(place="here", started_at=600.0, base="base", base_finished_at=58.0)
EMPTIED = Proof(place="here", started_at=600.0)
COVERED = "1970-01-01T00:00:30Z"


@pytest.mark.parametrize(
    ("proof", "reason", "stated"),
    [
        pytest.param(SOUND, None, COVERED, id="sound"),
        pytest.param(None, None, COVERED, id="an agent of 0.7"),
        pytest.param(EMPTIED, "BaseBackupMissing", None, id="emptied"),
        pytest.param(replace(SOUND, base="older", base_finished_at=9.0), "BaseBackupMissing", None, id="older"),
        pytest.param(replace(SOUND, base="newer", base_finished_at=500.0), None, COVERED, id="newer"),
        pytest.param(replace(EMPTIED, started_at=30.0), None, COVERED, id="from before the backup"),
        pytest.param(replace(EMPTIED, place="there"), None, COVERED, id="of the previous bucket"),
        pytest.param(replace(EMPTIED, refusal="Access was denied."), "ArchiveUnreadable", None, id="denied"),
        pytest.param(replace(SOUND, lost_segment="000000010000000000000004"), "WalMissing", COVERED, id="segment"),
    ],
)
def test_a_fault_stops_the_recovery_point(proof, reason, stated):
    fault = next_fault(None, BASES, proof)
    assert (fault and fault["reason"]) == reason
    status = {"recoveryFault": fault, "backup": {"store": "s3", "bases": BASES, "coveredUntil": COVERED}}
    assert recovery_point.of_cluster(status, None) == stated


def test_a_backup_in_another_store_still_counts():
    backup = {"store": "disk", "bases": BASES, "coveredUntil": COVERED}
    status = {"recoveryFault": next_fault(None, BASES, EMPTIED), "backup": backup}
    assert recovery_point.of_cluster(status, None) == COVERED


def test_a_fault_outlasts_a_failover_and_ends_with_a_repair():
    fault = next_fault(None, BASES, EMPTIED)
    assert next_fault(fault, BASES, replace(EMPTIED, started_at=780.0)) == fault
    assert next_fault(fault, BASES, None) == fault
    repaired = BASES | {"backups": [{"id": "repair", "finishedAt": "1970-01-01T00:11:00Z"}]}
    assert next_fault(fault, repaired, EMPTIED) is None
    assert next_fault(fault, BASES, SOUND) is None


@pytest.mark.parametrize(
    ("minutes_ago", "is_restoring", "expected"), [(1, False, True), (1, True, False), (9, False, False)]
)
def test_a_loss_starts_one_check_even_during_a_backup(minutes_ago, is_restoring, expected):
    now = datetime(2026, 3, 1, tzinfo=UTC)
    facts = MaintenanceFacts(
        now=now,
        filled=True,
        newest_backup=None,
        busy=True,
        restores_or_deletes=is_restoring,
        loss_met_at=now - timedelta(minutes=minutes_ago),
        last=LastRun(started=now - timedelta(minutes=5), finished=now - timedelta(minutes=4)),
    )
    assert due(facts) == expected
