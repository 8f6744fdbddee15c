"""Test that the history checker finds planted bugs. Each schedule loses writes with its bug, and none without."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.history import directed
from bench.history.testbed import ClusterUnderTest
from tests.faults.histories import histories

__all__ = ["histories"]
MUTANTS = [name for name in directed.BY_MUTANT if name != "async"]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("mutant", MUTANTS)
def test_planted_bug_is_found(histories: ClusterUnderTest, artifacts: Path, mutant: str) -> None:
    assert directed.count_detected_losses(histories, mutant, artifacts / f"mutant-{mutant}") > 0


@pytest.mark.timeout(1800)
def test_asynchronous_mode_is_found_to_lose_writes(histories: ClusterUnderTest, artifacts: Path) -> None:
    assert directed.count_detected_losses(histories, "async", artifacts / "mutant-async") > 0


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", MUTANTS)
def test_same_faults_lose_nothing_without_the_bug(histories: ClusterUnderTest, artifacts: Path, name: str) -> None:
    histories.ready()
    verdict, law = directed.attempt(histories, name, artifacts / f"control-{name}")
    assert verdict.violations == ()
    assert verdict.lost == 0
    assert law.broken == ()
