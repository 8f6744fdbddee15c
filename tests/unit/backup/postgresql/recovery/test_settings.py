"""What PostgreSQL reads at the start of a recovery."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.recovery.settings import settings
from matriarch.decide.restore.pitr import Target


@pytest.mark.parametrize("asked", ["2026-03-01T14:05:00Z", "2026-03-01T14:05:00+00:00"])
def test_a_time_has_its_offset_in_digits(asked: str) -> None:
    """`Z` is an abbreviation, and none is known when the file is read: the server does not start."""
    assert "recovery_target_time = '2026-03-01 14:05:00+00:00'" in settings(Target("time", asked), None)
