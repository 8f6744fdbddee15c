"""Run the command as a user does."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from dev.host import PROJECT

ENVIRONMENT = {"PYTHONPATH": str(PROJECT / "operator"), "KUBECONFIG": "/nonexistent", "LANG": "C.UTF-8"}


def matriarch(*arguments: object, expect: int = 0, cwd: Path | None = None, **variables: str) -> str:
    """Return the standard output, followed by the standard error unless JSON was requested."""
    result = subprocess.run(
        [sys.executable, "-m", "matriarch.cli.main", *map(str, arguments)],
        env={"PATH": os.environ["PATH"], **ENVIRONMENT, **variables},
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert result.returncode == expect, result.stdout + result.stderr
    assert "Traceback" not in result.stderr, result.stderr
    return result.stdout if "json" in arguments else result.stdout + result.stderr


def json_output(*arguments: object, **options: Any) -> Any:
    return json.loads(matriarch(*arguments, "-o", "json", **options))


def doctor_results(*arguments: object, **options: Any) -> dict[str, str]:
    """Return the worst result of each check, by `area/name`."""
    checks = json_output("doctor", *arguments, **options)["checks"]
    assert all(check["nextStep"] for check in checks if check["result"] in ("warn", "fail"))
    checks.sort(key=lambda check: ("skip", "pass", "warn", "fail").index(check["result"]))
    return {f"{check['area']}/{check['name']}": check["result"] for check in checks}
