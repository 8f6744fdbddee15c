"""Most fault tests are too long for CI, so a change to the fixtures that they import could go unnoticed."""

import subprocess
import sys
from pathlib import Path


def test_every_fixture_of_the_fault_tests_is_defined():
    command = [sys.executable, "-m", "pytest", "--setup-plan", "-qx", "tests/faults"]
    plan = subprocess.run(
        command, cwd=Path(__file__).parents[3], capture_output=True, text=True, timeout=100, check=False
    )
    assert plan.returncode == 0, plan.stdout[-2000:]
