"""Run the command with a passphrase."""

from __future__ import annotations

import os
import subprocess
import sys


def matriarch(key: str, *args: object, code: int = 0) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": key}
    command = [sys.executable, "-m", "matriarch.cli.main", *map(str, args)]
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert ran.returncode == code, ran.stdout + ran.stderr
    return ran
