"""Test the settings that PostgreSQL reads at the start of recovery."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.recovery.settings import settings
from matriarch.decide.restore.pitr import Target


@pytest.mark.parametrize("asked", ["2026-03-01T14:05:00Z", "2026-03-01T14:05:00+00:00"])
def test_target_time_has_numeric_offset(asked: str) -> None:
    """`Z` would prevent startup, because time zone abbreviations are not yet loaded when the file is read."""
    assert "recovery_target_time = '2026-03-01 14:05:00+00:00'" in settings(Target("time", asked), None)
