"""New table settings repeat a run only if the cluster refused it."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from matriarch.decide.migration.facts import Failure, MigrationStep, Run
from matriarch.decide.migration.revision import current_revision


@pytest.mark.parametrize(
    ("revision", "step", "reason", "expected"),
    [
        ("files-old", None, "DatabaseRefused", "files-new"),
        ("files-old", None, "UnsupportedMigration", "files-new"),
        ("files-old", None, "DestructiveMigration", "files-old"),
        ("files-old", None, None, "files-old"),
        ("files-old", MigrationStep.BACKUP, None, "files-old"),
        ("earlier-old", None, None, "files-new"),
        ("files", None, "DatabaseRefused", "files"),  # An upgrade of the operator starts no deploy.
    ],
)
def test_revision_after_a_change_of_settings(
    revision: str, step: MigrationStep | None, reason: str | None, expected: str
) -> None:
    error = Failure(reason, "") if reason else None
    run = Run(number=1, revision=revision, started_at=datetime.now(UTC), step=step, error=error)
    assert current_revision("files", "new", run) == expected
    assert current_revision("files", None, run) == "files"
