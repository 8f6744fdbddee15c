"""Generated histories: a short one for `make test`, and longer ones for the area. See README.md."""

from __future__ import annotations

import subprocess
import sys

import pytest

from dev.host import PROJECT
from tests.compat.release import Checkout
from tests.histories.generate import generate
from tests.histories.play import play


@pytest.mark.core
def test_a_short_seed_breaks_no_law():
    result = play(generate("sqlite", seed=1, steps=5), Checkout())
    print(result.log)
    assert [f"{violation}\n--replay '{result.replay_of(violation)}'" for violation in result.violations] == []


@pytest.mark.timeout(26 * 60)
@pytest.mark.parametrize(("engine", "seeds", "steps"), [("sqlite", "5-8", 15), ("postgresql", "3-4", 12)])
def test_further_seeds_break_no_law(engine, seeds, steps):
    options = [f"--engine={engine}", f"--seeds={seeds}", f"--steps={steps}", "--jobs=2"]
    command = [sys.executable, "-m", "tests.histories", *options]
    result = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, timeout=25 * 60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
