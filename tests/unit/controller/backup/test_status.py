"""The status of a Backup after its Job has reported."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from matriarch.api.backup.spec import MAX_WARNINGS, BackupStatus
from matriarch.common.reasons import Reason
from matriarch.controller.backup.status import backup_status
from matriarch.decide.backup.plan import BackupPlan
from matriarch.decide.jobs import Phase
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.result import Result
from tests.unit.support.sample_jobs import MADE

NOW = datetime(2026, 3, 1, 2, 10, tzinfo=UTC)
DONE = BackupPlan(phase=Phase.COMPLETE, verdict=Verdict(Readiness.READY, "Completed", "It holds all."), finished=True)
REPORT = Result(ok=True, task="backup", reason=Reason.COMPLETED, message="", backup=MADE)


def status(report: Result) -> BackupStatus:
    written = backup_status({"metadata": {"name": "b"}}, DONE, now=NOW, job="j", begun={}, report=report)
    return BackupStatus.model_validate(written)


def test_warnings_reach_status_up_to_a_limit() -> None:
    assert status(REPORT).warnings is None
    assert status(replace(REPORT, warnings=("Tables are not in it.",))).warnings == ["Tables are not in it."]
    many = status(replace(REPORT, warnings=("x" * 5000,) * 50)).warnings
    assert many is not None
    assert len(many) == MAX_WARNINGS
