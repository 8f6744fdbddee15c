"""Run the command and the standalone decryptor."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.postgres.backup.bed import KEY


def matriarch(*args: str, code: int = 0, stderr: bool = False) -> str:
    """Run the CLI. Return its stdout, or its stderr if a failure is expected or `stderr` is set."""
    environment = {**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    result = subprocess.run(
        [sys.executable, "-m", "matriarch.cli.main", *args],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout if code == 0 and not stderr else result.stderr


SCRIPT = Path(__file__).parents[3] / "docs" / "recovery" / "matriarch-decrypt.py"


def run_decryptor(*args: Any, fails: bool = False) -> str:
    """Run the decryptor and return its output. With -I and another working directory, it cannot import Matriarch."""
    ran = subprocess.run([sys.executable, "-I", SCRIPT, *args], capture_output=True, text=True, check=False, cwd="/")
    assert (ran.returncode != 0) == fails, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr
