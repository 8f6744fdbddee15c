"""What a Backup's status says once its Job has reported."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from matriarch.api.backup.spec import WARNINGS, BackupStatus
from matriarch.common.reasons import Reason
from matriarch.controller.backup.status import backup_status
from matriarch.decide.backup.plan import BackupPlan
from matriarch.decide.jobs import Phase
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.result import BackupResult, Result

NOW = datetime(2026, 3, 1, 2, 10, tzinfo=UTC)
DONE = BackupPlan(phase=Phase.COMPLETE, verdict=Verdict(Readiness.READY, "Completed", "It holds all."), finished=True)
MADE = BackupResult(
    id="k3vq7m2xw4", name="backup-2026-03-01T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc", sequence=1,
    started="2026-03-01T02:00:00.000Z", finished="2026-03-01T02:09:00.000Z", size=1, stored_size=1, location="s3://b/x",
    sha256="0", manifest="manifests/1", manifest_sha256="1", encrypted=True, key_id=None, server_version="17.6",
    system_identifier="7", timeline=1, snapshot_lsn="0/1", source="primary", instance=None, databases=(), tables=1,
    rows=1,
)  # fmt: skip
REPORT = Result(ok=True, task="backup", reason=Reason.COMPLETED, message="", backup=MADE)


def status(report: Result) -> BackupStatus:
    written = backup_status({"metadata": {"name": "b"}}, DONE, now=NOW, job="j", begun={}, report=report)
    return BackupStatus.model_validate(written)


def test_what_a_backup_lacks_reaches_its_status_within_bounds() -> None:
    assert status(REPORT).warnings is None
    assert status(replace(REPORT, warnings=("Tables are not in it.",))).warnings == ["Tables are not in it."]
    many = status(replace(REPORT, warnings=("x" * 5000,) * 50)).warnings
    assert many is not None
    assert len(many) == WARNINGS
