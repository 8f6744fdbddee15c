"""Run the command and the standalone decryptor."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.postgres.backup.bed import KEY


def matriarch(*words: str, code: int = 0, said: bool = False) -> str:
    """Its output; what it said beside it when it failed, or when that is wanted."""
    environment = {**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    done = subprocess.run(
        [sys.executable, "-m", "matriarch.cli.main", *words],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout if code == 0 and not said else done.stderr


SCRIPT = Path(__file__).parents[3] / "docs" / "recovery" / "matriarch-decrypt.py"


def decrypt(*words: Any, fails: bool = False) -> str:
    """Its output. -I and another folder: neither this tree nor anything installed beside it is importable as ours."""
    ran = subprocess.run([sys.executable, "-I", SCRIPT, *words], capture_output=True, text=True, check=False, cwd="/")
    assert (ran.returncode != 0) == fails, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr
